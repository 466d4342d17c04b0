//! Runs `tepui marathon` as a process and sends the requests that its clients send.

use std::time::Instant;

use serde_json::{Value, json};

use crate::client::get;
use crate::eventually::{default_timeout, pause};
use crate::framework::{SchedulerCommand, SchedulerProcess};

#[derive(Debug)]
pub struct MarathonCommand;

impl SchedulerCommand for MarathonCommand {
    const NAME: &'static str = "marathon";
    const LEADER_PATH: &'static str = "/v2/leader";
}

/// A Marathon process. Ends when dropped.
pub type Marathon = SchedulerProcess<MarathonCommand>;

impl Marathon {
    /// An app, as the API shows it.
    #[track_caller]
    pub fn app(&self, id: &str) -> Value {
        get(self.address(), &format!("/v2/apps/{id}")).expect(200).json()["app"].clone()
    }

    /// Waits until an app has this many healthy tasks and no deployment is left, and returns the tasks' ids.
    #[track_caller]
    pub fn wait_healthy(&self, id: &str, count: usize) -> Vec<String> {
        ids(&self.wait_deployed(id, count, "tasksHealthy"))
    }

    /// Waits until an app without health checks has this many running tasks and no deployment is left, and returns the
    /// tasks.
    #[track_caller]
    pub fn wait_running(&self, id: &str, count: usize) -> Vec<Value> {
        self.wait_deployed(id, count, "tasksRunning").as_array().cloned().unwrap_or_default()
    }

    #[track_caller]
    fn wait_deployed(&self, id: &str, count: usize, counter: &str) -> Value {
        let mut app = Value::Null;
        let start = Instant::now();
        while start.elapsed() < default_timeout() {
            app = self.app(id);
            let is_settled = app["deployments"] == json!([])
                && app[counter] == json!(count)
                && app["tasks"].as_array().is_some_and(|tasks| tasks.len() == count);
            if is_settled {
                return app["tasks"].take();
            }
            pause(start);
        }
        panic!(
            "not within {:?}: {id} has {counter} {count} and no deployment; it is {app:#}",
            default_timeout()
        );
    }
}

/// The ids in a list of tasks, sorted.
pub fn ids(tasks: &Value) -> Vec<String> {
    let tasks = tasks.as_array().cloned().unwrap_or_default();
    let mut ids: Vec<String> =
        tasks.iter().filter_map(|task| Some(task["id"].as_str()?.to_owned())).collect();
    ids.sort();
    ids
}

/// The definition of a web server that responds with `ok`, from an image with busybox.
pub fn web(id: &str, image: &str) -> Value {
    json!({
        "id": id,
        "cmd": "echo ok >index.html; exec httpd -f -p $HOST:$PORT",
        "cpus": 0.1,
        "mem": 32,
        "container": {"type": "DOCKER", "docker": {"image": image}},
        "healthChecks": [{"protocol": "HTTP", "path": "/", "intervalSeconds": 1, "gracePeriodSeconds": 20}],
        "labels": {"tier": "front"},
    })
}
