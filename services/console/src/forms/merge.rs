//! Three-way merge of a form's edits into a definition that somebody else may have changed since it was opened.

use serde_json::{Map, Value};

/// Fields that identify the items of a list, such as variables, containers, ports and volumes.
const ITEM_KEYS: [&str; 2] = ["name", "containerPath"];

/// Three versions of a definition, or of one of its fields. A missing field is null.
#[derive(Clone, Copy)]
pub struct Versions<'a> {
    /// When the form was opened.
    pub opened: &'a Value,
    pub edited: &'a Value,
    pub current: &'a Value,
}

/// A field that the user and somebody else have changed to different values.
#[derive(Debug)]
pub struct Conflict {
    pub field: String,
    pub current: Value,
    pub edited: Value,
}

impl<'a> Versions<'a> {
    /// The current definition with the user's edits. In a conflict it has the user's value.
    pub fn merge(self) -> (Value, Vec<Conflict>) {
        let mut conflicts = Vec::new();
        (self.merge_field("", &mut conflicts), conflicts)
    }

    fn map(self, select: impl Fn(&'a Value) -> &'a Value) -> Versions<'a> {
        Versions { opened: select(self.opened), edited: select(self.edited), current: select(self.current) }
    }

    /// Merges one value, recursing into objects and lists if both sides have changed it. `field` is its path, for conflicts.
    fn merge_field(self, field: &str, conflicts: &mut Vec<Conflict>) -> Value {
        let Versions { opened, edited, current } = self;
        if is_same(opened, edited) || is_same(edited, current) {
            return current.clone();
        }
        if is_same(opened, current) {
            return edited.clone();
        }

        let merged = match (edited, current) {
            (Value::Object(edited), Value::Object(current)) => {
                let added = edited.keys().filter(|key| !current.contains_key(*key));
                let fields = current.keys().chain(added).map(|key| {
                    let name = if field.is_empty() { key.clone() } else { format!("{field}.{key}") };
                    (key.clone(), self.map(|version| &version[key]).merge_field(&name, conflicts))
                });
                Some(Value::Object(fields.filter(|(_, value)| !value.is_null()).collect::<Map<_, _>>()))
            }
            (Value::Array(_), Value::Array(_)) => self.merge_list(field, conflicts),
            _ => None,
        };

        merged.unwrap_or_else(|| {
            conflicts.push(Conflict {
                field: field.to_owned(),
                current: current.clone(),
                edited: edited.clone(),
            });
            edited.clone()
        })
    }

    /// Merges lists item by item; none if their items can't be matched.
    fn merge_list(self, field: &str, conflicts: &mut Vec<Conflict>) -> Option<Value> {
        let lists = [self.opened, self.edited, self.current];
        let by_key = ITEM_KEYS.into_iter().find_map(|key| {
            let [opened, edited, current] = lists.map(|list| item_names(list, key));
            Some((key, merged_order(&opened?, &edited?, &current?)))
        });
        let Some((key, names)) = by_key else {
            // Without a key, items can be matched only if each list has a single object.
            let is_single = lists.iter().all(|list| matches!(items(list), [Value::Object(_)]));
            let first = self.map(|list| &list[0]);
            return is_single
                .then(|| Value::Array(vec![first.merge_field(&format!("{field}[0]"), conflicts)]));
        };
        let merged = names.into_iter().map(|name| {
            let item =
                self.map(|list| items(list).iter().find(|item| item[key] == name).unwrap_or(&Value::Null));
            item.merge_field(&format!("{field}[{name}]"), conflicts)
        });
        Some(merged.filter(|item| !item.is_null()).collect())
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The values of a field in all items; none unless each item has a different one.
fn item_names<'a>(list: &'a Value, key: &str) -> Option<Vec<&'a str>> {
    let names: Vec<&str> = items(list).iter().map(|item| item[key].as_str()).collect::<Option<_>>()?;
    let mut sorted = names.clone();
    sorted.sort_unstable();
    sorted.windows(2).all(|pair| pair[0] != pair[1]).then_some(names)
}

/// The names of both lists, in the current order unless the user has moved or inserted an item.
fn merged_order<'a>(opened: &[&'a str], edited: &[&'a str], current: &[&'a str]) -> Vec<&'a str> {
    let kept: Vec<&str> = opened.iter().copied().filter(|name| edited.contains(name)).collect();
    // If the kept items still come first and in their order, the user has only removed or appended items.
    let [first, second] = if edited.starts_with(&kept) { [current, edited] } else { [edited, current] };
    first.iter().chain(second.iter().filter(|name| !first.contains(name))).copied().collect()
}

/// Equality for which 2 is 2.0, and a missing field is null.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Value::Object(a_fields), Value::Object(b_fields)) => {
            let only_in_b = b_fields.keys().filter(|key| !a_fields.contains_key(*key));
            a_fields.keys().chain(only_in_b).all(|key| is_same(&a[key], &b[key]))
        }
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check([opened, edited, current, expected]: [Value; 4], fields: &[&str]) {
        let (merged, conflicts) = Versions { opened: &opened, edited: &edited, current: &current }.merge();
        assert_eq!(merged, expected);
        assert_eq!(conflicts.iter().map(|conflict| conflict.field.as_str()).collect::<Vec<_>>(), fields);
    }

    #[test]
    fn edits_of_different_fields_are_combined() {
        check(
            [
                json!({"mem": 32.0, "cpus": 1.0, "cmd": "a", "env": {"A": "1", "B": "1", "C": "1"}}),
                json!({"mem": 96, "cpus": 1, "env": {"A": "1", "B": "1", "D": "1"}, "labels": {"a": "1"}}),
                json!({"mem": 96.0, "cpus": 2.0, "cmd": "a", "env": {"A": "2", "C": "1"}, "labels": {"b": "1"}}),
                json!({"mem": 96.0, "cpus": 2.0, "env": {"A": "2", "D": "1"}, "labels": {"a": "1", "b": "1"}}),
            ],
            &[],
        );
    }

    #[test]
    fn different_changes_of_one_field_conflict() {
        let edited = json!({"args": ["b"], "env": {"B": "2"}, "mem": 96});
        let opened = json!({"args": ["a"], "env": {"A": "1", "B": "1"}, "mem": 32});
        let current = json!({"args": ["c"], "env": {"A": "2"}, "mem": 64});
        check([opened, edited.clone(), current, edited], &["args", "env.A", "env.B", "mem"]);
    }

    #[test]
    fn list_items_are_matched_by_name() {
        let list = |text: &str| -> Value {
            text.split(' ').map(|item| json!({"name": item[..1], "value": item[1..]})).collect()
        };
        check(["a1 b1 c1", "a2 b1 d1", "e1 b2 a1 c1", "e1 b2 a2 d1"].map(list), &[]);
        check(["a1 b1", "b1 a1", "a2 b1 c1", "b1 a2 c1"].map(list), &[]);
        check(["a1", "a2", "a3 b1", "a2 b1"].map(list), &["[a].value"]);
    }

    #[test]
    fn items_without_names_are_matched_only_if_there_is_one() {
        let checks = |(path, grace)| json!([{"path": path, "grace": grace}]);
        check([("/", 1), ("/up", 1), ("/", 2), ("/up", 2)].map(checks), &[]);
        let ports = |(first, second)| json!([{"port": first}, {"port": second}]);
        check([(1, 2), (3, 2), (2, 1), (3, 2)].map(ports), &[""]);
    }
}
