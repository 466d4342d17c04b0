//! Neither a drain nor the move of a volume stops a service whose image the other agent can't pull.

use integration::eventually;
use serde_json::{Value, json};

use super::cluster::Cluster;

const IMAGE: &str = "tepui.internal/site/tool:1";

/// A field of each running task of the stack.
fn running(cluster: &Cluster, key: &str) -> Vec<Value> {
    let tasks = ["web", "db"].map(|app| cluster.list(&format!("tepui app show /site/{app}"), "tasks"));
    tasks
        .iter()
        .flatten()
        .filter(|task| task["state"] == "TASK_RUNNING")
        .map(|task| task[key].clone())
        .collect()
}

pub fn pull_before_stopping(cluster: &Cluster) {
    let web = json!({"image": IMAGE, "command": "sleep 9999", "mem_limit": "32m", "stop_signal": "SIGKILL"});
    let mut db = web.clone();
    db["volumes"] = json!(["data:/data"]);
    let mut migrate = db.clone();
    migrate["command"] = json!("true");
    db["depends_on"] = json!({"migrate": {"condition": "service_completed_successfully"}});
    let services = json!({"web": web, "db": db, "migrate": migrate});
    let stack = json!({"name": "site", "services": services, "volumes": {"data": {}}});
    let migrates = || cluster.run("tepui apply -f site 2>&1").contains("migrate: succeeded");
    cluster.run(&format!("mkdir site && tepui image push oci:image {IMAGE}"));
    cluster.write("site/compose.yaml", &stack.to_string());
    cluster.run("tepui agents deactivate a0");
    assert!(migrates());
    cluster.run("tepui agents reactivate a0");
    let before = running(cluster, "id");

    cluster.set_image_policy(0, "reject");
    let failure = format!("a0 failed to pull {IMAGE}");
    let drain = cluster.site.user.spawn("tepui agents drain a1 --wait");
    eventually("the drain says why it waits", || drain.stderr().contains(&failure).then_some(()));
    cluster.site.wait_for("tepui status", |status| status.stdout.contains(&failure));
    cluster.assert_fails("tepui volume move /site/data a0", &failure);
    assert_eq!(running(cluster, "id"), before);

    // The drain continues by itself, until only the service with the volume is left.
    cluster.set_image_policy(0, "accept");
    drain.wait().expect(1);
    cluster.run("tepui volume move /site/data a0 && tepui agents drain a1 --wait");
    eventually("both services have moved", || (running(cluster, "host") == ["a0", "a0"]).then_some(()));
    cluster.run("tepui agents reactivate a1");
    assert!(!migrates(), "a move gives the volume no other data");
}
