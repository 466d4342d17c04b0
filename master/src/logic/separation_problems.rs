//! The problems of stacks whose Compose networks don't separate their services.
//!
//! The definitions of an open stack don't show its networks, so the record says what `tepui apply` has found.

use std::collections::BTreeSet;

use model::problems::{Problem, ProblemKind, Subject};
use model::services::{STACK_LABEL, label};
use model::stack_networks::NETWORKS_LABEL;
use model::stacks::{Separation, StackRecord};

use super::state::State;

/// Most entries of each source.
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

/// The stacks that need separation, and have tasks on agents that are too old for it. Newer agents report their own failures.
pub(super) fn of_old_agents(state: &State) -> Vec<Problem> {
    let is_separated = |record: &StackRecord| {
        matches!(record.settings.separation, Some(Separation::Complete | Separation::Partial))
    };
    if !state.stacks.values().any(|record| is_separated(record)) {
        return Vec::new();
    }

    let mut found = BTreeSet::new();
    for agent in state.agents.values() {
        let id = &agent.facts.id;
        if state.networks.needs.get(id).is_none_or(|needs| needs.knows_stack_networks()) {
            continue;
        }
        for task in state.tasks.on(id).filter(|task| !task.latest_state.is_terminal()) {
            let labels = task.info.labels.as_ref();
            if label(labels, NETWORKS_LABEL).is_some()
                && let Some(stack) = label(labels, STACK_LABEL)
                && state.stacks.get(stack).is_some_and(|record| is_separated(record))
            {
                found.insert((stack, &agent.facts.info.hostname));
            }
        }
    }

    let problem = |(stack, host): (&str, &String)| {
        let cause = "its networks don't separate the containers on an agent of an earlier version";
        let remedy = format!("upgrade that agent, and then run `tepui compose -p {stack} restart`");
        Problem::warning(ProblemKind::SeparationMissing, Subject::new("stack", stack), cause, remedy)
            .owned_by(stack)
            .seen_on(host)
    };
    found.into_iter().take(MAX_PROBLEMS).map(problem).collect()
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
