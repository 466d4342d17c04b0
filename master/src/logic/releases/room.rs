//! Decides which releases make room for a new one.

use std::collections::{BTreeMap, BTreeSet};

use model::limits::Usage;
use model::problems::{Problem, Subject};
use model::releases::ReleaseSummary;
use model::stacks::{MAX_HISTORY, StackRecord};

use super::{ReleaseKey, ReleaseTable, StoredRelease};
use crate::logic::call_error::CallError;
use crate::logic::state::State;

/// Maximum size of the releases at and below a top-level path.
const MAX_PATH_BYTES: usize = 16 << 20;
const MAX_TOTAL_BYTES: usize = 96 << 20;
/// Maximum number of releases of a stack, with those that backups name.
const MAX_RELEASES: usize = 500;
const REMEDY: &str = "delete unused stacks; `tepui compose ls` lists them";

/// The lowest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    Spare,
    /// A backup names it, or the last restore has left it.
    BackedUp,
    /// The last good release before a stack's newest, to which a rollback returns by default.
    Fallback,
    /// A stack's newest release, or the one to which a command is returning.
    Stays,
}

#[derive(Clone, Debug)]
struct Candidate<'a> {
    stack: &'a str,
    number: u64,
    rank: Rank,
    time: f64,
    bytes: usize,
}

struct Limits {
    path_bytes: usize,
    total_bytes: usize,
}

fn top_level(stack: &str) -> &str {
    stack.split_once('/').map_or(stack, |(top, _)| top)
}

/// The rank of each release of a record. Those of a deleted stack are spare, unless a restore needs them.
fn ranks(record: &StackRecord) -> Vec<Rank> {
    if record.last_result.is_none() {
        let rank = |summary| if is_for_restores(record, summary) { Rank::BackedUp } else { Rank::Spare };
        return record.releases.iter().map(rank).collect();
    }
    let held = record.lease.as_ref().and_then(|lease| lease.held_release);
    let fallback =
        record.releases.iter().skip(1).find(|summary| summary.is_trusted()).map(|summary| summary.number);
    let mut ranks = Vec::new();
    for summary in &record.releases {
        ranks.push(if ranks.is_empty() || held == Some(summary.number) {
            Rank::Stays
        } else if fallback == Some(summary.number) {
            Rank::Fallback
        } else if is_for_restores(record, summary) {
            Rank::BackedUp
        } else {
            Rank::Spare
        });
    }
    ranks
}

fn is_for_restores(record: &StackRecord, summary: &ReleaseSummary) -> bool {
    let restored = record.restore.iter().flat_map(|restore| [&restore.release, &restore.former_release]);
    summary.backed_up_until.is_some() || restored.into_iter().any(|tag| tag.digest == summary.digest)
}

/// The index of the release that goes if a stack has too many. Those that restores need have a limit of their own.
pub(super) fn find_surplus(record: &StackRecord) -> Option<usize> {
    let ranks = ranks(record);
    let count = ranks.iter().filter(|rank| **rank != Rank::BackedUp).count();
    let surplus = if count > MAX_HISTORY {
        Rank::Spare
    } else if ranks.len() > MAX_RELEASES {
        Rank::BackedUp
    } else {
        return None;
    };
    ranks.iter().rposition(|rank| *rank == surplus)
}

/// The releases of some records. Those without stored content have the size `new_bytes`.
fn candidates<'a>(
    records: impl Iterator<Item = &'a StackRecord>,
    table: &ReleaseTable,
    new_bytes: usize,
) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    for record in records {
        for (summary, rank) in record.releases.iter().zip(ranks(record)).rev() {
            let stored = table.get(&ReleaseKey::new(&record.name, summary.number));
            let bytes = stored.map_or(new_bytes, |release| release.bytes());
            candidates.push(Candidate {
                stack: &record.name,
                number: summary.number,
                rank,
                time: summary.time,
                bytes,
            });
        }
    }
    candidates
}

/// The numbers of the releases that must go, by stack, so that `new` fits. `record` lists it already.
pub(super) fn make_room(
    state: &State,
    record: &StackRecord,
    new: &StoredRelease,
) -> Result<BTreeMap<String, BTreeSet<u64>>, CallError> {
    let others = state.stacks.values().map(|other| &**other).filter(|other| other.name != record.name);
    let all = candidates(others.chain([record]), &state.releases, new.bytes());
    let limits = Limits { path_bytes: MAX_PATH_BYTES, total_bytes: MAX_TOTAL_BYTES };
    let mut evicted = BTreeMap::<String, BTreeSet<u64>>::new();
    for candidate in choose_evicted(all, top_level(&record.name), &limits)? {
        evicted.entry(candidate.stack.to_owned()).or_default().insert(candidate.number);
    }
    Ok(evicted)
}

/// Evicts within the top-level path `top` until that is within its limit, and then in the whole cluster.
fn choose_evicted<'a>(
    mut kept: Vec<Candidate<'a>>,
    top: &str,
    limits: &Limits,
) -> Result<Vec<Candidate<'a>>, CallError> {
    kept.sort_by(|left, right| left.rank.cmp(&right.rank).then(left.time.total_cmp(&right.time)));
    let mut evicted = Vec::new();
    for (scope, limit) in [(Some(top), limits.path_bytes), (None, limits.total_bytes)] {
        let counts = |candidate: &Candidate<'_>| scope.is_none_or(|top| top_level(candidate.stack) == top);
        let mut used: usize =
            kept.iter().filter(|candidate| counts(candidate)).map(|candidate| candidate.bytes).sum();
        kept.retain(|candidate| {
            let goes = used > limit && candidate.rank != Rank::Stays && counts(candidate);
            if goes {
                used -= candidate.bytes;
                evicted.push(candidate.clone());
            }
            !goes
        });

        if used > limit {
            let place = scope.map_or_else(|| "the cluster".to_owned(), |top| format!("/{top}"));
            return Err(CallError::Invalid(format!(
                "the newest releases of the stacks of {place} would exceed their limit of {} MiB; {REMEDY}",
                limit >> 20
            )));
        }
    }
    Ok(evicted)
}

/// Warns where the releases that can't make room nearly reach a limit.
pub(in crate::logic) fn limit_problems(state: &State) -> Vec<Problem> {
    let mut bytes_by_path = BTreeMap::<&str, usize>::new();
    for candidate in candidates(state.stacks.values().map(|record| &**record), &state.releases, 0) {
        if candidate.rank == Rank::Stays {
            *bytes_by_path.entry(top_level(candidate.stack)).or_default() += candidate.bytes;
        }
    }
    let usage =
        |used: usize, limit: usize| Usage::bytes("the newest releases of stacks", used as u64, limit as u64);
    let total = usage(bytes_by_path.values().sum(), MAX_TOTAL_BYTES);
    let mut problems = Vec::from_iter(total.problem(Subject::cluster(), REMEDY));
    for (top, bytes) in bytes_by_path {
        problems.extend(usage(bytes, MAX_PATH_BYTES).problem_at(format!("/{top}"), REMEDY));
    }
    problems
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    prop_compose! {
        fn any_candidate()(
            stack in select(vec!["shop", "shop/blog", "shop2", "lab/a"]),
            rank in select(vec![Rank::Spare, Rank::Spare, Rank::Fallback, Rank::Stays]),
            time in 0..9_u8,
            bytes in 1..50_usize,
        ) -> Candidate<'static> {
            Candidate { stack, number: 0, rank, time: time.into(), bytes }
        }
    }

    fn is_in_shop(candidate: &Candidate<'_>) -> bool {
        ["shop", "shop/blog"].contains(&candidate.stack)
    }

    fn fits(candidates: &[Candidate<'_>], limits: &Limits) -> bool {
        let in_shop = candidates.iter().filter(|candidate| is_in_shop(candidate));
        in_shop.map(|candidate| candidate.bytes).sum::<usize>() <= limits.path_bytes
            && candidates.iter().map(|candidate| candidate.bytes).sum::<usize>() <= limits.total_bytes
    }

    proptest! {
        #[test]
        fn old_releases_go_in_order_and_only_as_far_as_needed(
            mut all in vec(any_candidate(), 0..30),
            path_bytes in 0..400_usize,
            total_bytes in 0..800_usize,
        ) {
            for (number, candidate) in (0..).zip(&mut all) {
                candidate.number = number;
            }
            let limits = Limits { path_bytes, total_bytes };
            let outcome = choose_evicted(all.clone(), "shop", &limits);
            let staying: Vec<_> = all.iter().filter(|candidate| candidate.rank == Rank::Stays).cloned().collect();
            prop_assert_eq!(outcome.is_ok(), fits(&staying, &limits));
            let Ok(evicted) = outcome else { return Ok(()) };
            all.retain(|candidate| evicted.iter().all(|gone| gone.number != candidate.number));
            prop_assert!(fits(&all, &limits));
            for gone in &evicted {
                prop_assert_ne!(gone.rank, Rank::Stays);
                // A release of the path itself may go before an older one of another path.
                for kept in all.iter().filter(|kept| is_in_shop(kept) || !is_in_shop(gone)) {
                    prop_assert!((gone.rank, gone.time) <= (kept.rank, kept.time));
                }
            }
            if let Some(last) = evicted.last() {
                all.push(last.clone());
                prop_assert!(!fits(&all, &limits));
            }
        }
    }
}
