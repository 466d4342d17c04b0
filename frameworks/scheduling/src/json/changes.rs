//! Compares two definitions field by field.

use model::overview::FieldChange;
use serde_json::{Map, Value};

/// Each field that differs, with its old and new value.
pub fn field_changes(old: &Value, new: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    compare("", old, new, &mut changes);
    changes
}

/// Adds the differences below the path `field`. Objects are compared by key, lists of objects of equal length by item, and
/// everything else as a whole.
fn compare(field: &str, old: &Value, new: &Value, changes: &mut Vec<FieldChange>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(a), Value::Object(b)) => {
            let get = |object: &Map<String, Value>, key: &str| object.get(key).cloned().unwrap_or_default();
            let added = b.keys().filter(|key| !a.contains_key(*key));
            for key in a.keys().chain(added) {
                let name = if field.is_empty() { key.clone() } else { format!("{field}.{key}") };
                compare(&name, &get(a, key), &get(b, key), changes);
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() && b.iter().all(Value::is_object) => {
            for (i, (a, b)) in a.iter().zip(b).enumerate() {
                compare(&format!("{field}[{i}]"), a, b, changes);
            }
        }
        _ => changes.push(FieldChange { field: field.to_owned(), old: old.clone(), new: new.clone() }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_changed_field_has_its_old_and_new_value() {
        let check =
            |old: Value, new: Value, expect: Value| assert_eq!(json!(field_changes(&old, &new)), expect);
        check(json!({"mem": 32}), json!({"mem": 32}), json!([]));
        check(
            json!({"mem": 32, "env": {"A": "1", "B": "2"}}),
            json!({"mem": 64, "env": {"B": "3", "C": "4"}}),
            json!([
                {"field": "env.A", "old": "1", "new": null},
                {"field": "env.B", "old": "2", "new": "3"},
                {"field": "env.C", "old": null, "new": "4"},
                {"field": "mem", "old": 32, "new": 64},
            ]),
        );
        check(
            json!({"healthChecks": [{"path": "/", "port": 1}]}),
            json!({"healthChecks": [{"path": "/up", "port": 1}]}),
            json!([{"field": "healthChecks[0].path", "old": "/", "new": "/up"}]),
        );
        check(
            json!({"args": ["a"]}),
            json!({"args": ["b"]}),
            json!([{"field": "args", "old": ["a"], "new": ["b"]}]),
        );
    }
}
