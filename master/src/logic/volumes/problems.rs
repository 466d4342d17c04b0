//! Lists missing and conflicting volumes, and the agents that keep new ones from being created.

use model::problems::{Problem, Subject};
use model::volumes::{Origin, Presence, VolumeRecord};

use crate::logic::state::State;

pub(in crate::logic) fn problems(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for copies in state.volumes.map.paths.values() {
        for copy in copies.iter() {
            let problem = if copy.is_lost() { Some(missing(copy)) } else { conflict(copy, copies) };
            let directory = copy.path.rsplit_once('/').unwrap_or_default().0;
            problems.extend(problem.map(|problem| problem.owned_by(directory).on_agent(&copy.agent_id)));
        }
    }
    let away = state.volumes.unlisted.iter().filter(|(agent, _)| !state.agents.is_connected(agent));
    problems.extend(away.map(|(agent, host)| {
        let cause = "its named volumes are unknown since an upgrade or a restore, so workloads that need new ones wait";
        let remedy = format!("start the agent, or run `tepui agents remove {agent} --force`");
        Problem::warning("volumes_unknown", Subject::new("agent", host), cause, remedy).on_agent(agent)
    }));
    problems
}

fn missing(copy: &VolumeRecord) -> Problem {
    let cause = match copy.state {
        Presence::Stranded => {
            format!("it is missing, because its agent on {} was removed or replaced", copy.host)
        }
        _ => format!("it is missing on {}", copy.host),
    };
    Problem::critical("volume_missing", Subject::new("volume", &copy.path), cause, copy.loss_remedy())
}

/// An unused copy that is a clone of another one, or beside which workloads use a newly created one.
fn conflict(copy: &VolumeRecord, copies: &[VolumeRecord]) -> Option<Problem> {
    if !copy.workloads.is_empty() {
        return None;
    }
    let is_rival = |other: &&VolumeRecord| {
        let is_successor = other.origin == Origin::Created && !other.workloads.is_empty();
        other.agent_id != copy.agent_id && (other.id == copy.id || is_successor)
    };
    let other = copies.iter().find(is_rival)?;
    let cause =
        format!("the copy on {} is not used, and may have other data than that on {}", copy.host, other.host);
    let remedy = format!(
        "remove one with `tepui volume delete {}@HOST`, or with `tepui volume forget` if its agent is gone",
        copy.path
    );
    Some(Problem::warning("volume_conflict", Subject::new("volume", &copy.path), cause, remedy))
}
