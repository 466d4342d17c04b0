//! `POST /claims`: schedulers declare the claims of their apps, and operators share and release names.

use std::collections::{BTreeMap, BTreeSet};

use model::FrameworkId;
use routing::claims::{Claim, Kind};
use security::access::{Action, Denied, Object, Path, Rights};
use serde::Deserialize;

use super::table::{ClaimRow, Holder, Source, Vips};
use super::{frameworks, persist, stacks, touch_tasks, write};
use crate::logic::call_error::CallError;
use crate::logic::calls::OperatorCall;
use crate::logic::effect::Effect;
use crate::logic::permissions::require_control;
use crate::logic::policies::check_published_port;
use crate::logic::state::State;

/// The body of the request.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum ClaimAction {
    /// Answers whether some apps can have further claims. Changes nothing.
    Check(Declaration),
    /// Replaces the claims of some apps. If one is refused, the others are still recorded.
    Declare(Declaration),
    /// Gives a name to a top-level path, besides its present owners.
    Share { name: Claim, path: Path },
    /// Takes a name from one top-level path, or from all that the client may edit.
    Release { name: Claim, path: Option<Path> },
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Declaration {
    pub framework: FrameworkId,
    pub apps: BTreeMap<Path, BTreeSet<Claim>>,
}

/// Handles a call. It is answered when its changes are stored.
pub(in crate::logic) fn on_call(state: &mut State, call: OperatorCall<'_>, action: ClaimAction) {
    let rights = state.policy.rights(call.caller.subject());
    let is_release = matches!(action, ClaimAction::Release { .. });
    let outcome = match action {
        ClaimAction::Check(declaration) => check(state, &rights, declaration),
        ClaimAction::Declare(declaration) => declare(state, &rights, declaration),
        ClaimAction::Share { name, path } => share(state, &rights, name, &path),
        ClaimAction::Release { name, path } => release(state, &rights, &name, path.as_ref()),
    };
    // A release might have changed only stack records. It always persists, so that its answer follows those writes.
    let store = if is_release && outcome.is_ok() { persist } else { write };
    store(state, Some(Effect::Answer { call: call.id, outcome }));
}

fn require_edit(rights: &Rights, path: &Path) -> Result<(), Denied> {
    let allowed = rights.require(Action::EditApp, &Object::at(path.clone()));
    allowed.map_err(|denied| denied.attempting("claim or release this name"))
}

/// Authorizes a declaration and returns the rows of each app. Names that the client can't declare are left out.
fn rows_in(
    state: &State,
    rights: &Rights,
    declaration: Declaration,
) -> Result<BTreeMap<Holder, BTreeSet<ClaimRow>>, CallError> {
    let framework = state.frameworks.get(&declaration.framework).ok_or(CallError::UnknownFramework)?;
    require_control(state, rights, framework)?;
    // The DNS names of a team's own scheduler are covered by its name.
    let is_for_cluster = require_edit(rights, &Path::root()).is_ok();
    let is_declarable =
        |name: &Claim| name.kind() != Kind::Framework && (is_for_cluster || name.kind() != Kind::Dns);
    let mut apps = BTreeMap::new();
    for (path, names) in declaration.apps {
        require_edit(rights, &path)?;
        let holder = Holder { framework: framework.id.clone(), source: Source::App, path };
        let rows =
            names.into_iter().filter(is_declarable).map(|name| ClaimRow { holder: holder.clone(), name });
        apps.insert(holder.clone(), rows.collect());
    }
    Ok(apps)
}

/// Tries a declaration on a copy of the table.
fn check(state: &State, rights: &Rights, declaration: Declaration) -> Result<(), CallError> {
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    // The apps may conflict with each other, too.
    let mut trial = state.claims.table.clone();
    for (holder, rows) in rows_in(state, rights, declaration)? {
        for port in rows.iter().filter_map(|row| row.name.number()) {
            check_published_port(state, &holder.path, port)
                .map_err(|why| CallError::Conflict(format!("{}: {why}", holder.path)))?;
        }

        let acquired = rows.into_iter().try_for_each(|row| trial.acquire(row, vips));
        acquired.map_err(|refused| CallError::Conflict(format!("{}: {refused}", holder.path)))?;
    }
    Ok(())
}

/// Acquires the declared claims of each app, then removes its outdated ones. Returns the first conflict, if any.
fn declare(state: &mut State, rights: &Rights, declaration: Declaration) -> Result<(), CallError> {
    let apps = rows_in(state, rights, declaration)?;
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    let table = &mut state.claims.table;
    let mut outcome = Ok(());
    let mut dropped = Vec::new();

    for (holder, rows) in &apps {
        for row in rows {
            if let Err(refused) = table.acquire(row.clone(), vips) {
                outcome = outcome.and(Err(CallError::Conflict(format!("{}: {refused}", holder.path))));
            }
        }

        // The declaration also replaces what launches have recorded for the app. Those rows are removed last, so that
        // the app keeps a name that it holds despite a conflict.
        let task_holder = Holder { source: Source::Task, ..holder.clone() };
        let is_outdated =
            |row: &&ClaimRow| !rows.contains(&ClaimRow { holder: holder.clone(), name: row.name.clone() });
        let outdated = table.rows_held_by(holder).chain(table.rows_held_by(&task_holder)).filter(is_outdated);
        let outdated: Vec<&ClaimRow> = outdated.collect();
        // No rows means that the app was deleted, since any other app has at least its DNS name.
        if !rows.is_empty() {
            dropped.extend(outdated.iter().filter(|row| row.name.is_ownable()).copied().cloned());
        }

        let replaced = table.rows_held_by(&task_holder).filter(|row| table.is_declared(row));
        for row in outdated.into_iter().chain(replaced).cloned().collect::<Vec<_>>() {
            table.remove(&row);
        }
    }

    if !table.unwritten.is_empty() {
        let paths: BTreeSet<&Path> = apps.keys().map(|holder| &holder.path).collect();
        touch_tasks(state, |path| paths.contains(path));
    }
    dropped.iter().for_each(|row| stacks::on_dropped(state, row));
    outcome
}

/// Sharing needs the role `edit` at the path that gets the name, and at all that have it.
fn share(state: &mut State, rights: &Rights, name: Claim, path: &Path) -> Result<(), CallError> {
    let owner = path.top_level();
    if owner != *path {
        return Err(CallError::Invalid(format!(
            "names belong to top-level paths; give {owner} instead of {path}"
        )));
    }

    require_edit(rights, &owner)?;
    let table = &state.claims.table;
    let vips = Vips { range: state.settings.virtual_addresses, addresses: &state.vips.addresses };
    if name.kind() == Kind::Dns || table.check_privileged(&owner, &name, vips).is_err() {
        require_edit(rights, &Path::root())?;
    }
    for rival in table.rivals(&owner, &name) {
        require_edit(rights, rival).map_err(Denied::without_path)?;
    }
    table.check_room(&owner, 1).map_err(|refused| CallError::Conflict(refused.to_string()))?;

    // A shared name belongs to no framework.
    let holder = Holder { framework: FrameworkId::from(""), source: Source::Shared, path: owner.clone() };
    let old_table = table.clone();
    state.claims.table.insert(ClaimRow { holder, name });

    frameworks::reconsider_all(state);
    frameworks::publish_changes(state, &old_table);
    touch_tasks(state, |path| path.top_level() == owner);
    Ok(())
}

/// Removes a name from claims and stack records at or below `path`, or wherever the client may edit. Fails if none had it.
fn release(state: &mut State, rights: &Rights, name: &Claim, path: Option<&Path>) -> Result<(), CallError> {
    path.into_iter().try_for_each(|path| require_edit(rights, path))?;
    let may_release_at =
        |at: &Path| path.is_none_or(|path| path.covers(at)) && require_edit(rights, at).is_ok();
    let rows = state.claims.table.rows().filter(|row| row.name == *name && may_release_at(&row.holder.path));
    let rows: Vec<ClaimRow> = rows.cloned().collect();
    if !stacks::release(state, name, &may_release_at) && rows.is_empty() {
        let name = name.to_string();
        let why =
            format!("there is no claim {} that you may release; see `tepui claim list`", name.escape_debug());
        return Err(CallError::Invalid(why));
    }
    let old_table = state.claims.table.clone();
    rows.iter().for_each(|row| state.claims.table.remove(row));
    frameworks::publish_changes(state, &old_table);
    let owners: BTreeSet<Path> = rows.iter().map(|row| row.holder.path.top_level()).collect();
    touch_tasks(state, |path| owners.contains(&path.top_level()));
    Ok(())
}
