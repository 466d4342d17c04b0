//! Reads definitions of apps and groups in all formats that Marathon 0.x to 1.5 accepted, and definitions of pods.
//!
//! [`read_body`] parses JSON, [`read_app`] and [`read_group`] convert all formats to one. They accept old and unusual
//! notations. Errors name the path of each invalid value, with Marathon's messages where programs may depend on them.

mod app;
mod checks;
mod constraints;
mod container;
mod fetch;
mod group;
mod interfaces;
mod known_networks;
mod linux_info;
mod network;
mod pins;
mod pod;
mod pod_container;
mod ports;
mod rules;
mod secrets;
mod task_ids;
mod volumes;

use serde_json::Value;

use super::Refusal;

pub use api::fields::{APP, GROUP, POD};
pub use app::{Cluster, Definition, ignored_values, read_app};
pub use group::{GroupDefinition, read_group};
pub use known_networks::KnownNetworks;
pub use pod::{Adjustment, ignored_pod_values, read_adjustment, read_pod};
pub(super) use task_ids::{read_instance_ids, read_task_ids};

/// Reads the first JSON value of a body, in UTF-8 or UTF-16. The error has the position and a probable cause.
pub fn read_body(bytes: &[u8]) -> Result<Value, Refusal> {
    api::read_body(bytes).map_err(|why| Refusal::no_json(&why.to_string()))
}
