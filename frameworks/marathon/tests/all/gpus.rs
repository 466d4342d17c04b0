//! Tests the placement of apps on agents with GPUs.

use marathon::logic::{PathId, Settings};
use model::Milli;
use serde_json::json;

use crate::scheduler::Scheduler;

const PLAIN: &str = "cpus:4;mem:2000;ports:[31000-32000]";
const WITH_GPU: &str = "cpus:4;mem:2000;ports:[31000-32000];gpus:1";

#[test]
fn docker_apps_get_gpus() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/train", json!({"gpus": 1, "instances": 2, "container": {"docker": {"image": "cuda"}}}));
    let launches = scheduler.offer(&[PLAIN, WITH_GPU]);
    let gpus: Vec<Milli> = launches.iter().map(|launch| launch.resources.scalar("gpus")).collect();
    assert_eq!(gpus, [Milli::from_millis(1000)]);
}

#[test]
fn non_gpu_apps_avoid_gpu_agents_unless_unrestricted() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    // The second time the agent's GPU is in use.
    assert!(scheduler.offer(&[WITH_GPU]).is_empty() && scheduler.offer(&[PLAIN]).is_empty());
    let explained = scheduler.view().explanation(scheduler.now, &PathId::new("/web"), true);
    assert_eq!(explained.rows[0].reason, "it has GPUs, and is kept for apps that request some");
    assert_eq!(scheduler.offer(&[WITH_GPU, PLAIN]).len(), 1);

    let mut scheduler = Scheduler::with(Settings { restricts_gpu_agents: false, ..Settings::default() });
    scheduler.put("/web", json!({"cmd": "run 1"}));
    assert_eq!(scheduler.offer(&[WITH_GPU]).len(), 1);
}
