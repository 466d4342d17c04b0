//! The problems of stacks whose Compose networks don't separate their services.
//!
//! The definitions of an open stack don't show its networks, so the record says what `tepui apply` has found.

use model::problems::{Problem, ProblemKind, Subject};
use model::stacks::{Separation, StackRecord};

use super::state::State;

/// Most entries.
const MAX_PROBLEMS: usize = 100;

/// Advice for the stacks that are open, or may be.
pub(super) fn of_stacks(state: &State) -> Vec<Problem> {
    state
        .stacks
        .values()
        .filter_map(|record| advise(record, state.now.wall.as_secs_f64()))
        .take(MAX_PROBLEMS)
        .collect()
}

fn advise(record: &StackRecord, now: f64) -> Option<Problem> {
    let is_changing = record.lease.as_ref().is_some_and(|lease| lease.expires > now);
    if record.last_result.is_none() || is_changing {
        return None;
    }

    let name = &record.name;
    let up = format!("tepui compose -p {name} up -d");
    // Native apps are recorded by their paths.
    let services = &record.origin.services;
    let has_services = services.len() > 1 && services.iter().all(|service| !service.starts_with('/'));
    let (cause, remedy) = match record.settings.separation {
        Some(Separation::Open) => (
            "it was deployed before networks separated services, so its networks restrict nothing",
            format!("run `{up} --force_recreate` in its directory, which restarts all services"),
        ),
        Some(Separation::Partial) => (
            "the networks in its files don't yet apply to all services",
            format!("run `{up}` in its directory, for all profiles"),
        ),
        None if has_services => (
            "an earlier version has applied it, so if it has separate or internal networks, they may restrict nothing",
            format!(
                "run `{up}` in its directory, which checks its networks and restarts no unchanged service"
            ),
        ),
        _ => return None,
    };

    Some(
        Problem::advice(ProblemKind::StackNotSeparated, Subject::new("stack", name), cause, remedy)
            .owned_by(name),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_stacks_that_may_be_open_get_advice() {
        let is_advised = |separation: Value, services: [&str; 2], lease_end: u64| {
            let record = json!({
                "name": "shop", "origin": {"services": services}, "settings": {"separation": separation},
                "last_result": {}, "lease": {"expires": lease_end},
            });
            advise(&serde_json::from_value(record).unwrap(), 10.0).is_some()
        };
        let states = ["open", "partial", "complete", "unneeded", "from_the_future"];
        assert_eq!(
            states.map(|state| is_advised(json!(state), ["a", "b"], 0)),
            [true, true, false, false, false]
        );
        assert!(is_advised(Value::Null, ["a", "b"], 0));
        assert!(!is_advised(Value::Null, ["/shop/a", "/shop/b"], 0));
        assert!(!is_advised(json!("partial"), ["a", "b"], 20));
    }
}
