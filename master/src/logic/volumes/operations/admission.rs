//! Decides whether an operation may begin.

use std::collections::BTreeSet;

use model::AgentId;
use model::volumes::Presence;
use model::volumes::marks::Reverted;
use model::volumes::operations::{MAX_PARTS, Part, PartState, Plan, Source};

use crate::logic::state::State;
use crate::logic::volumes::is_up;

const MAX_ID: usize = 32;
/// Bounds the texts of a plan, which the registry stores.
const MAX_TEXT: usize = 300;
/// Maximum number of running operations of one top-level path.
const MAX_RUNNING: usize = 8;

/// Why nothing may replace a copy on an agent that doesn't respond.
pub(in crate::logic::volumes) fn silence(state: &State, agent: &str, volume: &str) -> String {
    format!(
        "{} doesn't respond, and may still write to {volume}; wait for it, or power it off and run `tepui agents \
         remove {agent} --force --powered_off`",
        state.agents.display_name(&AgentId::from(agent))
    )
}

/// Checks that a plan is valid, conflicts with no running operation, and can start now. Returns each part's first state.
pub(super) fn admit(state: &State, plan: &Plan) -> Result<Vec<PartState>, String> {
    if !is_well_formed(plan) {
        return Err(format!("the plan is invalid; an operation has 1 to {MAX_PARTS} volumes"));
    }

    let running = || state.volumes.operations().filter(|other| other.is_running());
    for part in &plan.parts {
        if let Some(other) = running().find(|other| other.concerns(&part.volume.name)) {
            return Err(format!("{} waits for {other}; try again when that has finished", part.volume));
        }
    }
    let repository = plan.parts[0].volume.repository();
    if running().filter(|other| other.plan.parts[0].volume.repository() == repository).count() >= MAX_RUNNING
    {
        return Err(format!("this path has {MAX_RUNNING} running moves and restores; try again later"));
    }
    if !is_up(state, &plan.agent_id) {
        return Err(format!(
            "{} doesn't respond",
            state.agents.display_name(&AgentId::from(plan.agent_id.as_str()))
        ));
    }
    check_sources(state, plan)?;

    let first_state = |part: &Part| {
        let needs_seal = match part.successor {
            Some(_) => check_persistent(state, plan, part)?,
            None => check_named(state, plan, part)?,
        };
        let staged = if let Source::Upload { run } = &part.source { run.clone() } else { String::new() };
        Ok(PartState { needs_seal, staged, ..PartState::default() })
    };
    plan.parts.iter().map(first_state).collect()
}

/// Refuses to move a reverted copy, whose successor would count as current.
pub(super) fn check_sources(state: &State, plan: &Plan) -> Result<(), String> {
    for Part { volume, old, .. } in plan.parts.iter().filter(|part| part.source == Source::OldCopy) {
        if old.as_ref().is_some_and(|old| state.volumes.is_reverted(&old.agent_id, volume)) {
            return Err(Reverted(volume.to_string()).to_string());
        }
    }
    Ok(())
}

/// Whether a plan has a valid id, distinct valid volumes, bounded texts, and a handover exactly if it has successors.
fn is_well_formed(plan: &Plan) -> bool {
    let is_valid = |part: &Part| {
        let is_source_valid = match &part.source {
            Source::OldCopy => part.old.is_some(),
            Source::Backup { from, id } => from.is_valid() && id.len() <= MAX_TEXT,
            Source::Upload { run } => run.len() <= MAX_TEXT,
            Source::Replaced { id, run } => id.len().max(run.len()) <= MAX_TEXT && part.old.is_some(),
        };
        let is_successor_valid = match &part.successor {
            Some(successor) => {
                successor.is_valid() && successor.instance().is_some() && plan.handover.is_some()
            }
            None => true,
        };

        // Persistent volumes have no path. They need a successor, and named volumes must have none.
        is_source_valid
            && is_successor_valid
            && part.volume.is_valid()
            && part.volume.path().is_none() == part.successor.is_some()
    };

    let names: BTreeSet<&String> = plan.parts.iter().map(|part| &part.volume.name).collect();
    (1..=MAX_ID).contains(&plan.id.len())
        && plan.id.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && (1..=MAX_PARTS).contains(&names.len())
        && names.len() == plan.parts.len()
        && plan.parts.iter().all(is_valid)
        && plan.handover.as_ref().is_none_or(|handover| {
            handover.app.len().max(handover.reservation.len()) <= MAX_TEXT
                && handover.replaces.len() <= MAX_PARTS
                && handover.replaces.iter().all(|old| old.is_valid() && old.path().is_none())
                && plan.parts.iter().any(|part| part.successor.is_some())
        })
}

/// Validates a part that concerns a named volume. Returns whether the old copy has to be sealed.
fn check_named(state: &State, plan: &Plan, part: &Part) -> Result<bool, String> {
    let Part { volume, source, old, .. } = part;
    let copies = state.volumes.map.copies(&volume.name);
    let is_old = |id: &str| old.as_ref().is_some_and(|old| old.id == id);
    if let Some(rival) = copies
        .iter()
        .find(|copy| copy.agent_id == plan.agent_id && !is_old(&copy.id) && !copy.workloads.is_empty())
    {
        return Err(format!("{} has its own copy of {volume} in use", rival.host));
    }
    let Some(old) = old else { return Ok(false) };
    let copy = copies.iter().find(|copy| copy.id == old.id && copy.agent_id == old.agent_id);
    let copy = copy.ok_or_else(|| format!("another command has replaced or deleted {volume}"))?;
    let needs_seal = !copy.is_lost() && copy.agent_id != plan.agent_id;
    if *source == Source::OldCopy && !(needs_seal && copy.state == Presence::Present) {
        return Err(format!("{volume} is not on another agent"));
    }
    if needs_seal && !is_up(state, &copy.agent_id) {
        return Err(silence(state, &copy.agent_id, &volume.name));
    }
    Ok(needs_seal)
}

/// Like [`check_named`], for a persistent volume.
fn check_persistent(state: &State, plan: &Plan, part: &Part) -> Result<bool, String> {
    let Part { volume, source, old, .. } = part;
    let Some(old) = old else { return Ok(false) };
    let row = match state.agents.get(old.agent_id.as_str()) {
        Some(row) if is_up(state, &old.agent_id) => row,
        _ => return Err(silence(state, &old.agent_id, &volume.name)),
    };
    let is_there = row.total.volumes().any(|resource| {
        resource.volume_id() == Some(volume.name.as_str()) && resource.reserved_for().as_str() == volume.role
    });
    if !is_there || old.id != volume.name || old.agent_id == plan.agent_id || *source != Source::OldCopy {
        return Err(format!("{volume} is not on another agent"));
    }
    Ok(true)
}
