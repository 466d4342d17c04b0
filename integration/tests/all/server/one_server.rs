//! A cluster with one server, from its first command to its restore.

use super::authentication::{assert_agent_is_closed, assert_server_is_closed};
use super::shop::Shop;
use super::site::{Site, Size, start_first_server};

#[test]
#[ignore = "needs root"]
fn three_commands_make_a_secure_cluster_that_survives_the_loss_of_its_server() {
    let site = Site::new();
    let mut server = site.host(1);
    let printed = start_first_server(&mut server, "tepui server");
    let agent = site.host_with(2, &printed.agent);
    site.user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });

    let shop = Shop::deploy(&site, &server);
    assert_server_is_closed(&site, &server);
    assert_agent_is_closed(&site, &agent);
    printed.assert_not_logged(&[&server, &agent]);

    let server = site.lose_and_restore(vec![server]);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    shop.assert_undisturbed(&server);
    shop.assert_restarts_with_its_data(&server);
}
