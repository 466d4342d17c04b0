//! The conditions for deleting a team: its tasks would lose their policy, and a namesake would get its data.

use std::collections::BTreeSet;

use security::access::Path;

use super::{named, tasks_at};
use crate::logic::call_error::CallError;
use crate::logic::state::State;

/// Requires that a team has no tasks, reservations or volumes, and unless `force` that all agents have confirmed it.
pub(super) fn require_idle(state: &State, name: &str, force: bool) -> Result<(), CallError> {
    require_nothing_left(state, name)?;
    require_no_backups(state, name, force)?;
    if !force {
        require_responding_agents(state, name)?;
    }
    Ok(())
}

fn require_nothing_left(state: &State, name: &str) -> Result<(), CallError> {
    let path = Path::of(name);
    let volumes = state
        .volumes
        .map
        .below(path.as_str())
        .map(|entry| format!("volume {} on {}", entry.path, entry.host));
    // Reversing the sorted descriptions puts "volume …" before "reservations …".
    let remaining: Vec<String> =
        tasks_at(state, &path).chain(volumes).chain(reserved(state, &path).into_iter().rev()).collect();
    if !remaining.is_empty() {
        let why = format!("the team {name} still has {}; remove them first", named(&remaining));
        return Err(CallError::Conflict(why));
    }
    Ok(())
}

/// `force` overrides this only if no backup target is set.
fn require_no_backups(state: &State, name: &str, force: bool) -> Result<(), CallError> {
    let path = Path::of(name);
    let statuses =
        state.volumes.statuses().filter(|entry| path.covers(&Path::of_role(&entry.volume.role, None)));
    let mut backed_up: Vec<String> = statuses.map(|entry| entry.volume.to_string()).collect();
    backed_up.dedup();
    let has_target = state.volumes.target().is_some();
    if !backed_up.is_empty() && (has_target || !force) {
        let remedy = if has_target {
            "delete them with `tepui volume purge VOLUME --backups`"
        } else {
            "set their target again and purge them, or give --force to leave them there"
        };
        return Err(CallError::Conflict(format!(
            "the team {name} still has backups of {}; {remedy}",
            named(&backed_up)
        )));
    }
    Ok(())
}

fn require_responding_agents(state: &State, name: &str) -> Result<(), CallError> {
    let agents = &state.agents;
    let silent = agents.values().filter(|agent| agent.link.is_none() || agent.silent_since.is_some());
    let absent = silent
        .map(|agent| &agent.facts.id)
        .chain(agents.recovered().keys())
        .chain(agents.unreachable().keys());
    let absent: Vec<String> = absent.map(|agent| agents.display_name(agent)).collect();
    if !absent.is_empty() {
        return Err(CallError::Conflict(format!(
            "the team {name} may have tasks or volumes on agents that don't respond: {}. Wait for them, remove them \
             with `tepui agents remove`, or give --force",
            named(&absent)
        )));
    }
    Ok(())
}

/// Describes the persistent volumes and dynamic reservations of a path's roles.
fn reserved(state: &State, path: &Path) -> BTreeSet<String> {
    let mut descriptions = BTreeSet::new();
    for agent in state.agents.values() {
        let host = &agent.facts.info.hostname;
        for resource in
            agent.total.iter().filter(|resource| path.covers(&Path::of(resource.reserved_for().as_str())))
        {
            if let Some(volume) = resource.volume_id() {
                descriptions.insert(format!("volume {} on {host}", volume.escape_debug()));
            } else if resource.is_dynamically_reserved() {
                descriptions.insert(format!("reservations on {host}"));
            }
        }
    }
    descriptions
}
