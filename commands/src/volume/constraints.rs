//! Decides whether a workload's constraints let it follow its volumes to an agent. No I/O.

use anyhow::ensure;
use client::Agent;
use command_line::print::{self, visible};
use model::volumes::operations::is_host_pin;
use regex::Regex;
use serde_json::Value;

/// The field, operator and value of a constraint of an app, a job or a pod.
fn parts(constraint: &Value) -> [&str; 3] {
    [(0, "fieldName"), (1, "operator"), (2, "value")].map(|(index, key): (usize, &str)| {
        constraint.get(index).or(constraint.get(key)).and_then(Value::as_str).unwrap_or_default()
    })
}

/// The only host that a constraint allows.
fn pin_of(constraint: &Value) -> Option<&str> {
    let [field, operator, value] = parts(constraint);
    is_host_pin(field, operator, value).then_some(value)
}

/// The host to which a list of constraints pins its workload.
pub(super) fn pinned(constraints: &Value) -> Option<&str> {
    constraints.as_array()?.iter().find_map(pin_of)
}

pub(super) fn note_pin(workload: &str, host: &str) {
    print::note(visible(&format!(
        "{workload}: now pinned to {host}; if its file names the old host, change that too"
    )));
}

/// What only a scheduler can decide counts as allowed.
fn allows(constraint: &Value, agent: &Agent) -> bool {
    let [field, operator, value] = parts(constraint);
    let actual = match (field, agent.attributes.get(field)) {
        ("hostname" | "@hostname", _) => Some(&agent.hostname),
        (_, Some(Value::String(text))) => Some(text),
        (_, None) if !field.starts_with('@') => None,
        _ => return true,
    };
    match operator {
        "IS" | "EQUALS" | "CLUSTER" => actual.is_some_and(|actual| value.is_empty() || actual == value),
        "LIKE" | "UNLIKE" => Regex::new(&format!("^(?:{value})$")).ok().is_none_or(|pattern| {
            actual.is_some_and(|actual| pattern.is_match(actual)) == (operator == "LIKE")
        }),
        _ => true,
    }
}

/// Requires that an app or a job can run on an agent once it is repinned.
pub(super) fn check(name: &str, definition: &Value, agent: &Agent) -> anyhow::Result<()> {
    let name = visible(name);
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let is_host_path = |path: &Value| path.as_str().is_some_and(|path| path.starts_with('/'));
    let writes = |mount: &Value| mount["mode"] != "RO" && is_host_path(&mount["hostPath"]);
    let has_host_data = list(&definition["container"]["volumes"]).iter().any(writes)
        || list(&definition["pod"]["volumes"]).iter().any(|volume| is_host_path(&volume["host"]));
    for one in &list(&definition["constraints"]) {
        match pin_of(one) {
            Some(host) => ensure!(
                host == agent.hostname || !has_host_data,
                "{name} is pinned to {host} and writes to a host path, which doesn't move; remove that mount or the \
                 constraint first"
            ),
            None => ensure!(
                allows(one, agent),
                "{name} has the constraint {}, which excludes {}; change it first, or choose another agent",
                visible(&parts(one).join(":")),
                visible(&agent.hostname)
            ),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn other_constraints_and_host_paths_keep_a_workload_in_place() {
        let agent: Agent = client::view(&json!({"hostname": "a2", "attributes": {"rack": "r2"}}));
        let follows = |constraint: &str, mode: &str| {
            let container = json!({"volumes": [{"hostPath": "/srv", "mode": mode}]});
            let app = json!({"constraints": [Vec::from_iter(constraint.split(' '))], "container": container});
            check("/db", &app, &agent).is_ok()
        };
        assert!(["hostname IS a1", "rack LIKE r[12]", "ssd UNLIKE no"].iter().all(|one| follows(one, "RO")));
        assert!(!["hostname IS a1", "rack IS r1", "hostname UNLIKE a."].iter().any(|one| follows(one, "RW")));
    }
}
