//! The table of claims, and the rule by which a top-level path gets a name.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::limits::Usage;
use model::networks::Subnet;
use model::problems::Problem;
use model::stacks::StackRecord;
use model::{CowMap, FrameworkId};
use routing::claims::Claim;
use security::access::Path;
use serde::{Deserialize, Serialize};

use crate::logic::VipTable;

/// Maximum number of rows of one team.
pub(super) const MAX_PER_TEAM: usize = 20_000;

/// The source that keeps a claim alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// An app's definition, until its scheduler withdraws the claim.
    App,
    /// Tasks, until none has used the name for a while.
    Task,
    /// The framework itself.
    Framework,
    /// `tepui claim share`, until the claim is released.
    Shared,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    /// Empty for [`Source::Shared`].
    pub framework: FrameworkId,
    pub source: Source,
    /// The path of the app or task. Its top-level path is the owner.
    pub path: Path,
}

/// One holder of one name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimRow {
    #[serde(flatten)]
    pub holder: Holder,
    pub name: Claim,
}

/// The rows in the registry, by the numbers of their records.
pub type ClaimRecords = BTreeMap<u64, ClaimRow>;
/// New records, and removed ones.
pub type ClaimChanges = BTreeMap<u64, Option<ClaimRow>>;

/// Error: a top-level path can't have a name. The message reveals nothing about other paths.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refused {
    #[error("{} is taken, or overlaps a name, outside of {owner}; {}", shown(.name), remedy(.name, .owner))]
    Taken { name: Claim, owner: Path },
    #[error(
        "{} is taken outside of {owner}: a stack keeps it while it is down; choose another one, or ask that stack's \
         editors or an admin to run: tepui claim release '{}'",
        shown(.name),
        shown(.name)
    )]
    Kept { name: Claim, owner: Path },
    #[error("{} is reserved for the cluster; {}", shown(.name), remedy(.name, .owner))]
    Reserved { name: Claim, owner: Path },
    #[error("{name} is outside of {range}, the range of VIPs for teams; {}", remedy(.name, .owner))]
    OutOfRange { name: Claim, owner: Path, range: Subnet },
    #[error(
        "{0} would exceed the limit of {MAX_PER_TEAM} claims per team; delete apps, or see `tepui claim list`"
    )]
    TooMany(Path),
}

fn shown(name: &Claim) -> String {
    name.to_string().escape_debug().to_string()
}

fn remedy(name: &Claim, owner: &Path) -> String {
    format!("choose another one, or ask an admin to run: tepui claim share '{}' {owner}", shown(name))
}

/// The master's VIPs, against which fixed addresses are checked.
#[derive(Clone, Copy)]
pub(super) struct Vips<'a> {
    pub range: Option<Subnet>,
    pub addresses: &'a VipTable,
}

/// All claims. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ClaimTable {
    /// The top-level paths of teams. Other paths never conflict with each other.
    pub(super) teams: Arc<BTreeSet<Path>>,
    /// The rows, with the numbers of their records.
    rows: CowMap<ClaimRow, u64>,
    /// The number of rows by name and owner, and by owner.
    owners: CowMap<(Claim, Path), usize>,
    counts: CowMap<Path, usize>,
    /// The number of stacks that have a name in their record, by name and owner. Those records are stored, not this.
    kept: CowMap<(Claim, Path), usize>,
    last_number: u64,
    /// Changes of this step, for the registry.
    pub(super) unwritten: ClaimChanges,
}

impl ClaimTable {
    pub(super) fn load(records: ClaimRecords) -> ClaimTable {
        let mut table = ClaimTable::default();
        for (number, row) in records {
            table.last_number = number;
            table.index(row, number);
        }
        table
    }

    /// Whether claims are recorded and enforced.
    pub(super) fn has_teams(&self) -> bool {
        !self.teams.is_empty()
    }

    /// Whether both tables share their rows and teams in memory. Contents are not compared.
    pub fn is_same(&self, other: &ClaimTable) -> bool {
        self.rows.is_same(&other.rows) && Arc::ptr_eq(&self.teams, &other.teams)
    }

    pub fn rows(&self) -> impl Iterator<Item = &ClaimRow> {
        self.rows.keys()
    }

    /// The rows of a framework that have one source.
    pub(super) fn rows_of(&self, framework: &FrameworkId, source: Source) -> impl Iterator<Item = &ClaimRow> {
        let first = Holder { framework: framework.clone(), source, path: Path::root() };
        self.rows_from(first)
            .take_while(move |row| row.holder.framework == *framework && row.holder.source == source)
    }

    pub(super) fn rows_held_by(&self, holder: &Holder) -> impl Iterator<Item = &ClaimRow> {
        self.rows_from(holder.clone()).take_while(move |row| row.holder == *holder)
    }

    /// All rows from the first one of `holder` to the end of the table. Callers cut off the rest.
    fn rows_from(&self, holder: Holder) -> impl Iterator<Item = &ClaimRow> {
        self.rows.range(ClaimRow { holder, name: Claim::default() }..).map(|(row, _)| row)
    }

    pub(super) fn contains(&self, row: &ClaimRow) -> bool {
        self.rows.contains(row)
    }

    pub(super) fn owns(&self, owner: &Path, name: &Claim) -> bool {
        self.owners.contains(&(name.clone(), owner.clone()))
    }

    /// Follows the change of a stack's record; `None` stands for no record.
    pub(in crate::logic) fn follow_stack(&mut self, old: Option<&StackRecord>, new: Option<&StackRecord>) {
        if old.map(|stack| &stack.claims) != new.map(|stack| &stack.claims) {
            old.into_iter().flat_map(kept_names).for_each(|key| decrement(&mut self.kept, &key));
            new.into_iter().flat_map(kept_names).for_each(|key| increment(&mut self.kept, key));
        }
    }

    /// The other top-level paths that hold the same or an overlapping name, or keep it for a stack. Names that `owner` holds
    /// as well don't conflict, nor do two paths that are both outside of teams.
    pub(super) fn rivals(&self, owner: &Path, name: &Claim) -> BTreeSet<&Path> {
        let mut rivals = self.rivals_in(&self.owners, owner, name);
        // Of the stacks that have shared a name, each may return while the others are down.
        if !self.kept.contains(&(name.clone(), owner.clone())) {
            rivals.extend(self.rivals_in(&self.kept, owner, name));
        }
        rivals
    }

    fn rivals_in<'a>(
        &self,
        index: &'a CowMap<(Claim, Path), usize>,
        owner: &Path,
        name: &Claim,
    ) -> BTreeSet<&'a Path> {
        // Keys are (name, owner), and the root path sorts first.
        let owners_from = |first: &Claim| index.range((first.clone(), Path::root())..).map(|(key, _)| key);
        // First the name itself and the names that cover it, then the names that have its stem.
        let mut overlapping = Vec::new();
        for covering in name.covering().iter().chain([name]) {
            overlapping.extend(owners_from(covering).take_while(|(held, _)| held == covering));
        }
        if let Some(stem) = name.stem() {
            overlapping.extend(owners_from(&stem).take_while(|(held, _)| held.has_stem(&stem)));
        }

        let is_team = self.teams.contains(owner);
        overlapping.retain(|(held, path)| {
            path != owner && (is_team || self.teams.contains(path)) && !self.owns(owner, held)
        });
        overlapping.into_iter().map(|(_, path)| path).collect()
    }

    /// Refuses names that only a cluster admin can give to a team.
    pub(super) fn check_privileged(&self, owner: &Path, name: &Claim, vips: Vips<'_>) -> Result<(), Refused> {
        if !self.teams.contains(owner) {
            return Ok(());
        }
        if name.is_reserved() {
            return Err(Refused::Reserved { name: name.clone(), owner: owner.clone() });
        }
        let (Some(address), Some(range)) = (name.address(), vips.range) else { return Ok(()) };
        if !matches!(address, IpAddr::V4(address) if range.contains(address)) {
            return Err(Refused::OutOfRange { name: name.clone(), owner: owner.clone(), range });
        }
        // The address must not be assigned to a VIP of another name.
        let assignee = vips.addresses.iter().find(|(_, assignment)| assignment.address == address);
        if assignee.map(|(assignee, _)| Claim::vip(assignee)).is_some_and(|assignee| assignee != *name) {
            return Err(Refused::Taken { name: name.clone(), owner: owner.clone() });
        }
        Ok(())
    }

    /// Requires that a top-level path has a name, or can get it.
    pub(super) fn check(&self, owner: &Path, name: &Claim, vips: Vips<'_>) -> Result<(), Refused> {
        if self.owns(owner, name) {
            return Ok(());
        }
        self.check_privileged(owner, name, vips)?;
        let rivals = self.rivals(owner, name);
        if rivals.is_empty() {
            return Ok(());
        }

        let is_only_kept = |rival: &&Path| {
            self.kept.contains(&(name.clone(), Path::clone(rival))) && !self.owns(rival, name)
        };
        if rivals.iter().all(is_only_kept) {
            return Err(Refused::Kept { name: name.clone(), owner: owner.clone() });
        }
        Err(Refused::Taken { name: name.clone(), owner: owner.clone() })
    }

    /// Requires that a top-level path can have this many more rows.
    pub(super) fn check_room(&self, owner: &Path, new_rows: usize) -> Result<(), Refused> {
        let count = self.counts.get(owner).map_or(0, |count| **count);
        if new_rows > 0 && count + new_rows > MAX_PER_TEAM && self.teams.contains(owner) {
            return Err(Refused::TooMany(owner.clone()));
        }
        Ok(())
    }

    /// The teams that have nearly the maximum number of rows.
    pub(in crate::logic) fn limit_problems(&self) -> Vec<Problem> {
        let problems = self.teams.iter().filter_map(|team| {
            let usage = Usage::count("claims", **self.counts.get(team)?, MAX_PER_TEAM);
            usage.problem_at(team, "delete apps, or release names that `tepui claim list` shows")
        });
        problems.collect()
    }

    /// Adds a row if its owner can have the name.
    pub(super) fn acquire(&mut self, row: ClaimRow, vips: Vips<'_>) -> Result<(), Refused> {
        if !self.contains(&row) {
            let owner = row.holder.path.top_level();
            self.check_room(&owner, 1)?;
            self.check(&owner, &row.name, vips)?;
            self.insert(row);
        }
        Ok(())
    }

    /// Adds a row, whoever else has the name.
    pub(super) fn insert(&mut self, row: ClaimRow) {
        if !self.contains(&row) {
            self.last_number += 1;
            self.unwritten.insert(self.last_number, Some(row.clone()));
            self.index(row, self.last_number);
        }
    }

    /// Stores a row under its record number and updates the counts, without queueing a registry write.
    fn index(&mut self, row: ClaimRow, number: u64) {
        let owner = row.holder.path.top_level();
        let key = (row.name.clone(), owner.clone());
        if self.rows.insert(row, number).is_none() {
            increment(&mut self.owners, key);
            increment(&mut self.counts, owner);
        }
    }

    pub(super) fn remove(&mut self, row: &ClaimRow) {
        let Some(number) = self.rows.remove(row) else { return };
        let owner = row.holder.path.top_level();
        decrement(&mut self.owners, &(row.name.clone(), owner.clone()));
        decrement(&mut self.counts, &owner);
        self.unwritten.insert(*number, None);
    }
}

/// The names in a stack's record, each with its owner. Only admins give out the catch-all host, so it isn't among them.
fn kept_names(stack: &StackRecord) -> impl Iterator<Item = (Claim, Path)> {
    let owner = Path::of(&stack.name).top_level();
    let names = stack.claims.iter().filter_map(|name| name.parse::<Claim>().ok());
    names.filter(|name| name.host_name() != Some("*")).map(move |name| (name, owner.clone()))
}

fn increment<K: Ord + Clone>(counts: &mut CowMap<K, usize>, key: K) {
    let count = counts.get(&key).map_or(0, |count| **count);
    counts.insert(key, count + 1);
}

/// Decrements a count, and removes its key at zero.
fn decrement<K: Ord + Clone>(counts: &mut CowMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}
