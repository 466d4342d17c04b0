//! Rehearses the recovery on a spare host that reaches all of production, with a key that only reads the target.

use std::collections::BTreeSet;

use integration::{FreshHost, TestCommand, within};

use super::cluster::Cluster;
use super::shop::{self, DATA, Database, EXEC};
use crate::server::site::CHANGE_TIMEOUT;
use crate::system::whole_system::{RECORD_PID, kill_service};

const SPARE_HOST: usize = 5;
const GATEWAY_PORT: u16 = 8000;
const IN_REHEARSAL: &str = "TEPUI_CONTEXT=rehearsal";
/// The times of the directories also show a lock that has come and gone.
const LIST_TARGET: &str = "find store -printf '%p %s %T@\\n' | sort";
/// What the read-only server logs when it refuses a write.
const REFUSED_WRITE: &str = "Read only file system";

/// What a rehearsal must not change.
struct Production {
    target_files: String,
    tasks: String,
    hosts: String,
    /// The kind and subject of each problem and advice.
    problems: BTreeSet<String>,
}

impl Production {
    fn observe(cluster: &Cluster) -> Production {
        let status = |filter: &str| cluster.run(&format!("tepui status --json | jq -c '{filter}'"));
        Production {
            target_files: cluster.target.run(LIST_TARGET),
            tasks: cluster.run("tepui ps --quiet | sort"),
            hosts: status("[.servers, .agents, .hosts]"),
            problems: status(".problems[], .advice[] | [.kind, .subject]")
                .lines()
                .map(str::to_owned)
                .collect(),
        }
    }

    fn assert_unchanged(&self, cluster: &Cluster) {
        let now = Production::observe(cluster);
        assert!(self.tasks.contains("shop_db") && self.target_files.contains("path-shop/snapshots/"));
        assert_eq!(now.target_files, self.target_files);
        assert_eq!(now.tasks, self.tasks);
        assert_eq!(now.hosts, self.hosts);
        assert!(now.problems.is_subset(&self.problems), "{:?} after {:?}", now.problems, self.problems);
    }
}

/// Returns the spare host, from which the rehearsal is deleted again. `writer` writes to production's `shop`.
pub fn check(cluster: &mut Cluster, mut writer: TestCommand) -> FreshHost {
    let saved_orders = shop::back_up_by_schedule(cluster);
    let before = Production::observe(cluster);
    let host = start(cluster);

    cluster.restore_missing("rehearsal");
    let database = Database { cluster, context: "rehearsal" };
    database.wait_until_ready();
    let orders = database.count_orders();
    assert!(saved_orders.contains(&orders), "{orders} orders are not within {saved_orders:?}");
    // The real recovery must not bring this back.
    database.add_mark("rehearsal");
    assert_confined(cluster, &host);
    assert_names_resolve(cluster, &host);
    assert_writes_are_refused(cluster);
    delete(cluster, &host);

    before.assert_unchanged(cluster);
    assert!(!cluster.target.log().contains(REFUSED_WRITE), "the rehearsal has tried to write");
    let production = Database::of_production(cluster);
    production.wait_for_orders_beyond(production.count_orders());
    assert!(writer.runs() && writer.stderr().is_empty(), "{}", writer.stderr());
    host
}

/// Starts the rehearsal and logs in. Production's context stays the current one.
fn start(cluster: &mut Cluster) -> FreshHost {
    let url = cluster.start_read_only_target();
    let mut host = cluster.site.host(SPARE_HOST);
    host.run(&format!("{} --rehearsal", cluster.restore_command(&url, "reader.env")));
    host.start(&format!("{RECORD_PID} tepui server --agent {}", cluster.agent_flags()));
    let login = within(CHANGE_TIMEOUT, "the server has printed the login", || {
        let output = host.output();
        output.lines().map(str::trim).find(|line| line.starts_with("tepui login --join=")).map(str::to_owned)
    });
    cluster.site.user.run(&format!("{login} && tepui context use default"));
    cluster.retry(&format!(
        "export {IN_REHEARSAL}; tepui status --json | jq -e '.agents.ready == 1' && tepui app list"
    ));
    let status = cluster.site.user.try_run(&format!("{IN_REHEARSAL} tepui status"));
    assert!(status.stdout.starts_with("REHEARSAL"), "{status:?}");
    assert!(cluster.run(&format!("{IN_REHEARSAL} tepui volume target show")).contains(&url));
    host
}

/// Tasks reach neither production nor the target, with a network of their own or with the host's.
fn assert_confined(cluster: &Cluster, host: &FreshHost) {
    let [production, target] = [cluster.server.network.socket(GATEWAY_PORT), cluster.target_address()]
        .map(|address| format!("busybox nc -w 10 {} {} -e true", address.ip(), address.port()));
    cluster.run(&format!("{EXEC} {target}"));
    for connect in [production, target] {
        host.run(&connect);
        for launcher in [EXEC, "tepui run --quiet --"] {
            let output = cluster.site.user.try_run(&format!("{IN_REHEARSAL} {launcher} {connect} 2>&1"));
            assert!(
                output.code != 0 && output.stdout.contains("can't connect"),
                "{launcher} {connect}: {output:?}"
            );
        }
    }
}

/// The host has no name server, so a task on its network must have got the rehearsal's.
fn assert_names_resolve(cluster: &Cluster, host: &FreshHost) {
    let address = host.network.socket(GATEWAY_PORT).ip();
    cluster.retry(&format!(
        "{IN_REHEARSAL} tepui run --quiet -- busybox nslookup -type=a leader.mesos | grep -Fx 'Address: {address}'"
    ));
}

fn assert_writes_are_refused(cluster: &Cluster) {
    for command in [
        format!("tepui volume backup {DATA}"),
        format!("tepui volume purge {DATA} --backups --yes"),
        cluster.set_target_command("right"),
    ] {
        cluster.assert_fails(&format!("{IN_REHEARSAL} {command}"), "is a rehearsal");
    }
}

/// Until then the host refuses a real restore.
fn delete(cluster: &Cluster, host: &FreshHost) {
    kill_service(host);
    let refusal = host.try_run(&cluster.restore_command(&cluster.target_url(), "s3.env")).expect(1).stderr;
    assert!(refusal.contains("belongs to a rehearsal"), "{refusal}");
    host.run("tepui uninstall --purge");
    assert_eq!(host.network.container_leftovers(), "");
}
