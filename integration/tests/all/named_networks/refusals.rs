//! Mistakes in networks are refused at once, with the reason: by the command that creates networks, by Marathon, and by
//! the master for other schedulers.

use std::collections::BTreeMap;

use integration::client::post;
use integration::task::{shell, task};
use integration::{Marathon, Nodes, Options, Scheduler, needs};
use serde_json::{Value, json};

use super::create_network;

/// An interface that a task asks for: its network, name and address. Empty texts leave the choice to the cluster.
type Wanted = [&'static str; 3];

/// The networks of a Marathon app.
fn app_networks(wanted: &[Wanted]) -> Value {
    let network = |[name, interface, address]: &Wanted| {
        let labels = [("interfaceName", interface), ("ipAddress", address)].into_iter();
        let labels = labels.filter(|(_, value)| !value.is_empty());
        let labels: BTreeMap<&str, &&str> = labels.collect();
        json!({"mode": "container", "name": name, "labels": labels})
    };
    wanted.iter().map(network).collect()
}

/// A container in these networks, as other schedulers describe it.
fn container(wanted: &[Wanted]) -> Value {
    let network = |[name, interface, address]: &Wanted| {
        let mut network = json!({"name": name});
        if !interface.is_empty() {
            network["labels"] = json!({"labels": [{"key": "interfaceName", "value": interface}]});
        }
        if !address.is_empty() {
            network["ip_addresses"] = json!([{"ip_address": address}]);
        }
        network
    };
    json!({"type": "MESOS", "network_infos": wanted.iter().map(network).collect::<Vec<Value>>()})
}

#[track_caller]
fn start(scheduler: &mut Scheduler, id: &str, wanted: &[Wanted]) {
    scheduler.start(|offer| {
        let mut task = task(id, offer, shell("exec sleep 1000"));
        task["container"] = container(wanted);
        task
    });
}

#[test]
#[ignore = "needs root"]
fn invalid_network_settings_are_rejected_with_a_reason() {
    needs!("ip", "nft", "nsenter", "unshare");
    let nodes = Nodes::start(1, 0, Options::default());
    create_network(&nodes.master, "blue", &["--subnet=10.0.0.0/24"]);
    create_network(&nodes.master, "teal", &["--subnet=10.0.0.128/25"]);
    create_network(&nodes.master, "blue", &["--subnet=10.0.0.0/24"]);
    for (arguments, code, word) in [
        (&["blue", "--subnet=10.0.1.0/24"][..], 1, "exists with other settings"),
        (&["red", "--subnet=10.0.0.0/24", "--range=10.0.1.1-10.0.1.9"], 1, "10.0.1.1-10.0.1.9"),
        (&["red", "--subnet=10.0.0"], 2, "--subnet=10.0.0:"),
        (&["red", "--gateway=10.0.0.1"], 2, "--subnet"),
    ] {
        let refused = nodes.master.cli(&[&["network", "create"], arguments].concat()).wait().expect(code);
        assert!(refused.stderr.contains(word), "{arguments:?}: {}", refused.stderr);
    }

    let (mut scheduler, marathon) = (nodes.master.scheduler(), Marathon::start(&nodes.master, &[]));
    let refuse_app = |wanted: &[Wanted], word: &str| {
        let app = json!({"id": "web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "networks": app_networks(wanted)});
        let refused = post(marathon.address(), "/v2/apps", &app).expect(422).text();
        assert!(refused.contains(word), "{word}: {refused}");
    };
    let taken = [["blue", "", "10.0.0.50"]];
    start(&mut scheduler, "holder", &taken);
    scheduler.wait_for_running("holder");
    refuse_app(&taken, "10.0.0.50");
    // The address may become free at any moment, so the agent waits for some seconds.
    start(&mut scheduler, "rival", &taken);
    for (id, wanted, word) in [
        ("overlapping", &[["blue", "", ""], ["teal", "", ""]][..], "overlap"),
        ("unknown", &[["red", "", ""]], "unknown network 'red'"),
        ("long-name", &[["blue", "a-very-long-name", ""]], "a-very-long-name"),
        ("outside", &[["blue", "", "10.0.1.9"]], "10.0.1.9 is not in the subnet"),
        ("gateway", &[["blue", "", "10.0.0.1"]], "10.0.0.1 is the gateway"),
    ] {
        refuse_app(wanted, word);
        start(&mut scheduler, id, wanted);
        let end = scheduler.wait_for_end(id);
        assert_eq!((&end["state"], &end["source"]), (&json!("TASK_ERROR"), &json!("SOURCE_MASTER")), "{end}");
        assert!(end["message"].as_str().is_some_and(|why| why.contains(word)), "{word}: {end}");
    }
    let end = scheduler.wait_for_end("rival");
    assert_eq!(end["state"], "TASK_FAILED");
    assert!(end["message"].as_str().is_some_and(|why| why.contains("10.0.0.50")), "{end}");
}
