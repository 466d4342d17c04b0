//! Shows definitions, and the changes between them, field by field instead of as JSON.

use std::collections::{BTreeMap, BTreeSet};

use model::overview::FieldChange;
use model::secrets::copies::without_digest;
use model::text::shell_word;
use serde_json::Value;

use crate::amounts::number;
use crate::labels::is_internal;

/// The forms' words for fields, and for the beginnings of their paths. Other fields keep the API's names.
const NAMES: [(&str, &str); 16] = [
    ("cmd", "Command"),
    ("command", "Command"),
    ("args", "Arguments"),
    ("cpus", "CPUs"),
    ("mem", "Memory, MiB"),
    ("resourceLimits.cpus", "CPU limit"),
    ("resourceLimits.mem", "Memory limit, MiB"),
    ("disk", "Disk, MiB"),
    ("instances", "Instances"),
    ("container.docker.image", "Image"),
    ("container.portMappings", "Port"),
    ("container.volumes", "Volume"),
    ("healthChecks", "Health check"),
    ("env", "Variable"),
    ("labels", "Label"),
    ("secrets", "Secret"),
];

/// A single value that was added, changed or removed.
pub struct Change {
    pub name: String,
    pub old: Option<String>,
    pub new: Option<String>,
    /// Whether it is one of tepui's own labels.
    pub is_internal: bool,
}

/// A value on one line.
pub fn text(value: &Value) -> String {
    let parts: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Bool(is_set) => return if *is_set { "yes" } else { "no" }.to_owned(),
        Value::Number(amount) if amount.is_f64() => return number(amount.as_f64().unwrap_or_default()),
        Value::Number(amount) => return amount.to_string(),
        Value::Null => Vec::new(),
        Value::Array(items) if is_word_list(items) => {
            return Vec::from_iter(items.iter().map(|item| shell_word(&text(item)))).join(" ");
        }
        Value::Array(items) => items.iter().map(text).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, value)| format!("{key}: {}", text(value))).collect()
        }
    };
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

/// Rewrites the JSON in a line of settings, such as `add=["ben"]` in the audit log.
pub fn settings(line: &str) -> String {
    let words = line.split(' ').map(|word| {
        if let Some((name, json)) = word.split_once('=')
            && let Ok(value @ (Value::Array(_) | Value::Object(_))) = serde_json::from_str(json)
        {
            return format!("{name} ({})", text(&value).replace("cpus:", "CPUs:").replace("mem:", "memory:"));
        }
        word.to_owned()
    });
    Vec::from_iter(words).join(" ")
}

fn is_word_list(items: &[Value]) -> bool {
    !items.is_empty() && items.iter().all(|item| !item.is_object() && !item.is_array())
}

/// The single values within a value, by their paths. The items of a list count from 1.
fn leaves(path: &str, value: &Value) -> BTreeMap<String, String> {
    let below = |key: &str, value| leaves(format!("{path}.{key}").trim_start_matches('.'), value);
    match value {
        Value::Null => BTreeMap::new(),
        Value::Object(fields) => fields.iter().flat_map(|(key, value)| below(key, value)).collect(),
        Value::Array(items) if !is_word_list(items) => {
            items.iter().enumerate().flat_map(|(index, item)| below(&(index + 1).to_string(), item)).collect()
        }
        _ => [(path.to_owned(), text(value))].into(),
    }
}

/// Rewrites the API's `healthChecks[0].path` as a path of [`leaves`].
fn with_item_numbers(field: &str) -> String {
    if let Some((list, rest)) = field.split_once('[')
        && let Some((index, rest)) = rest.split_once(']')
        && let Ok(index) = index.parse::<u16>()
    {
        return format!("{list}.{}{rest}", u32::from(index) + 1);
    }
    field.to_owned()
}

fn name_of(path: &str) -> String {
    // Users choose the names of variables and labels.
    let is_chosen = path.starts_with("env.") || path.starts_with("labels.");
    let path = &if is_chosen { path.to_owned() } else { with_item_numbers(path) };
    let name = NAMES.iter().find_map(|(field, name)| match path.strip_prefix(field)? {
        "" => Some((*name).to_owned()),
        rest => {
            let rest = rest.strip_prefix('.')?;
            Some(match rest.split_once('.') {
                Some((index, key)) if index.parse::<usize>().is_ok() => format!("{name} {index}, {key}"),
                _ => format!("{name} {rest}"),
            })
        }
    });
    name.unwrap_or_else(|| path.to_owned())
}

/// The names and values of a definition's fields, without empty ones.
pub fn fields(definition: &Value) -> Vec<(String, String)> {
    let filled = leaves("", definition).into_iter().filter(|(_, value)| !value.is_empty());
    let mut fields: Vec<_> = filled.map(|(path, value)| (name_of(&path), value)).collect();
    fields.sort();
    fields
}

/// Breaks changes of whole lists and objects down to the values that differ.
pub fn changes(fields: &[FieldChange]) -> Vec<Change> {
    let mut changes = Vec::new();
    for field in fields {
        let old = leaves(&field.field, &field.old);
        let new = leaves(&field.field, &field.new);

        // The defaults of a first health check, for example, would crowd out the other changes.
        if old.is_empty() != new.is_empty() && (field.old.is_array() || field.new.is_array()) {
            let name = name_of(&field.field);
            let old = (!old.is_empty()).then(|| text(&field.old));
            let new = (!new.is_empty()).then(|| text(&field.new));
            changes.push(Change { name, old, new, is_internal: false });
            continue;
        }

        let mut paths: BTreeSet<&String> =
            old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect();
        // Masked values look alike, but have changed.
        if paths.is_empty() {
            paths.insert(&field.field);
        }
        changes.extend(paths.into_iter().map(|path| Change {
            name: name_of(path),
            old: old.get(path).cloned(),
            new: new.get(path).cloned(),
            is_internal: path.strip_prefix("labels.").is_some_and(is_internal),
        }));
    }

    changes.into_iter().map(|change| edited_file(&change).unwrap_or(change)).collect()
}

/// A stack's files are stored as secrets with a digest in their names, so an edit shows as another secret.
fn edited_file(change: &Change) -> Option<Change> {
    let secret = without_digest(change.old.as_ref()?)?;
    if without_digest(change.new.as_ref()?)? != secret {
        return None;
    }
    Some(Change {
        name: format!("Content of {}", secret.rsplit_once("/stack-")?.1),
        old: Some("earlier".to_owned()),
        new: Some("edited".to_owned()),
        is_internal: change.is_internal,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_lose_their_json() {
        assert_eq!(
            settings(r#"lab add=["ben"] quota={"cpus":2.0} a=[b"#),
            "lab add (ben) quota (CPUs: 2) a=[b"
        );
    }

    #[test]
    fn changes_name_only_the_values_that_differ() {
        let fields = json!([
            {"field": "healthChecks", "old": [{"path": "/", "port": 1}], "new": [{"path": "/up", "port": 1}]},
            {"field": "healthChecks[1].path", "old": "/", "new": "/up"},
            {"field": "args", "new": ["sh", "-c", "a b"]},
            {"field": "env.PW", "old": "(not shown)", "new": "(not shown)"},
            {"field": "healthChecks", "old": [], "new": [{"path": "/", "port": 1}]},
            {"field": "secrets.file0.source", "old": "/a/stack-b.conf-0123456789abcdef", "new": "/a/stack-b.conf-fedcba9876543210"},
        ]);
        let fields: Vec<FieldChange> = serde_json::from_value(fields).unwrap();
        let row =
            |change: Change| [change.name, change.old.unwrap_or_default(), change.new.unwrap_or_default()];
        assert_eq!(
            Vec::from_iter(changes(&fields).into_iter().map(row)),
            [
                ["Health check 1, path", "/", "/up"],
                ["Health check 2, path", "/", "/up"],
                ["Arguments", "", "sh -c 'a b'"],
                ["Variable PW", "(not shown)", "(not shown)"],
                ["Health check", "", "path: /, port: 1"],
                ["Content of b.conf", "earlier", "edited"],
            ]
        );
    }
}
