//! The responses from which a deploy takes its verdict. Only tepui's Marathon sends them, from these types, so a missing
//! key is an error.

use std::collections::BTreeMap;

use model::docker::PostStart;
use serde::{Deserialize, Serialize};

use super::App;

/// How far the instances of the current definition have come.
#[derive(Clone, Debug, Default, Hash, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AppProgress {
    /// The app's state in Marathon's overview.
    pub state: String,
    /// A deployment holds it back until its dependencies are ready.
    pub is_held: bool,
    /// An instance has used up the retries of its health check.
    pub is_unhealthy: bool,
    /// An instance has run and exited.
    pub has_exited: bool,
    /// The instances that have exited and aren't restarted, and how many of them failed.
    pub finished: u64,
    pub failed: u64,
    /// The message of the last of them.
    pub exit_message: String,
    /// How much longer the running instances must last to count as working.
    pub watch_millis: u64,
    /// It has ports or ingress, so even an exit with 0 is an outage.
    pub is_server: bool,
    /// Why its last update was rolled back.
    pub rolled_back: Option<String>,
    /// The port that a new instance has yet to open, and where it does listen.
    pub awaited_port: Option<String>,
    /// That instance's time is up, so the update has failed.
    pub is_port_overdue: bool,
    /// How long it has, from its start or from the first success of its health check.
    pub port_timeout_seconds: u64,
    /// The ids of the instances that get no requests until they open a port.
    pub awaiting_ports: Vec<String>,
    /// The instances whose `post_start` hooks still run or have failed, by id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub post_start: BTreeMap<String, PostStart>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stand_ins: Vec<StandIn>,
}

/// An extra instance that serves while the host of another is dead.
#[derive(Clone, Debug, Default, Hash, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StandIn {
    pub id: String,
    pub host: String,
    pub is_serving: bool,
    /// Whether it gets other requests than GET and HEAD.
    pub takes_writes: bool,
}

impl StandIn {
    /// What it does, as the predicate of a sentence.
    pub fn describe(&self) -> &'static str {
        if !self.is_serving {
            "is starting"
        } else if self.takes_writes {
            "serves for a dead host"
        } else {
            "serves GET and HEAD for a dead host"
        }
    }
}

/// `/overview/stack`. Marathon writes each app as JSON, of which an [`App`] is a part.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct StackStatus {
    /// Changes with the content.
    pub token: String,
    pub apps: Vec<App>,
    /// The ids that a deployment is still changing or deleting.
    pub unfinished: Vec<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::responses::{AppList, SingleApp, parse};

    /// Whether each response that contains this app can be read.
    fn is_readable(app: &Value) -> [bool; 3] {
        let body =
            json!({"token": "t", "unfinished": [], "apps": [app], "app": app}).to_string().into_bytes();
        [
            parse::<StackStatus>(&body).is_ok(),
            parse::<AppList>(&body).is_ok(),
            parse::<SingleApp>(&body).is_ok(),
        ]
    }

    #[test]
    fn a_missing_or_mistyped_key_is_an_error() {
        let mut progress = json!({
            "state": "running", "isHeld": false, "isUnhealthy": false, "hasExited": false, "finished": 0, "failed": 0,
            "exitMessage": "", "watchMillis": 0, "isServer": true, "rolledBack": null, "isPortOverdue": false,
            "portTimeoutSeconds": 0, "awaitingPorts": [],
        });
        assert_eq!(is_readable(&json!({"progress": progress})), [true; 3]);
        assert_eq!(is_readable(&json!({"id": "/web"})), [true; 3], "the original Marathon");

        progress["failed"] = json!("1");
        assert_eq!(is_readable(&json!({"progress": progress})), [false; 3]);
        progress.as_object_mut().unwrap().remove("failed");
        assert_eq!(is_readable(&json!({"progress": progress})), [false; 3]);
    }
}
