//! Clusters with three servers and a real ZooKeeper ensemble. They run only in `make soak`.

use std::time::Instant;

use super::authentication::{assert_agent_is_closed, assert_server_is_closed};
use super::shop::Shop;
use super::site::{Site, Size, start_first_server};
use super::traffic::Traffic;

#[test]
#[ignore = "needs root"]
fn seven_commands_make_a_cluster_that_survives_the_loss_of_all_servers() {
    let site = Site::new();
    let start = Instant::now();
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, "tepui server");
    let servers = vec![first, site.host_with(2, &printed.server), site.host_with(3, &printed.server)];
    let agents = [4, 5, 6].map(|number| site.host_with(number, &printed.agent));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 3 });
    println!("ready after {:.1?}", start.elapsed());

    let shop = Shop::deploy(&site, &servers[0]);
    for server in &servers {
        shop.assert_undisturbed(server);
        assert_server_is_closed(&site, server);
    }
    agents.iter().for_each(|agent| assert_agent_is_closed(&site, agent));
    printed.assert_not_logged(&servers.iter().chain(&agents).collect::<Vec<_>>());

    let server = site.lose_and_restore(servers);
    site.wait_until_healthy(Size { servers: 1, agents: 3 });
    shop.assert_undisturbed(&server);
    shop.assert_restarts_with_its_data(&server);
}

#[test]
#[ignore = "needs root"]
fn one_server_grows_to_three_and_is_replaced_without_a_failed_request() {
    let site = Site::new();
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, "tepui server");
    let _agent = site.host_with(5, &printed.agent);
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let shop = Shop::deploy(&site, &first);

    let traffic = shop.start_traffic(&first);
    let survivors = [2, 3].map(|number| site.host_with(number, &printed.server));
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
    traffic.into_iter().for_each(Traffic::assert_none_failed);

    let traffic: Vec<Traffic> = survivors.iter().flat_map(|server| shop.start_traffic(server)).collect();
    // A destroyed host doesn't close its connections.
    let lost = first.network.clone();
    site.network
        .partition(std::slice::from_ref(&lost), &[0, 2, 3, 4, 5, 6].map(|number| site.network.host(number)));
    drop(first);
    site.wait_for(&format!("tepui servers remove {}", lost.ip), |output| output.code == 0);
    let replacement = site.host_with(4, &site.join_command("server"));
    let _new_agent = site.host_with(6, &site.join_command("agent"));
    site.wait_until_healthy(Size { servers: 3, agents: 2 });
    traffic.into_iter().for_each(Traffic::assert_none_failed);

    shop.assert_undisturbed(&replacement);
    shop.assert_restarts_with_its_data(&replacement);
}
