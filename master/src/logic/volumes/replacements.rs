//! Hands the workloads of a copy over to the one that a restore or a move has made.
//!
//! The old record goes, and the new one remembers its id. So the old copy is never adopted again, and schedulers of
//! any version follow. Its agent is told to keep it in the trash. The new copy has those ids on its disk as well.

use model::AgentId;
use model::named_volumes::is_volume_id;
use model::volumes::transfers::Replacement;
use model::volumes::{Origin, Presence, VolumeRecord};
use wire::link::HeldVolume;

use super::is_up;
use crate::logic::state::State;

/// Maximum number of replaced copies that a record remembers.
const MAX_REPLACED: usize = 64;

/// Whether one of the copies has replaced the copy with this id.
pub(super) fn is_replaced(copies: &[VolumeRecord], id: &str) -> bool {
    copies.iter().any(|copy| copy.replaces.iter().any(|old| old == id))
}

/// Notes the replaced copies in an agent's report.
pub(super) fn note_outdated(state: &mut State, agent: &AgentId, held: &[&HeldVolume]) {
    if !held.is_empty() {
        state.volumes.outdated.insert(
            agent.clone(),
            held.iter().map(|volume| (volume.path.clone(), volume.id.clone())).collect(),
        );
    } else if state.volumes.outdated.contains(agent) {
        state.volumes.outdated.remove(agent);
    }
}

/// Makes a replacement: the new copy takes over the old one's workloads and backups, and the old one is listed as outdated.
pub(super) fn apply(state: &mut State, replacement: &Replacement) {
    tracing::info!(
        volume = replacement.path,
        old = replacement.old,
        new = replacement.new,
        "replacing a copy of a named volume"
    );
    let mut holder = None;
    state.change_volume(&replacement.path, |copies| holder = hand_over(copies, replacement));
    super::backups::on_replaced(state, replacement);
    // Any other agent reports the copy when it returns.
    if let Some(agent) = holder.filter(|agent| is_up(state, agent.as_str())) {
        let mut outdated = state.volumes.outdated.get(&agent).map(|known| known.to_vec()).unwrap_or_default();
        outdated.push((replacement.path.clone(), replacement.old.clone()));
        state.volumes.outdated.insert(agent, outdated);
    }
}

/// Repeats the replacements that a copy's disk records, and that a restored registry has forgotten. A copy that was
/// used since keeps its workloads, and the conflict becomes a problem.
pub(super) fn adopt_claims(state: &mut State, agent: &AgentId, held: &HeldVolume) {
    let claimed = held.replaces.iter().take(MAX_REPLACED).filter(|id| is_volume_id(id) && **id != held.id);
    for old in claimed {
        let copies = state.volumes.map.copies(&held.path);
        let index = copies.iter().position(|copy| copy.id == held.id && copy.agent_id == agent.as_str());
        let is_unrecorded =
            |index: &usize| !copies[*index].replaces.contains(old) && !copies[*index].contests.contains(old);
        let Some(index) = index.filter(is_unrecorded) else { continue };
        // None if the old copy has no record, and false if any record of it was used since the restore.
        let is_unused = copies.iter().filter(|copy| copy.id == *old).map(|copy| copy.may_be_replaced).min();
        match is_unused {
            Some(true) => {
                apply(
                    state,
                    &Replacement { path: held.path.clone(), old: old.clone(), new: held.id.clone() },
                );
            }
            Some(false) => {
                state.change_volume(&held.path, |copies| remember(&mut copies[index].contests, old));
            }
            None => state.change_volume(&held.path, |copies| remember(&mut copies[index].replaces, old)),
        }
    }
}

/// Appends an id, or moves it to the end. Only the last [`MAX_REPLACED`] are kept.
fn remember(ids: &mut Vec<String>, id: &str) {
    ids.retain(|known| known != id);
    ids.push(id.to_owned());
    ids.drain(..ids.len().saturating_sub(MAX_REPLACED));
}

/// Requires that the new copy is present, and the old one is lost, already replaced, or safe to replace.
pub(super) fn check(state: &State, Replacement { path, old, new }: &Replacement) -> Result<(), String> {
    let copies = state.volumes.map.copies(path);
    if old == new || !copies.iter().any(|copy| copy.id == *new && copy.state == Presence::Present) {
        return Err(format!("no agent has reported the new copy of {path}"));
    }

    let old_copies: Vec<&VolumeRecord> = copies.iter().filter(|copy| copy.id == *old).collect();
    match old_copies[..] {
        [] if copies.iter().any(|copy| copy.id == *new && copy.replaces.contains(old)) => Ok(()),
        [] => Err(format!("another command has replaced or deleted {path}")),
        [copy] if copy.is_lost() => Ok(()),
        [copy] if !is_up(state, &copy.agent_id) => {
            Err(super::operations::silence(state, &copy.agent_id, path))
        }
        [copy] if copy.containers > 0 => Err(format!("{path} is in use on {}", copy.host)),
        // An unsealed old copy may have changed since its data was copied to another agent.
        [copy]
            if !copy.is_sealed
                && copies.iter().any(|other| other.id == *new && other.agent_id != copy.agent_id) =>
        {
            Err(format!("another command has cancelled the move of {path}"))
        }
        [_] => Ok(()),
        _ => Err(format!(
            "{path} was cloned with its id; compare the clones, and remove one with `tepui volume delete`"
        )),
    }
}

/// Moves the old copy's workloads and history to the new one, and drops its record. Returns the agent that still has it.
fn hand_over(copies: &mut Vec<VolumeRecord>, replacement: &Replacement) -> Option<AgentId> {
    let old = copies.iter().find(|copy| copy.id == replacement.old)?.clone();
    let holder = (!old.is_lost()).then(|| AgentId::from(old.agent_id.as_str()));
    let new = copies.iter_mut().find(|copy| copy.id == replacement.new)?;
    new.generation = new.generation.max(old.generation + 1);
    new.origin = Origin::Created;
    new.is_restored |= old.is_restored;
    new.workloads.extend(old.workloads);
    new.former_workloads.extend(old.former_workloads);
    for id in old.replaces.iter().chain([&old.id]) {
        remember(&mut new.replaces, id);
    }
    for id in &old.replaces_sealed {
        remember(&mut new.replaces_sealed, id);
    }
    // A lost copy may still have the seal of a failed move, which has carried nothing over.
    if old.is_sealed && holder.is_some() {
        remember(&mut new.replaces_sealed, &old.id);
    }
    copies.retain(|copy| copy.id != replacement.old);
    holder
}

#[cfg(test)]
mod tests {
    use model::volumes::{MapContext, VolumeMap};

    use super::*;

    #[test]
    fn only_copies_that_were_sealed_and_in_reach_have_not_diverged() {
        let mut copies = Vec::new();
        for (id, state, is_sealed) in [
            ("moved", Presence::Present, true),
            ("lost", Presence::Stranded, false),
            ("lost in a move", Presence::Stranded, true),
            ("open", Presence::Present, false),
            ("current", Presence::Present, false),
        ] {
            let old = copies.first().map(|copy: &VolumeRecord| copy.id.clone());
            copies.push(VolumeRecord { id: id.to_owned(), state, is_sealed, ..VolumeRecord::default() });
            if let Some(old) = old {
                hand_over(&mut copies, &Replacement { path: String::new(), old, new: id.to_owned() });
            }
        }
        let map = VolumeMap::of(copies, MapContext::default());
        let diverged = ["moved", "lost", "lost in a move", "open"].map(|id| map.is_diverged("", id));
        assert_eq!(diverged, [false, true, true, true]);
    }

    #[test]
    fn a_successor_inherits_workloads_and_all_replaced_ids() {
        let copy =
            |id: &str| VolumeRecord { id: id.to_owned(), agent_id: id.to_owned(), ..VolumeRecord::default() };
        let mut copies = ["a", "b", "c"].map(copy).to_vec();
        copies[0].workloads.insert("/db".to_owned());
        for (old, new) in [("a", "b"), ("a", "b"), ("b", "c"), ("c", "a")] {
            hand_over(
                &mut copies,
                &Replacement { path: String::new(), old: old.to_owned(), new: new.to_owned() },
            );
        }
        assert_eq!((copies.len(), copies[0].generation, copies[0].workloads.len()), (1, 2, 1));
        assert_eq!(["a", "b", "c"].map(|id| is_replaced(&copies, id)), [true, true, false]);
    }
}
