//! Reconciles the records with an agent's list of its volumes.
//!
//! What the agent has is adopted. It takes over another agent's record only if it has that id, and the other agent has
//! left, has lost the volume, or is an earlier agent of the same host. Otherwise both copies are kept, and workloads
//! stay with the one that they had.
//!
//! A restore brings back workloads whose volumes were deleted since. Those records stay, so that nothing starts empty.

use std::collections::{BTreeMap, BTreeSet};

use model::AgentId;
use model::volumes::MAX_WORKLOADS;
use model::volumes::{Origin, Presence, VolumeRecord};
use wire::link::{HeldVolume, HeldVolumes};

use super::replacements::{adopt_claims, is_replaced, note_outdated};
use super::{Inventory, RETURN_TIME, demands_on, is_up, plan_review, reverts, takeovers, unmounted};
use crate::logic::ids::LinkId;
use crate::logic::state::State;

/// Maximum number of unlisted agents that the registry names. With more, a new leader waits for all agents again.
const MAX_STORED_UNLISTED: usize = 1000;

struct Reporter<'a> {
    agent: &'a AgentId,
    host: String,
    /// Whether this is the agent's first report since a restore.
    follows_restore: bool,
    /// The origin of volumes without a record.
    origin: Origin,
    /// The ids of deleted volumes, and the paths of those without one.
    deleted: BTreeSet<&'a String>,
}

/// Applies an agent's list of volumes to the records.
pub(in crate::logic) fn on_report(state: &mut State, link: LinkId, report: &HeldVolumes) {
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    let is_first = state.volumes.awaited.remove(&agent).is_some();
    let previous = state.volumes.inventories.get(&agent).map(|previous| **previous);

    let follows_restore = takeovers::is_returning(state, &agent);
    let inventory = Inventory { link, has_trash: report.has_trash };
    if previous != Some(inventory) {
        state.volumes.inventories.insert(agent.clone(), inventory);
    }
    let reporter = Reporter {
        agent: &agent,
        host: state.agents.display_name(&agent),
        follows_restore,
        origin: if is_first { Origin::Adopted } else { Origin::Created },
        deleted: report.deleted.iter().collect(),
    };

    let (outdated, current): (Vec<&HeldVolume>, Vec<&HeldVolume>) = report
        .volumes
        .iter()
        .partition(|volume| is_replaced(state.volumes.map.copies(&volume.path), &volume.id));
    note_outdated(state, &agent, &outdated);

    let held: BTreeMap<&String, &HeldVolume> =
        current.into_iter().map(|volume| (&volume.path, volume)).collect();
    let mut paths = state.volume_work.by_agent.get(agent.as_str()).cloned().unwrap_or_default();
    paths.extend(report.volumes.iter().map(|volume| volume.path.clone()));
    let last_restored = state.volume_work.last_restored;
    for path in &paths {
        let held = held.get(path).copied();
        let record_index = held.and_then(|held| reporter.find_record(state, held));
        state.change_volume(path, |copies| reporter.update(copies, held, record_index));
        if let Some(held) = held {
            adopt_claims(state, &agent, held);
        }

        let is_being_replaced =
            state.volumes.operations().any(|operation| operation.is_running() && operation.concerns(path));
        state.change_volume(path, |copies| drop_recreated(copies, last_restored, is_being_replaced));
    }

    reverts::on_report(state, &agent, report);
    if follows_restore {
        takeovers::mark(state, &agent);
    }
    if !report.volumes.is_empty() {
        adopt_workloads(state, &agent, is_first);
    }
    if is_first {
        mark_listed(state, &agent);
    }
}

impl Reporter<'_> {
    /// The index of the record that a reported volume has, if any.
    fn find_record(&self, state: &State, held: &HeldVolume) -> Option<usize> {
        let copies = state.volumes.map.copies(&held.path);
        let is_on_this_agent = |copy: &VolumeRecord| copy.agent_id == self.agent.as_str();
        let has_moved = |copy: &VolumeRecord| {
            let is_same_host = !is_up(state, &copy.agent_id) && self.is_on_host_of(state, copy);
            if copy.id == held.id {
                copy.is_lost() || is_same_host
            } else {
                copy.is_unmarked && copy.is_lost() && is_same_host
            }
        };
        let has_same_id = |copy: &VolumeRecord| is_on_this_agent(copy) && copy.id == held.id;
        let is_unconfirmed = |copy: &VolumeRecord| {
            is_on_this_agent(copy) && (copy.is_unmarked || copy.state == Presence::Creating)
        };
        // In this order: this agent's record with that id, its record that has no confirmed id yet, or another agent's.
        copies
            .iter()
            .position(has_same_id)
            .or_else(|| copies.iter().position(is_unconfirmed))
            .or_else(|| copies.iter().position(has_moved))
    }

    /// Whether a copy's agent was on the reporter's host: they have the same hostname, or a common certificate name.
    fn is_on_host_of(&self, state: &State, copy: &VolumeRecord) -> bool {
        let names =
            |agent: &str| state.agents.owners().get(agent).map_or(&[][..], |owner| owner.names.as_slice());
        copy.host == self.host
            || names(&copy.agent_id).iter().any(|name| names(self.agent.as_str()).contains(name))
    }

    /// Updates the copies of one path, of which the agent has at most one.
    fn update(&self, copies: &mut Vec<VolumeRecord>, held: Option<&HeldVolume>, record_index: Option<usize>) {
        let mut reported_number = None;
        if let Some(held) = held {
            let index = record_index.unwrap_or(copies.len());
            if record_index.is_none() {
                copies.push(VolumeRecord {
                    path: held.path.clone(),
                    origin: self.origin,
                    workloads: held.workloads.iter().take(MAX_WORKLOADS).cloned().collect(),
                    may_be_replaced: self.follows_restore,
                    ..Default::default()
                });
            }
            self.confirm(&mut copies[index], held);
            reported_number = Some(copies[index].number);
        }

        copies.retain_mut(|copy| {
            if copy.agent_id != self.agent.as_str() {
                return true;
            }
            copy.host.clone_from(&self.host);
            if reported_number == Some(copy.number) {
                return true;
            }

            // The agent did not report this copy, so it is deleted or missing.
            let is_deleted =
                self.deleted.contains(&copy.id) || (copy.is_unmarked && self.deleted.contains(&copy.path));
            if copy.state == Presence::Deleted || (is_deleted && self.follows_restore) {
                copy.state = Presence::Deleted;
                return held.is_none() && !copy.workloads.is_empty();
            }

            // An unused copy that only stood in for the reported one, such as the empty mount point of a detached disk.
            // A lost copy counts only if it is newer than the reported one: an older one may be the detached disk itself.
            let is_newer = reported_number.is_some_and(|number| copy.number > number);
            let was_stand_in =
                record_index.is_some() && copy.workloads.is_empty() && (is_newer || !copy.is_lost());
            if copy.state != Presence::Creating {
                copy.state = Presence::Missing;
                copy.containers = 0;
            }
            !is_deleted && !was_stand_in
        });
    }

    /// Updates a record from what the agent reports, and makes it this agent's if it was another's.
    fn confirm(&self, copy: &mut VolumeRecord, held: &HeldVolume) {
        if copy.agent_id != self.agent.as_str() {
            copy.agent_id = self.agent.to_string();
            copy.generation += 1;
        }
        copy.is_unmarked = held.id.is_empty();
        if !copy.is_unmarked {
            copy.id.clone_from(&held.id);
        }
        copy.state = Presence::Present;
        copy.bytes = held.bytes.or(copy.bytes);
        copy.containers = held.containers;
        copy.is_sealed = held.is_sealed;
        copy.may_be_replaced &= held.containers == 0;
    }
}

/// Drops the deleted copies of a volume that was created again on another agent, or moved there.
fn drop_recreated(copies: &mut Vec<VolumeRecord>, last_restored: u64, is_being_replaced: bool) {
    let present =
        copies.iter().filter(|copy| copy.state == Presence::Present && copy.origin != Origin::PerHost);
    let newest = present.map(|copy| copy.number).max().unwrap_or(0);
    // `newest` is 0 if no copy is present. Once one is, a record that stands only for a backup is dropped, unless an
    // operation is about to replace it.
    copies.retain(|copy| !copy.is_only_backed_up() || newest == 0 || is_being_replaced);
    // A deleted record goes once a present copy is newer than both it and the restored backup.
    copies.retain(|copy| copy.state != Presence::Deleted || newest <= copy.number.max(last_restored));
}

/// Binds workloads to the copies that their running tasks mount. A task that returns from a partition doesn't take its
/// workload away from the copy on which it has started over.
fn adopt_workloads(state: &mut State, agent: &AgentId, is_first: bool) {
    for demand in demands_on(state, agent) {
        for path in demand.mounts.keys() {
            unmounted::on_mounted(state, agent, &demand.workload, path);
            let copies = state.volumes.map.copies(path);
            let is_mounted = |copy: &VolumeRecord| copy.agent_id == agent.as_str() && copy.containers > 0;
            let Some(index) = copies.iter().position(|copy| is_mounted(copy) && !demand.has_used(copy))
            else {
                continue;
            };
            // A restored record may be older than the task.
            let is_outdated = |copy: &VolumeRecord| {
                is_first && copy.containers == 0 && copy.number <= state.volume_work.last_restored
            };
            let used_copies = || copies.iter().filter(|copy| demand.has_used(copy) && !is_outdated(copy));
            // Containers are counted by path, so they may still mount a copy whose disk was detached.
            let is_stand_in = used_copies().any(|copy| copy.agent_id == agent.as_str());
            let successors = used_copies().filter(|copy| copy.origin == Origin::Created).count();
            if !is_stand_in && successors < demand.terms.copies.unwrap_or(1) {
                state.change_volume(path, |copies| demand.bind(copies, index));
            }
        }
    }
}

/// Records that an agent has reported its volumes. After a restore or a registry loss, a returning agent also starts a
/// short wait for others that the registry may not know.
fn mark_listed(state: &mut State, agent: &AgentId) {
    let has_changed = state.volumes.unlisted.remove(agent).is_some() || !state.volume_work.has_census;
    if has_changed && state.volumes.unlisted.len() <= MAX_STORED_UNLISTED {
        state.volume_work.has_census = true;
        state.volume_work.unwritten.unlisted =
            Some(state.volumes.unlisted.keys().map(AgentId::to_string).collect());
    }
    let until = state.elected + RETURN_TIME;
    let is_returning = state.agents.get(agent).is_some_and(|row| row.reregistered.is_some());
    // After an upgrade the registry knows all agents.
    let may_lack_agents = state.volume_work.was_empty || state.restored_at() > 0;
    if state.volume_work.is_adopting && may_lack_agents && is_returning && state.now < until {
        state.volume_work.returning_until = Some(until);
        plan_review(state);
    }
}
