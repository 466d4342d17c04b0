//! Sends the records to the frameworks that place tasks by them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use model::FrameworkId;
use model::volumes::transfers::VolumeRef;
use model::volumes::{MapContext, VolumeUpdate, WATCH_LABEL};
use security::access::{Action, Object, Path};

use super::{BackupEntry, VolumeTable, operations, reverts};
use crate::logic::effect::{Effect, SchedulerEvent};
use crate::logic::ids::StreamId;
use crate::logic::offers;
use crate::logic::state::State;
use crate::logic::tables::Framework;

/// Maximum number of volumes in one event.
const MAX_PATHS_PER_EVENT: usize = 1000;

/// The value of a framework's [`WATCH_LABEL`].
pub(in crate::logic) fn watched_paths(framework: &Framework) -> Option<&str> {
    let labels = &framework.info.labels.as_ref()?.labels;
    labels.iter().find(|label| label.key == WATCH_LABEL).map(|label| label.value())
}

/// Sends all records to a framework that asks for them.
pub(in crate::logic) fn on_subscribed(state: &mut State, framework: &FrameworkId, stream: StreamId) {
    let Some(watched) = state.frameworks.get(framework).and_then(|row| watched_paths(row)) else { return };
    // The label is `*` for all volumes, or has one path per line.
    let paths = (watched != "*").then(|| watched.lines().map(str::to_owned).collect());
    let watchers = &mut state.volume_work.watchers;
    watchers.retain(|stream, _| state.frameworks.by_stream().contains_key(stream));
    watchers.insert(stream, paths);
    let events = updates(state, stream, state.volumes.map.paths.keys(), true);
    state.effects.extend(events);
}

/// Updates the map's context, and sends what has changed in this step.
pub(super) fn publish(state: &mut State, has_new_entries: bool) {
    let has_new_grants = !Arc::ptr_eq(&state.volume_work.grants, &state.policy.grants);
    let unlisted = unlisted_host(state);
    let has_backups = unlisted.is_some() && state.volumes.target().is_some();
    // Only in clusters of `tepui server` do volumes wait for what a scan finds.
    let awaits_scan =
        state.volumes.needs_scan && state.volumes.target().is_some() && state.settings.server_ports.is_some();
    let has_new_orders = has_new_entries && update_orders(state);

    let published = &state.volumes.map.context;
    // The host's name is updated only when no reports are awaited: each of thousands of returning agents would change it.
    let has_unlisted_changed = unlisted.is_some() != published.unlisted.is_some()
        || (state.volumes.awaited.is_empty() && unlisted != published.unlisted);
    let has_new_context = has_new_grants
        || has_backups != published.has_backups
        || awaits_scan != published.awaits_scan
        || has_unlisted_changed;

    if has_new_context {
        state.volume_work.grants = state.policy.grants.clone();
        let restricted = state.policy.grants.policies.keys().filter(|path| path.top_level() == **path);
        let restricted = restricted.map(Path::to_string).collect();
        let context = Arc::make_mut(&mut state.volumes.map.context);
        context.unlisted = unlisted;
        context.has_backups = has_backups;
        context.awaits_scan = awaits_scan;
        context.restricted = restricted;
    }

    let has_new_disks = update_low_disks(state);
    let has_new_context = has_new_context || has_new_orders || has_new_disks;
    let changed = take(&mut state.volume_work.unpublished);
    if !has_new_context && changed.is_empty() {
        return;
    }

    let mut events = Vec::new();
    for stream in state.volume_work.watchers.keys() {
        // A framework may have got the right to see more.
        let all_paths = has_new_grants.then(|| state.volumes.map.paths.keys()).into_iter().flatten();
        events.extend(updates(state, *stream, changed.iter().chain(all_paths), has_new_context));
    }
    state.effects.extend(events);
}

/// Notes which agents have little or no disk space. Returns whether that has changed.
fn update_low_disks(state: &mut State) -> bool {
    let mut changed = Vec::new();
    for agent in &state.changed_agents {
        let is_full = state.has_full_disk(agent);
        let is_out = is_full && !state.is_low_on_disk(agent);
        let was_full = state.volumes.map.context.low_on_disk.contains(agent.as_str());
        let was_out = state.agents.get(agent).is_some_and(|row| row.is_out_of_disk);
        if is_full != was_full || is_out != was_out {
            changed.push((agent.clone(), is_full, is_out));
        }
    }

    for (agent, is_full, is_out) in &changed {
        let listed = &mut Arc::make_mut(&mut state.volumes.map.context).low_on_disk;
        if *is_full {
            listed.insert(agent.to_string());
        } else {
            listed.remove(agent.as_str());
        }
        state.agents.update(agent, |row| row.is_out_of_disk = *is_out);

        // Its offers were made for other tasks than those that it takes now.
        offers::rescind_of_agent(state, agent);
        state.allocator.request_round();
    }
    !changed.is_empty()
}

/// Updates the parts of the context that follow from operations and backups. Returns whether they have changed.
fn update_orders(state: &mut State) -> bool {
    let awaits_backups = state.settings.server_ports.is_some();
    let context = MapContext {
        held: reverts::holds(&state.volumes).into_iter().chain(operations::holds(state)).collect(),
        arrivals: operations::arrivals(state),
        backed_up: if awaits_backups { state.volumes.backed_up() } else { BTreeMap::new() },
        needs_backups: needs_backups(&state.volumes),
        ..MapContext::clone(&state.volumes.map.context)
    };
    let has_changed = context != *state.volumes.map.context;
    if has_changed {
        state.volumes.map.context = context.into();
    }
    has_changed
}

/// See [`MapContext::needs_backups`].
fn needs_backups(table: &VolumeTable) -> BTreeMap<String, bool> {
    let mut marks = BTreeMap::<String, bool>::new();
    // The entries are sorted by path, so each comes after those above it.
    for entry in table.entries_of("schedule") {
        match entry {
            BackupEntry::Unneeded { path } => _ = marks.insert(path.clone(), false),
            BackupEntry::Schedule { path, .. } => {
                let mut above = path.match_indices('/').map(|(end, _)| &path[..end.max(1)]);
                if above.any(|parent| marks.contains_key(parent)) {
                    marks.insert(path.clone(), true);
                }
            }
            _ => {}
        }
    }
    marks
}

/// A host that may have volumes without a record.
fn unlisted_host(state: &State) -> Option<String> {
    let table = &state.volumes;
    if let Some(host) = table.unlisted.values().next() {
        return Some(String::clone(host));
    }
    if state.volume_work.returning_until.is_some() {
        return Some("an agent that is still reconnecting".to_owned());
    }
    if !state.volume_work.is_adopting {
        return None;
    }
    // A stream of new agents must not keep volumes from being created, so only returning ones count.
    let (agent, _) = table.awaited.iter().next()?;
    let row = state.agents.get(agent).filter(|row| row.link.is_some() && row.reregistered.is_some())?;
    (!table.inventories.contains(agent)).then(|| row.facts.info.hostname.clone())
}

/// The events for one watcher about some volumes. With `has_new_context` there is at least one.
fn updates<'a>(
    state: &State,
    stream: StreamId,
    paths: impl Iterator<Item = &'a String>,
    has_new_context: bool,
) -> Vec<Effect> {
    let framework = state.frameworks.by_stream().get(&stream).and_then(|id| state.frameworks.get(id));
    let Some((framework, watched)) = framework.zip(state.volume_work.watchers.get(&stream)) else {
        return Vec::new();
    };

    let rights = state.policy.rights(state.subject_of(framework));
    let sees_all = rights.may(Action::ViewApp, &Object::cluster());
    // Tasks may also mount the volumes of the directories above their path.
    let framework_paths: BTreeSet<Path> = framework.paths().collect();
    let may_view = |directory: &str| {
        sees_all || {
            let directory = Path::of(directory);
            let is_above = framework_paths.iter().any(|path| directory.covers(path));
            (is_above && (watched.is_some() || !directory.is_root()))
                || rights.may(Action::ViewApp, &Object::at(directory))
        }
    };

    let paths = paths.filter(|path| watched.as_ref().is_none_or(|watched| watched.contains(*path)));
    let paths: Vec<&String> =
        paths.filter(|path| may_view(path.rsplit_once('/').unwrap_or_default().0)).collect();

    let map = &state.volumes.map;
    let mut context = MapContext::clone(&map.context);
    context.restricted.retain(|path| path == "/" || may_view(path));
    context.held.retain(|_, hold| may_view(hold.role.trim_start_matches('*')));
    if !sees_all {
        context.needs_backups.retain(|path, _| path == "/" || may_view(path));
        context.backed_up.retain(|name, _| may_view(&VolumeRef::app_of(name).unwrap_or_default()));
        context.arrivals.retain_mut(|arrival| {
            arrival.paths.retain(|path| may_view(path.rsplit_once('/').unwrap_or_default().0));
            arrival.handover.take_if(|handover| !may_view(&handover.app));
            arrival.handover.is_some() || !arrival.paths.is_empty()
        });
    }

    let event = |paths: &[&String]| {
        let paths = paths.iter().map(|path| ((*path).clone(), map.copies(path).to_vec())).collect();
        let update = VolumeUpdate { paths, context: context.clone() };
        Effect::ToFramework { stream, event: SchedulerEvent::Message(Box::new(update.to_message())) }
    };
    if paths.is_empty() && has_new_context {
        return vec![event(&[])];
    }
    paths.chunks(MAX_PATHS_PER_EVENT).map(event).collect()
}
