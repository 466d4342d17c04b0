//! Directories of the host in tasks and apps, from the command line and Marathon's API to the container.

use std::fs;

use integration::{Cluster, Marathon, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

#[test]
#[ignore = "needs root"]
fn tasks_and_apps_share_a_directory_of_the_host() {
    needs!();
    let shared = tempfile::tempdir().or_fail("a directory");
    fs::write(shared.path().join("page"), "of the host\n").or_fail("writing a file");
    let dir = shared.path().display().to_string();
    let cluster = Cluster::start_with(Options::default().agent(&format!("--host_path_volume_dirs={dir}")));
    let script = "cat data/page && echo of a task >data/made";
    let result = cluster.run(&["-v", &format!("{dir}:data"), "--", "sh", "-c", script]);
    assert_eq!(result.expect(0).stdout, "of the host\n");
    let result = cluster.run(&[&format!("--volume={dir}:data:ro"), "--", "touch", "data/more"]).expect(1);
    assert!(result.stderr.contains("Read-only file system"), "{result:?}");
    let result = cluster.run(&["-v", "/:host", "--", "true"]).expect(1);
    assert!(result.stderr.contains("--host_path_volume_dirs"), "{result:?}");

    let marathon = Marathon::start(&cluster, &[]);
    let app = |id: &str, volume: Value| {
        let container = json!({"type": "MESOS", "volumes": [volume]});
        json!({"id": id, "cmd": "cat data/made; exec sleep 1000", "cpus": 0.1, "mem": 32, "container": container})
    };
    let volume = json!({"containerPath": "data", "hostPath": dir, "mode": "RW"});
    marathon.send("POST", "/v2/apps", &app("/reader", volume.clone())).expect(201);
    marathon.wait_running("reader", 1);
    eventually("what the app has read", || {
        let output = cluster.cli(&["task", "logs", "reader"]).wait().stdout;
        (output == "of a task\n").then_some(())
    });
    assert_eq!(marathon.app("reader")["container"]["volumes"], json!([volume]));
    marathon.send("DELETE", "/v2/apps/reader", &Value::Null).expect(200);
}
