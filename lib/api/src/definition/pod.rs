//! The definition of a Marathon pod.

use std::collections::BTreeMap;

use serde_json::{Number, Value};

use super::field::objects;
use super::{External, Field, Network, Scalars, SecretName, SecretSource};
use crate::Count;

objects! {
    struct PodDefinition {
        id: String,
        containers: Vec<PodContainer>,
        scaling: Scaling,
        labels: Scalars,
        networks: Vec<Network>,
        volumes: Vec<PodVolume>,
        secrets: BTreeMap<String, SecretSource>,
        resolved_images as "resolvedImages": BTreeMap<String, Value>,
    }
    struct PodContainer { name: String, image: PodImage, resources: PodResources }
    struct PodImage { id: String, pull_config as "pullConfig": SecretName }
    struct PodResources { cpus: Number, mem: Number, disk: Number, gpus: Number }
    struct PodVolume { host: String, external: External }
    struct Scaling { instances: Count }
}

/// Whether a definition is that of a pod. Apps have one `container`.
pub fn is_pod(definition: &Value) -> bool {
    definition.get("containers").is_some_and(Value::is_array)
}
