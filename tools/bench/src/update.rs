//! Benchmark: the time without an instance when an app is replaced in place by an image whose pull takes 10 seconds.

use std::time::Duration;

use anyhow::{Context, Result};
use integration::images::{Layer, Packing, busybox};
use integration::{Cluster, Marathon, Proxy, Registry};
use serde_json::{Value, json};

use crate::figures::Figures;

const BYTES_PER_SECOND: u64 = 200_000;
/// Size of the layer that each version adds.
const LAYER_BYTES: usize = 2_000_000;

pub fn run(figures: &mut Figures) -> Result<()> {
    let registry = Registry::start();
    let proxy = Proxy::to(registry.address());
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &["--ready_delay=0secs".to_owned()]);

    // Returns the id of the new task.
    let deploy = |version: u8, pulls_first: bool| {
        let layer = Layer::new().packed(Packing::Plain).file("data", vec![version; LAYER_BYTES]);
        let pushed = registry.push(&format!("web{version}"), &busybox().layer(layer)).name;
        let image = pushed.replace(&registry.address().to_string(), &proxy.address().to_string());
        let app = json!({
            "cmd": "exec sleep 1000", "mem": 32, "cpus": 0.1,
            "container": {"docker": {"image": image}},
            "labels": {"TEPUI_PULL_FIRST": pulls_first.to_string()},
            "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
        });
        marathon.send("PUT", "/v2/apps/web", &app);
        marathon.wait_running("web", 1)[0]["id"].clone()
    };

    let first = deploy(1, true);
    proxy.slow_down(BYTES_PER_SECOND);
    let second = deploy(2, false);
    let third = deploy(3, true);

    let tasks = cluster.state("/tasks");
    let gap = |old: &Value, new: &Value| -> Result<f64> {
        Ok(time_of(&tasks, new, "TASK_RUNNING")? - time_of(&tasks, old, "TASK_KILLED")?)
    };
    let what = "update in place with a pull of 10 s, time without an instance";
    figures.note(&format!("{what}, TEPUI_PULL_FIRST=false"), &format!("{:.2} s", gap(&first, &second)?));
    figures.peak(what, Duration::try_from_secs_f64(gap(&second, &third)?)?, Duration::from_millis(100));
    Ok(())
}

/// When a task of the master's `/tasks` reached a state, in seconds.
fn time_of(tasks: &Value, id: &Value, state: &str) -> Result<f64> {
    let task = tasks["tasks"].as_array().into_iter().flatten().filter(|task| task["id"] == *id);
    let mut statuses = task.flat_map(|task| task["statuses"].as_array()).flatten();
    let status = statuses.find(|status| status["state"] == state);
    status.and_then(|status| status["timestamp"].as_f64()).with_context(|| format!("{id} has no {state}"))
}
