//! Claims: host names, ports, VIPs, service and DNS names belong to the top-level path that asked for them first.
//!
//! Nothing is recorded or enforced in a cluster without teams. A claim counts at once, and is written at the end of the
//! step; only calls wait for the registry. If a leader fails in between, the next one records the claim again when the
//! task is reported.
//!
//! A framework's name covers the DNS names of its tasks. Only schedulers of the whole cluster, such as Marathon, run
//! tasks of several teams under one name, so only their tasks claim DNS names one by one.

mod calls;
mod frameworks;
mod stacks;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use model::Instant;
use routing::claims::{self, Claim, ClaimVerdict, TaskClaims};
use routing::dns_labels::ALIASES_LABEL;
use security::access::{AccessRecord, Action, Object, PATH_LABEL, Path};
use wire::v1;

use super::effect::Effect;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::tables::{Framework, Task};
use super::validate::LaunchContext;

pub use calls::ClaimAction;
pub(super) use calls::on_call;
pub(super) use frameworks::{on_framework, on_framework_removed};
pub(super) use stacks::shared_names;
pub use table::{ClaimChanges, ClaimRecords, ClaimRow, ClaimTable};

use table::{Holder, Source, Vips};

/// The table of claims, with the state needed to maintain it.
#[derive(Debug, Default)]
pub struct ClaimState {
    pub table: ClaimTable,
    /// The grants from which the table has its teams.
    grants: Arc<AccessRecord>,
    /// Until then reported tasks keep their names despite conflicts, since they may be older than the table.
    adopts_until: Option<Instant>,
    /// Rows that nothing has used since the last pruning.
    idle: BTreeSet<ClaimRow>,
}

impl ClaimTable {
    /// All claims of a task.
    fn wanted_by(&self, framework: &Framework, task: &v1::Task) -> BTreeSet<Claim> {
        let name = &framework.info.name;
        let discovery = task.discovery.as_deref();
        let mut names = TaskClaims::of(name, task.labels.as_ref(), discovery).into_all();
        let labels = || task.labels.iter().flat_map(|list| &list.labels);
        if let Some(path) = labels().find(|label| label.key == PATH_LABEL)
            && self.is_named_by_cluster(&framework.id)
        {
            // As for the DNS server, the last label with this key counts.
            if let Some(aliases) = labels().rfind(|label| label.key == ALIASES_LABEL) {
                names.extend(claims::of_aliases(name, path.value(), aliases.value()));
            }
            names.extend(claims::of_dns_names(
                name,
                &task.name,
                discovery.and_then(|info| info.name.as_deref()),
            ));
        }
        names
    }

    /// The decision about a task's claims; none in a cluster without teams.
    pub fn standing_of(&self, framework: &Framework, task: &Task) -> Option<ClaimVerdict> {
        if !self.has_teams() {
            return None;
        }
        let owner = task.object(&framework.info).path.top_level();
        let names = self.wanted_by(framework, &task.info);
        let unowned = names.iter().filter(|name| !self.owns(&owner, name)).map(Claim::to_string).collect();
        let team = self.teams.get(&owner).map(Path::to_string);
        let catch_all = Claim::catch_all();
        let has_catch_all = team.is_some() && names.contains(&catch_all) && self.owns(&owner, &catch_all);
        Some(ClaimVerdict { team, unowned, has_catch_all })
    }

    /// Whether a task may use a name.
    pub(super) fn admits(&self, framework: &Framework, task: &Task, name: &Claim) -> bool {
        !self.has_teams() || self.owns(&task.object(&framework.info).path.top_level(), name)
    }

    /// Whether the app's declaration already holds the name that a task's row claims.
    fn is_declared(&self, row: &ClaimRow) -> bool {
        self.contains(&ClaimRow {
            holder: Holder { source: Source::App, ..row.holder.clone() },
            ..row.clone()
        })
    }

    /// The rows that a task needs besides those of its app.
    fn rows_for(&self, framework: &Framework, task: &Task) -> Vec<ClaimRow> {
        let path = task.object(&framework.info).path;
        let holder = Holder { framework: framework.id.clone(), source: Source::Task, path };
        let rows = self.wanted_by(framework, &task.info).into_iter();
        rows.map(|name| ClaimRow { holder: holder.clone(), name })
            .filter(|row| !self.is_declared(row))
            .collect()
    }
}

/// Checks the names that a task asks for. The error is the message of its status.
pub(super) fn check_launch(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let state = context.state;
    let table = &state.claims.table;
    if !table.has_teams() {
        return Ok(());
    }

    let task_claims =
        TaskClaims::of(&context.framework.info.name, task.labels.as_ref(), task.discovery.as_ref());
    if let Some(excess) = task_claims.excess {
        return Err(excess);
    }

    let owner = context.path_of(task).top_level();
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    let new_names: Vec<&Claim> =
        task_claims.explicit.iter().filter(|name| !table.owns(&owner, name)).collect();
    let room_check = table.check_room(&owner, new_names.len());
    room_check
        .and_then(|()| new_names.iter().try_for_each(|name| table.check(&owner, name, vips)))
        .map_err(|refused| refused.to_string())?;

    if !task_claims.explicit.iter().any(Claim::is_ownable) {
        return Ok(());
    }
    // A client that may not edit the whole top-level path is also checked against the holders within that path.
    let subject = state.subject_of(context.framework);
    let may_edit = |path: &str| state.policy.may(&subject, Action::EditApp, &Object::at(Path::of(path)));
    if may_edit(owner.as_str()) {
        return Ok(());
    }

    let holders = table.holders(&state.stacks, &|path| owner.covers(path)).remove(&owner).unwrap_or_default();
    holders.check(&task_claims.explicit, &may_edit).map_err(|owned| owned.to_string())
}

impl State {
    /// Records the claims of a task that is added to the table.
    pub(super) fn claim_names(&mut self, task: &Task) {
        let predates_table = task.is_reported && self.claims.adopts_until.is_some_and(|end| self.now < end);
        record_task(self, task, predates_table);
    }
}

/// Records the claims of a task: those that it can have or, if it `predates_table`, all of them.
fn record_task(state: &mut State, task: &Task, predates_table: bool) {
    if !state.claims.table.has_teams() || task.latest_state.is_terminal() {
        return;
    }
    let Some(framework) = state.frameworks.get(&task.framework) else { return };
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    for row in state.claims.table.rows_for(framework, task) {
        state.claims.idle.remove(&row);
        if predates_table {
            state.claims.table.insert(row);
        } else if let Err(refused) = state.claims.table.acquire(row, vips) {
            let task = task.id.as_str().escape_default();
            tracing::info!(framework_id = %framework.id, %task, "task runs without one of its names: {refused}");
        }
    }
}

/// Re-evaluates the endpoints of the tasks at some paths.
fn touch_tasks(state: &mut State, is_concerned: impl Fn(&Path) -> bool) {
    let tasks = state.tasks.all().filter(|task| {
        let framework = state.frameworks.get(&task.framework);
        framework.is_some_and(|framework| is_concerned(&task.object(&framework.info).path))
    });
    for key in tasks.map(|task| task.key()).collect::<Vec<_>>() {
        state.touch_endpoint(&key);
    }
}

/// Loads the claims of the registry, after its grants and stacks.
pub(super) fn on_elected(state: &mut State, records: ClaimRecords) {
    // After an upgrade there are teams, but no claims yet.
    let end = state.now + state.settings.agent_reregister_timeout;
    state.claims.adopts_until = records.is_empty().then_some(end);
    state.claims.grants = state.policy.grants.clone();
    state.claims.table = ClaimTable::load(records);
    for stack in state.stacks.values() {
        state.claims.table.follow_stack(None, Some(stack));
    }
    state.claims.table.teams = state.policy.grants.team_paths().into();
}

/// Follows a change of the grants, and writes the changes of this step.
pub(super) fn finish_step(state: &mut State) {
    if !Arc::ptr_eq(&state.claims.grants, &state.policy.grants) {
        state.claims.grants = state.policy.grants.clone();
        follow_teams(state);
    }
    write(state, None);
}

/// Copies the teams from the grants into the table, and re-evaluates the claims and endpoints that depend on them.
fn follow_teams(state: &mut State) {
    let teams = Arc::new(state.policy.grants.team_paths());
    let old_table = state.claims.table.clone();
    let old_teams = std::mem::replace(&mut state.claims.table.teams, teams.clone());
    let is_enforcement_toggled = old_teams.is_empty() != teams.is_empty();
    frameworks::reconsider_all(state);
    frameworks::publish_changes(state, &old_table);
    // When the first team is created, existing tasks keep their names despite conflicts.
    if is_enforcement_toggled && old_teams.is_empty() {
        state.claims.adopts_until = Some(state.now + state.settings.agent_reregister_timeout);
        let tasks: Vec<Arc<Task>> = state.tasks.all().cloned().collect();
        tasks.iter().for_each(|task| record_task(state, task, true));
    }
    if old_teams != teams {
        let has_changed = |owner: Path| old_teams.contains(&owner) != teams.contains(&owner);
        touch_tasks(state, |path| is_enforcement_toggled || has_changed(path.top_level()));
    }
}

/// Releases the claims of a team that is deleted, so that a later team with its name has none of them.
pub(super) fn release_all(state: &mut State, team: &Path) {
    let old_table = state.claims.table.clone();
    old_table
        .rows()
        .filter(|row| team.covers(&row.holder.path))
        .for_each(|row| state.claims.table.remove(row));
    frameworks::publish_changes(state, &old_table);
    write(state, None);
}

/// Writes the changes of the table. An answer is sent when they are stored.
fn write(state: &mut State, answer: Option<Effect>) {
    if state.claims.table.unwritten.is_empty() || state.has_stepped_down() {
        return state.effects.extend(answer);
    }
    persist(state, answer);
}

/// Like [`write()`], but starts a registry write even if the table has no changes.
fn persist(state: &mut State, answer: Option<Effect>) {
    let change = RegistryOperation::ChangeClaims(take(&mut state.claims.table.unwritten));
    state.persist(change, PendingWrite::Claims(answer));
}

/// Releases the claims of tasks and frameworks that have been gone for a whole interval between two prunings.
pub(super) fn prune(state: &mut State) {
    // Tasks on agents that have not re-registered yet may still use the claims.
    if !state.agents.recovered().is_empty() {
        return;
    }

    let is_candidate = |row: &&ClaimRow| match row.holder.source {
        Source::Task => true,
        Source::Framework => !state.frameworks.contains(&row.holder.framework),
        Source::App | Source::Shared => false,
    };
    let mut unused: BTreeSet<ClaimRow> = state.claims.table.rows().filter(is_candidate).cloned().collect();
    let holders: BTreeSet<_> = unused.iter().map(|row| row.holder.framework.clone()).collect();
    for framework in holders.iter().filter_map(|id| state.frameworks.get(id)) {
        for task in frameworks::tasks(state, &framework.id) {
            for row in state.claims.table.rows_for(framework, &task) {
                unused.remove(&row);
            }
        }
    }

    // A row expires if the previous pruning found it unused, too.
    let (expired, idle): (BTreeSet<_>, _) =
        unused.into_iter().partition(|row| state.claims.idle.contains(row));
    state.claims.idle = idle;
    if !expired.is_empty() {
        let old_table = state.claims.table.clone();
        expired.iter().for_each(|row| state.claims.table.remove(row));
        frameworks::reconsider_all(state);
        frameworks::publish_changes(state, &old_table);
    }
}
