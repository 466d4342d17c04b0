//! Fields that the original Chronos lacks. It ignores them, so its clients may send empty values of any type there.

use serde_json::Value;

const JOB_FIELDS: [&str; 6] =
    ["group", "labels", "lostAfter", "maxCompletionTime", "resourceLimits", "secrets"];

/// Removes the empty values of these fields from a job.
pub(in crate::api) fn remove_empty(job: &mut Value) {
    for name in JOB_FIELDS {
        remove_if_empty(job, name);
    }
    if let Some(Value::Array(volumes)) = job.pointer_mut("/container/volumes") {
        for volume in volumes {
            remove_if_empty(volume, "image");
        }
    }
}

fn remove_if_empty(object: &mut Value, name: &str) {
    let Value::Object(fields) = object else { return };
    let is_empty = match fields.get(name) {
        None => false,
        Some(Value::Null) => true,
        Some(Value::Bool(is_set)) => !is_set,
        // Zero seconds are a duration, and the empty path is the root group.
        Some(Value::Number(number)) => name != "lostAfter" && number.as_f64() == Some(0.0),
        Some(Value::String(text)) => name != "group" && text.trim().is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(Value::Object(members)) => members.is_empty(),
    };
    if is_empty {
        fields.remove(name);
    }
}
