//! The fetcher: files from the command line and Marathon's API arrive in the sandbox, also when the disk is too small
//! for them.

use integration::files::{FileServer, Served, gzip, tar};
use integration::task::{shell, task};
use integration::{Cluster, Marathon, Options, eventually, needs};
use serde_json::{Value, json};

#[test]
#[ignore = "needs root"]
fn an_app_runs_fetched_files() {
    needs!();
    let (cluster, server) = (Cluster::start(), FileServer::start());
    let script = "#!/bin/sh\necho from the archive; exec sleep 1000\n";
    let archive = server.put("kit.tgz", gzip(&tar(&[("kit/run", script)])));
    let notes = server.put("notes.txt", "read me");
    let result = cluster.run(&["--uri", &archive, "--uri", &notes, "--", "cat", "notes.txt"]);
    assert_eq!(result.expect(0).stdout, "read me");

    let marathon = Marathon::start(&cluster, &[]);
    let app = json!({"id": "/kit", "cmd": "./kit/run", "cpus": 0.1, "mem": 32, "uris": [archive]});
    marathon.send("POST", "/v2/apps", &app).expect(201);
    marathon.wait_running("kit", 1);
    let shown = marathon.app("kit");
    assert_eq!((&shown["uris"][0], &shown["fetch"][0]["uri"]), (&json!(archive), &json!(archive)));
    assert_eq!(shown["fetch"][0]["extract"], true);
    marathon.send("DELETE", "/v2/apps/kit", &Value::Null).expect(200);
}

#[test]
#[ignore = "needs root"]
fn a_task_can_be_killed_while_its_files_are_fetched() {
    needs!();
    let (cluster, server) = (Cluster::start(), FileServer::start());
    let slow = Served { content: vec![0; 1000], stalls_after: Some(10), ..Served::default() };
    let file = server.serve("slow", slow);
    let client = cluster.cli(&["run", "--name=waits", "--uri", &file, "--", "true"]);
    eventually("the file is requested", || (server.requests("slow") > 0).then_some(()));
    let result = cluster.cli(&["task", "exec", "waits", "--", "true"]).wait().expect(1);
    assert!(result.stderr.contains("has no container yet"), "{}", result.stderr);
    cluster.cli(&["task", "kill", "waits"]).wait().expect(0);
    let result = client.wait().expect(1);
    assert!(result.stderr.contains("TASK_KILLED"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn files_too_large_for_the_disk_are_refused_and_leave_nothing_behind() {
    needs!("nsenter", "unshare");
    let cluster = Cluster::start_with(Options { disk_mb: Some(16), ..Options::default() });
    let (server, mut scheduler) = (FileServer::start(), cluster.scheduler());
    let zeros = "0".repeat(20 << 20);
    let small = server.put("small", "small");
    let mut fetch = |id: &str, uri: &str| {
        scheduler.start(|offer| {
            let mut task = task(id, offer, shell("cat small"));
            task["command"]["uris"] = json!([{"value": small}, {"value": uri}]);
            task
        });
        scheduler.wait_for_end(id)
    };
    assert_eq!(fetch("first", &small)["state"], "TASK_FINISHED");
    let before = cluster.disk().used();
    for (id, uri, why) in [
        ("file", server.put("large", zeros.as_str()), "that the agent's disk has left"),
        ("archive", server.put("large.tgz", gzip(&tar(&[("zeros", &zeros)]))), "it holds more than"),
    ] {
        let end = fetch(id, &uri);
        assert_eq!(
            (&end["state"], &end["reason"]),
            (&json!("TASK_FAILED"), &json!("REASON_CONTAINER_LAUNCH_FAILED"))
        );
        let message = end["message"].as_str().unwrap_or_default();
        assert!(message.contains("Failed to fetch all URIs") && message.contains(why), "{message}");
    }
    assert_eq!(fetch("last", &small)["state"], "TASK_FINISHED");
    // The only growth is that of three more sandboxes and their checkpoints.
    let after = cluster.disk().used();
    assert!(after < before + (1 << 20), "{before} bytes before, {after} after");
}
