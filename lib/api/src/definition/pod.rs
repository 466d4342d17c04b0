//! The definition of a Marathon pod.

use serde_json::Value;

use super::field::objects;
use super::{Field, Scalars};
use crate::Count;

objects! {
    struct PodDefinition { id: String, containers: Vec<PodContainer>, scaling: Scaling, labels: Scalars }
    struct PodContainer { name: String, image: PodImage }
    struct PodImage { id: String }
    struct Scaling { instances: Count }
}

/// Whether a definition is that of a pod. Apps have one `container`.
pub fn is_pod(definition: &Value) -> bool {
    definition.get("containers").is_some_and(Value::is_array)
}
