//! Permissions at the HTTP API of the name server.

use integration::test_env::TestEnv;
use integration::{eventually, needs};
use serde_json::json;

use super::{TeamCluster, gateway_addresses, get};
use crate::dns::NameServer;

#[test]
#[ignore = "needs root"]
fn listing_all_dns_names_requires_a_cluster_wide_role() {
    needs!();
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    let flag = |name: &str, file: &str| format!("--{name}={}", teams.cluster.path(file).display());
    let flags = [flag("credential", "gateway"), flag("http_credentials", "logins")];
    let master = teams.cluster.master().to_string();
    let server = NameServer::start(TestEnv::new(), &master, &[&flags[0], &flags[1]]);
    let status = |name, path| get(name, server.http(), path).status;
    for path in ["/v1/enumerate", "/v1/axfr"] {
        eventually("an admin gets the list", || (status("ops", path) == 200).then_some(()));
        assert_eq!([status("anna", path), status("ben", path)], [403, 403], "{path}");
    }
    assert_eq!(status("anna", "/v1/hosts/leader.mesos"), 200, "DNS itself answers this to everyone");
    teams.change_grants(&json!({"grant": {"who": "anna", "role": "view", "path": "/"}}));
    eventually("the new grant counts", || (status("anna", "/v1/enumerate") == 200).then_some(()));
}
