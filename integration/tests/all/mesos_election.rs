//! Masters whose ZooKeeper path is also that of Mesos masters.

use integration::client::get;
use integration::cluster::binary;
use integration::process::{TestCommand, pdeathsig_command};
use integration::task::{program, task};
use integration::{Ensemble, Masters, Options, OrFail, eventually, needs};

const MESOS_MASTER: &str = r#"{"address":{"hostname":"old","ip":"127.0.0.1","port":1},"hostname":"old","id":"x","ip":16777343,"pid":"master@127.0.0.1:1","port":1,"version":"1.11.0"}"#;

/// The path of a ZooKeeper URL.
fn path_of(url: &str) -> &str {
    let servers_and_path = url.trim_start_matches("zk://");
    &servers_and_path[servers_and_path.find('/').or_fail(url)..]
}

fn add_mesos_master(ensemble: &Ensemble, url: &str) -> String {
    let node = format!("{}/json.info_", path_of(url));
    ensemble.with_client(|client| client.create_sequential_with(&node, MESOS_MASTER)).or_fail(&node)
}

#[test]
#[ignore = "needs root"]
fn no_master_starts_or_leads_beside_a_mesos_master_and_tasks_survive() {
    needs!("java");
    let masters = Masters::start(1, &[]);
    let cluster = masters.agent(Options::default());
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("sleeper", offer, program(&["sleep", "1000"])));
    scheduler.wait_for("sleeper", "TASK_RUNNING");

    let node = add_mesos_master(&masters.ensemble, &masters.url());
    eventually("the leader steps down, and says why", || {
        let reply = get(masters.address(0), "/overview/problems");
        (reply.status == 503 && reply.text().contains("the Mesos master at 127.0.0.1:1")).then_some(())
    });
    let dir = tempfile::tempdir().unwrap();
    let mut command = pdeathsig_command(binary());
    command.args(["master", "--port=0", &format!("--zk={}", masters.url())]);
    let refused = TestCommand::start(&mut command, dir.path()).wait().expect(1);
    assert!(refused.stderr.contains("another path, such as --zk=zk://"), "{}", refused.stderr);

    masters.ensemble.with_client(|client| client.remove(&node)).unwrap();
    eventually("the master leads again, and the task still runs", || {
        let reply = get(masters.address(0), "/tasks");
        (reply.status == 200 && reply.json()["tasks"][0]["state"] == "TASK_RUNNING").then_some(())
    });
}
