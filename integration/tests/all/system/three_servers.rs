//! Clusters with three servers and a real ZooKeeper ensemble.

use std::cell::Cell;
use std::time::{Duration, Instant};

use integration::{FreshHost, OrFail, within};

use super::network_separation::assert_separation_holds;
use crate::server::authentication::{assert_agent_is_closed, assert_server_is_closed};
use crate::server::notifications::Notifications;
use crate::server::settings::stoppable;
use crate::server::shop::Shop;
use crate::server::site::{Site, Size, start_first_server};
use crate::server::traffic::Traffic;

#[test]
#[ignore = "needs root"]
fn seven_commands_make_a_cluster_that_survives_the_loss_of_all_servers() {
    let site = Site::new();
    let start = Instant::now();
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, &stoppable("tepui server"));
    let server_line = stoppable(&printed.server);
    let mut servers = vec![first, site.host_with(2, &server_line), site.host_with(3, &server_line)];
    let local_images = format!("--local_image_dirs={}", site.user.path("").display());
    let agent_line = stoppable(&format!("{} --hostname=$(hostname) {local_images}", printed.agent));
    let mut agents = [4, 5, 6].map(|number| site.host_with(number, &agent_line));
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 3 });
    println!("ready after {:.1?}", start.elapsed());

    assert_separation_holds(&site, &mut servers, &mut agents, &agent_line);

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

    // The restored cluster grows again.
    let others = [2, 3].map(|number| site.host_with(number, &site.join_command("server")));
    site.wait_until_healthy(Size { servers: 3, agents: 3 });
    let metrics = site.api(&others[0], "/cluster/metrics").send().text;
    assert!(metrics.contains("\nmesos_ensemble_servers_serving 3\n"), "{metrics}");
    shop.assert_undisturbed(&others[0]);
    shop.assert_restarts_with_its_data(&others[0]);
}

#[test]
#[ignore = "needs root"]
fn outages_of_agents_servers_and_the_quorum_are_announced() {
    let site = Site::new();
    let mut first = site.host(1);
    let notifications = Notifications::listen(&site);
    let printed = start_first_server(&mut first, &Notifications::server_command("tepui server"));
    let server_line = Notifications::server_command(&printed.server);
    let mut servers = [first, site.host_with(2, &server_line), site.host_with(3, &server_line)];
    let agent_line = stoppable(&format!("{} --hostname=$(hostname)", printed.agent));
    let mut agent = site.host_with(4, &agent_line);
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 1 });

    notifications.assert_outages_are_reported(&mut servers, &mut agent, &agent_line);
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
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
    let mut servers = vec![first, site.host_with(2, &printed.server), site.host_with(3, &printed.server)];
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
    traffic.into_iter().for_each(Traffic::assert_none_failed);

    // The long form also replaces the first server, which may not be the leader.
    if testkit::is_soak() {
        let first = servers.remove(0);
        let replacement = replace(&site, &shop, first, &servers, 4);
        servers.push(replacement);
    }

    let leader = site.wait_for("tepui status --json | jq -er .leader", |output| output.code == 0).stdout;
    let leader = servers.iter().position(|server| server.network.ip.to_string() == leader.trim());
    let leader = servers.remove(leader.or_fail("the leader among the servers"));
    let newest = replace(&site, &shop, leader, &servers, 6);

    let _new_agent = site.host_with(7, &site.join_command("agent"));
    site.wait_until_healthy(Size { servers: 3, agents: 2 });
    shop.assert_undisturbed(&newest);
    shop.assert_restarts_with_its_data(&newest);

    assert_commands_leave_cut_off_server(&site, &newest, &servers);
}

/// Cuts the server that the user asks first off from the others.
fn assert_commands_leave_cut_off_server(site: &Site, server: &FreshHost, others: &[FreshHost]) {
    site.user.run(&format!("tepui context use default --server={}", server.network.ip));
    let others: Vec<_> = others.iter().map(|other| other.network.clone()).collect();
    site.network.partition(std::slice::from_ref(&server.network), &others);

    for command in ["tepui status --json | jq -e .leader", "timeout 10 tepui app list"] {
        within(Duration::from_secs(90), command, || (site.user.try_run(command).code == 0).then_some(()));
    }
}

/// Destroys a server and lets the host with this number replace it, under steady requests through the survivors.
fn replace(
    site: &Site,
    shop: &Shop<'_>,
    lost: FreshHost,
    survivors: &[FreshHost],
    number: usize,
) -> FreshHost {
    let traffic: Vec<Traffic> = survivors.iter().flat_map(|server| shop.start_traffic(server)).collect();
    let address = lost.network.ip;
    // Without its link, the host can't close its connections, as after a power failure.
    lost.network.shell("ip link set eth0 down");
    drop(lost);
    // An attempt that found no leader may still take effect, and reach the view before the next attempt.
    let may_be_removed = Cell::new(false);
    site.wait_for(&format!("tepui servers remove {address}"), |output| {
        let is_unlisted = output.stderr.contains("no server has the address");
        may_be_removed.set(may_be_removed.get() || output.stderr.contains("has no leader"));
        output.code == 0 || may_be_removed.get() && is_unlisted
    });
    let replacement = site.host_with(number, &site.join_command("server"));
    site.wait_until_healthy(Size { servers: 3, agents: 1 });
    traffic.into_iter().for_each(Traffic::assert_none_failed);
    replacement
}
