//! The host names of workloads and stacks, to which [`NameHolders`] applies its rule.
//!
//! A stack owns the names of its apps. Each command that takes its lease copies them into its record, where they outlast
//! a `down`. A name leaves the record when an app is updated without it, when it is released, or with the stack's volumes.

use std::collections::{BTreeMap, BTreeSet};

use model::problems::{Problem, ProblemKind, Subject};
use model::stacks::StackRecord;
use routing::claims::{Claim, Kind, NameHolder, NameHolders};
use security::access::{Grant, Path};

use super::table::{ClaimRow, ClaimTable, Source};
use crate::logic::stacks::{self, StackTable};
use crate::logic::state::State;

/// Maximum number of claims in the record of a stack.
const MAX_KEPT: usize = 200;

/// The stacks that have defined an app.
fn stacks_of<'a>(stacks: &'a StackTable, app: &'a Path) -> impl Iterator<Item = &'a StackRecord> {
    let id = app.as_str();
    // Stacks are named by their path without the leading slash: `/a/b/c` may belong to `a` or `a/b`.
    let ancestors = id.match_indices('/').skip(1).filter_map(|(end, _)| stacks.get(&id[1..end]));
    ancestors.map(|stack| &**stack).filter(|stack| stack.has_app(id))
}

impl ClaimTable {
    /// The host names and paths that workloads use.
    fn used_names(&self) -> impl Iterator<Item = &ClaimRow> {
        self.rows()
            .filter(|row| row.name.is_ownable() && matches!(row.holder.source, Source::App | Source::Task))
    }

    /// The holders at the paths that `is_wanted` selects, by their top-level paths.
    pub fn holders(
        &self,
        stacks: &StackTable,
        is_wanted: &dyn Fn(&Path) -> bool,
    ) -> BTreeMap<Path, NameHolders> {
        let mut teams = BTreeMap::<Path, NameHolders>::new();
        let mut add = |name: Claim, path: &Path, is_stack: bool| {
            if is_wanted(path) {
                teams.entry(path.top_level()).or_default().add(name, path.to_string(), is_stack);
            }
        };
        for row in self.used_names() {
            add(row.name.clone(), &row.holder.path, false);
            for stack in stacks_of(stacks, &row.holder.path) {
                add(row.name.clone(), &Path::of(&stack.name), true);
            }
        }
        for stack in stacks.values() {
            for name in stack.claims.iter().filter_map(|name| name.parse().ok()) {
                add(name, &Path::of(&stack.name), true);
            }
        }
        teams
    }

    /// Adds the names of a stack's apps to its record.
    pub(in crate::logic) fn keep_names(&self, stack: &mut StackRecord) {
        // The table may have rows from the time before the last team was deleted, and nothing updates those.
        if !self.has_teams() {
            return stack.claims.clear();
        }

        let stack_rows = self.used_names().filter(|row| stack.has_app(row.holder.path.as_str()));
        // Host names sort before paths.
        let names: BTreeSet<String> = stack_rows.map(|row| row.name.to_string()).collect();
        stack.claims = stack.claims.union(&names).take(MAX_KEPT).cloned().collect();
        // Outside teams, any stack may take this name when no app has it.
        if !self.teams.contains(&Path::of(&stack.name).top_level()) {
            stack.claims.retain(|name| name != "host:*" && !name.starts_with("path:*/"));
        }
    }
}

/// Removes a name that an app no longer has from the record of its stack.
pub(super) fn on_dropped(state: &mut State, row: &ClaimRow) {
    let name = row.name.to_string();
    let owners = stacks_of(&state.stacks, &row.holder.path).filter(|stack| stack.claims.contains(&name));
    for mut stack in owners.cloned().collect::<Vec<_>>() {
        stack.claims.remove(&name);
        stacks::replace(state, stack);
    }
}

/// Removes a name, and the paths of a host name, from the records of some stacks. Returns whether any had it.
pub(super) fn release(state: &mut State, name: &Claim, is_selected: &dyn Fn(&Path) -> bool) -> bool {
    let name_text = name.to_string();
    let path_prefix = name_text.strip_prefix("host:").map(|host| format!("path:{host}/"));
    let owners = state.stacks.values().filter(|stack| stack.claims.contains(&name_text));
    let owners: Vec<StackRecord> = owners
        .filter(|stack| is_selected(&Path::of(&stack.name)))
        .map(|stack| StackRecord::clone(stack))
        .collect();
    let is_found = !owners.is_empty();
    for mut stack in owners {
        stack.claims.retain(|claim| {
            *claim != name_text && path_prefix.as_ref().is_none_or(|prefix| !claim.starts_with(prefix))
        });
        stacks::replace(state, stack);
    }
    is_found
}

/// Reports host names that are also used by a workload which a grant can edit without covering their stack or workload.
pub(in crate::logic) fn shared_names(state: &State) -> Vec<Problem> {
    let grants = &state.policy.grants;
    let narrow_grants: Vec<&Grant> =
        grants.rows.iter().filter(|row| row.path.top_level() != row.path).collect();
    let teams: BTreeSet<Path> = narrow_grants.iter().map(|grant| grant.path.top_level()).collect();
    if teams.is_empty() {
        return Vec::new();
    }
    let mut problems = Vec::new();
    for holders in
        state.claims.table.holders(&state.stacks, &|path| teams.contains(&path.top_level())).values()
    {
        for (name, owners) in holders.all().filter(|(name, _)| name.kind() == Kind::Host) {
            let users = holders.overlapping(name).into_iter().flat_map(|(_, users)| users);
            let users: Vec<Path> = users.map(|user| Path::of(&user.path)).collect();
            problems.extend(describe_shared(state, name, owners, &users, &narrow_grants));
        }
    }
    problems
}

/// The advice about one host name. `users` are the paths of all that hold it or an overlapping name.
fn describe_shared(
    state: &State,
    name: &Claim,
    owners: &BTreeSet<NameHolder>,
    users: &[Path],
    grants: &[&Grant],
) -> Vec<Problem> {
    // Thousands of apps can split one host name, so the users are searched once for each grant, not for each owner.
    let mut reaches = Vec::new();
    for grant in grants {
        let edited: Vec<&Path> =
            users.iter().filter(|user| grant.edits_without(user, &Path::root())).collect();
        if !edited.is_empty() {
            reaches.push((&grant.path, edited));
        }
    }

    let mut reported_grants = BTreeSet::new();
    let mut problems = Vec::new();
    for holder in owners {
        let owner = Path::of(&holder.path);
        // The app of a stack is reported as that stack.
        if !holder.is_stack && stacks_of(&state.stacks, &owner).next().is_some() {
            continue;
        }

        let found = reaches.iter().filter(|(grant, _)| !grant.covers(&owner)).find_map(|(grant, edited)| {
            Some((*grant, *edited.iter().find(|other| !is_own(state, &owner, other))?))
        });
        let Some((grant, other)) = found else { continue };
        // One workload stands for all that a grant reaches.
        if !holder.is_stack && !reported_grants.insert(grant) {
            continue;
        }

        let noun = if holder.is_stack { "stack" } else { "workload" };
        let cause = format!(
            "{other} uses it too, so the role edit at {grant} reaches this host name of the {noun} {owner}"
        );
        let remedy = "if that isn't intended, apply one of the two with another host name";
        let subject = Subject::new("host name", name.to_string().trim_start_matches("host:"));
        problems.push(Problem::advice(ProblemKind::HostNameShared, subject, cause, remedy).owned_by(owner));
    }
    problems
}

/// Whether a path is an app of the stack, which a grant for this one app reaches on purpose.
fn is_own(state: &State, stack: &Path, app: &Path) -> bool {
    // The name of a stack is its path without the leading slash.
    stacks_of(&state.stacks, app).any(|record| record.name == stack.as_str()[1..])
}
