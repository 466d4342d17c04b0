//! Reports the limits on secrets that are nearly reached.

use std::collections::{BTreeMap, BTreeSet};

use model::limits::Usage;
use model::problems::{Problem, Subject};
use model::secrets::copies::without_digest;
use security::access::{Grant, Path, Role};

use super::{MAX_SECRETS, MAX_TEAM_BYTES, MAX_TEAM_SECRETS, MAX_TOTAL_BYTES};
use crate::logic::state::State;

const REMEDY: &str = "delete some with `tepui secret delete`";

#[derive(Clone, Copy, Default)]
struct Stored {
    count: usize,
    bytes: usize,
}

impl Stored {
    fn usages(self, max_count: usize, max_bytes: usize) -> [Usage<'static>; 2] {
        [
            Usage::count("secrets", self.count, max_count),
            Usage::bytes("secrets", self.bytes as u64, max_bytes as u64),
        ]
    }
}

/// Whether the holder of a grant can set secrets at a top-level path, and is subject to its limits.
fn is_limited(grant: &Grant, team: &Path) -> bool {
    grant.role >= Role::Edit && !team.is_root() && team.covers(&grant.path)
}

pub(in crate::logic) fn limit_problems(state: &State) -> Vec<Problem> {
    let mut total = Stored::default();
    let mut by_team = BTreeMap::<Path, Stored>::new();
    let mut files = BTreeSet::new();
    for (path, secret) in state.secrets.table.iter() {
        // Only one copy of a mounted file counts, since copies of old versions are evicted automatically.
        if without_digest(path.as_str()).is_some_and(|file| !files.insert(file)) {
            continue;
        }
        for stored in [&mut total, by_team.entry(Path::of(path.folder()).top_level()).or_default()] {
            stored.count += 1;
            stored.bytes += secret.sealed.bytes.len();
        }
    }

    let mut problems = Vec::new();
    for usage in total.usages(MAX_SECRETS, MAX_TOTAL_BYTES) {
        problems.extend(usage.problem(Subject::cluster(), REMEDY));
    }
    for (team, stored) in by_team {
        if state.policy.grants.rows.iter().any(|row| is_limited(row, &team)) {
            let usages = stored.usages(MAX_TEAM_SECRETS, MAX_TEAM_BYTES);
            problems.extend(usages.iter().filter_map(|usage| usage.problem_at(&team, REMEDY)));
        }
    }
    problems
}
