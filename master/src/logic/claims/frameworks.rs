//! The claims of frameworks themselves. A framework whose name is taken or reserved still subscribes, as in Mesos, but
//! neither it nor its tasks are published under that name.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::FrameworkId;
use routing::claims::{self, ClaimVerdict, Kind};
use security::access::{Action, Object, Path, Subject};

use super::table::{ClaimRow, ClaimTable, Holder, Source, Vips};
use crate::logic::state::State;
use crate::logic::tables::{Framework, Task};
use crate::logic::watch::OperatorEvent;

impl ClaimTable {
    /// Whether a framework has its DNS name on behalf of the whole cluster.
    pub(super) fn is_named_by_cluster(&self, framework: &FrameworkId) -> bool {
        let mut rows = self.rows_of(framework, Source::Framework);
        rows.any(|row| row.name.kind() == Kind::Framework && row.holder.path.is_root())
    }

    /// The names that a framework doesn't own, if there are any.
    pub fn standing_of_framework(&self, framework: &Framework) -> Option<ClaimVerdict> {
        if !self.has_teams() || framework.unregistered.is_some() {
            return None;
        }
        let mut missing_names = claims::of_framework(&framework.info);
        for row in self.rows_of(&framework.id, Source::Framework) {
            missing_names.remove(&row.name);
        }
        let unowned: BTreeSet<String> = missing_names.into_iter().map(String::from).collect();
        (!unowned.is_empty()).then_some(ClaimVerdict { unowned, ..ClaimVerdict::default() })
    }
}

/// The running and the unreachable tasks of a framework.
pub(super) fn tasks(state: &State, id: &FrameworkId) -> Vec<Arc<Task>> {
    state.tasks.all_of(id).cloned().collect()
}

/// The top-level path for which a framework claims its names; none if its client may edit none.
fn owner_of(state: &State, framework: &Framework) -> Option<Path> {
    let subject = match &framework.info.principal {
        Some(principal) if framework.recovered => Subject::named(principal),
        _ => state.subject_of(framework),
    };
    let mut paths = [Path::root()].into_iter().chain(framework.paths());
    let path = paths.find(|path| state.policy.may(&subject, Action::EditApp, &Object::at(path.clone())))?;
    Some(path.top_level())
}

/// Records the claims of a framework that is new or has changed.
pub(in crate::logic) fn on_framework(state: &mut State, id: &FrameworkId) {
    if !state.claims.table.has_teams() {
        return;
    }
    let Some(framework) = state.frameworks.get(id) else { return };

    let held_rows =
        |table: &ClaimTable| table.rows_of(id, Source::Framework).cloned().collect::<BTreeSet<_>>();
    let old_rows = held_rows(&state.claims.table);
    // A recovered framework keeps its claims: agents may report an outdated FrameworkInfo, and don't know its client.
    let mut new_rows = if framework.recovered { old_rows.clone() } else { BTreeSet::new() };
    // Rows that are kept also keep their path. Without any path the framework gets no claims.
    if let Some(path) =
        new_rows.first().map(|row| row.holder.path.clone()).or_else(|| owner_of(state, framework))
    {
        let holder = Holder { framework: id.clone(), source: Source::Framework, path };
        let names = claims::of_framework(&framework.info).into_iter();
        new_rows.extend(names.map(|name| ClaimRow { holder: holder.clone(), name }));
    }

    old_rows.difference(&new_rows).for_each(|row| state.claims.table.remove(row));
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    for row in new_rows {
        if let Err(refused) = state.claims.table.acquire(row, vips) {
            tracing::warn!(framework_id = %id, "framework is not published under its name: {refused}");
        }
    }
    if held_rows(&state.claims.table) == old_rows {
        return;
    }

    // The names of tasks and VIPs contain the framework's name, so their claims change too.
    for task in tasks(state, id) {
        super::record_task(state, &task, false);
        state.touch_endpoint(&task.key());
    }
}

/// Re-evaluates the claims of all frameworks, oldest first.
pub(super) fn reconsider_all(state: &mut State) {
    let mut frameworks: Vec<Arc<Framework>> = state.frameworks.values().cloned().collect();
    frameworks.sort_by_key(|framework| framework.registered);
    frameworks.iter().for_each(|framework| on_framework(state, &framework.id));
}

/// Tells subscribers about the frameworks that have gained or lost a name since an earlier state of the table.
pub(super) fn publish_changes(state: &mut State, old_table: &ClaimTable) {
    let has_changed = |row: &&Arc<Framework>| {
        old_table.standing_of_framework(row) != state.claims.table.standing_of_framework(row)
    };
    for id in state.frameworks.values().filter(has_changed).map(|row| row.id.clone()).collect::<Vec<_>>() {
        state.publish_framework(&id, OperatorEvent::FrameworkUpdated);
    }
}

/// Releases all claims of a removed framework. Others may be waiting for its name.
pub(in crate::logic) fn on_framework_removed(state: &mut State, id: &FrameworkId) {
    let sources = [Source::App, Source::Task, Source::Framework].into_iter();
    let rows: Vec<ClaimRow> =
        sources.flat_map(|source| state.claims.table.rows_of(id, source)).cloned().collect();
    rows.iter().for_each(|row| state.claims.table.remove(row));
    let is_waiting = |other: &&Arc<Framework>| {
        let mut unowned = state.claims.table.standing_of_framework(other).into_iter();
        unowned.any(|standing| rows.iter().any(|row| !standing.owns(&row.name)))
    };
    let waiting: Vec<FrameworkId> =
        state.frameworks.values().filter(is_waiting).map(|row| row.id.clone()).collect();
    for other in waiting {
        on_framework(state, &other);
        state.publish_framework(&other, OperatorEvent::FrameworkUpdated);
    }
}
