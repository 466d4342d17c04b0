//! Upgrades a cluster of the release ebd2c3d5 that has a network, a secret, quota, grants, a pod and a persistent volume.

use std::fs;
use std::path::Path;
use std::process::Command;

use integration::client::get;
use integration::process::check_output;
use integration::{Cluster, Marathon, Options, OrFail, eventually, needs};
use serde_json::Value;

/// An agent keeps its id only if its port stays the same.
const AGENT_PORT: u16 = 25_051;
const AGENT_ID: &str = "7a38a8b4-a4f4-4081-bd84-c3067a2b9a60-S0";
/// `/shop/db` appends its secret to this file at each start.
const STARTS: &str = "volumes/roles/shop/shop_db#data#3c99fe45-0298-4b19-be4b-cdb300000001/starts";

#[test]
#[ignore = "needs root"]
fn networks_secrets_quota_grants_pods_and_volumes_survive_an_upgrade() {
    needs!("tar");
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/clusters");
    let mut options = Options { agent_port: Some(AGENT_PORT), ..Options::default() };
    options.resources = Some("cpus:4;mem:2048;disk:8192;ports:[31000-31999]".to_owned());
    let mut cluster = Cluster::empty(options.agent("--hostname=localhost"));
    let mut tar = Command::new("tar");
    tar.args(["--numeric-owner", "-xzf"]).arg(released.join("ebd2c3d5.tar.gz"));
    check_output(tar.arg("-C").arg(cluster.path("")));
    // On the host that wrote the archive, its containers would count as running.
    fs::write(cluster.work_dir().join("meta/boot_id"), "00000000-0000-4000-8000-000000000000")
        .or_fail("boot_id");

    cluster.start_master();
    cluster.start_agent();
    assert_eq!(cluster.agent_id(), AGENT_ID);
    let marathon =
        Marathon::start_with(&cluster, &["--mesos_role=shop".to_owned()], Some(cluster.path("marathon")));

    eventually("/shop/db starts again, on its volume and with its secret", || {
        let starts = fs::read_to_string(cluster.work_dir().join(STARTS)).or_fail(STARTS);
        (starts == "example-value\nexample-value\n").then_some(())
    });
    marathon.wait_running("shop/db", 1);
    let pod = get(marathon.address(), "/v2/pods/shop/pair").expect(200).json();
    assert_eq!(pod["containers"].as_array().map(Vec::len), Some(2), "{pod:#}");

    let expected = fs::read(released.join("ebd2c3d5.json")).or_fail("ebd2c3d5.json");
    let expected: Value = serde_json::from_slice(&expected).or_fail("ebd2c3d5.json");
    for (command, key) in
        [("network", "networks"), ("secret", "secrets"), ("quota", "quota"), ("access", "grants")]
    {
        // The role has offers from time to time.
        eventually(format!("`tepui {command} list` shows {:#}", expected[key]), || {
            let listed = cluster.cli(&[command, "list", "--json"]).wait().expect(0).stdout;
            println!("{listed}");
            contains(&serde_json::from_str(&listed).or_fail(&listed), &expected[key]).then_some(())
        });
    }
}

/// Whether `now` equals `then`, apart from additional keys.
pub(crate) fn contains(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| contains(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| contains(now, then))
        }
        _ => now == then,
    }
}
