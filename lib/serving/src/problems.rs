//! The current problems of this process, for code that does I/O. Like the log, the list is shared by all components.
//!
//! An agent sends it to the master, and a server to the server that answers `tepui status`. Pure logic doesn't use it:
//! its problems are derived from its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

pub use model::problems::{Problem, ProblemKind, ProblemList, Severity, Subject};

static BY_SOURCE: Mutex<BTreeMap<String, Vec<Problem>>> = Mutex::new(BTreeMap::new());

/// Replaces the problems of a source, such as `"scheduled backup"`. Logs those that are new or resolved.
pub fn set(source: &str, problems: impl IntoIterator<Item = Problem>) {
    let problems: Vec<Problem> = problems.into_iter().collect();
    let mut by_source = BY_SOURCE.lock().unwrap_or_else(PoisonError::into_inner);
    let previous = by_source.remove(source).unwrap_or_default();
    if previous != problems {
        for problem in difference(&problems, &previous) {
            tracing::warn!(kind = %problem.kind, "{problem}");
        }
        for problem in difference(&previous, &problems) {
            tracing::info!(kind = %problem.kind, "resolved: {}", problem.subject);
        }
    }
    if !problems.is_empty() {
        by_source.insert(source.to_owned(), problems);
    }
}

/// Removes the problems of a source.
pub fn clear(source: &str) {
    set(source, None);
}

/// Reports that ZooKeeper has lost a store, such as `marathon`, or without a cause that it is back.
pub fn set_empty_store(store: &str, cause: Option<&str>, remedy: &str) {
    let subject = Subject::new("store", store);
    set(
        &store_source(store),
        cause.map(|cause| Problem::critical(ProblemKind::StoreEmpty, subject, cause, remedy)),
    );
}

/// The problem that [`set_empty_store`] has reported.
pub fn empty_store(store: &str) -> Option<Problem> {
    locking::lock(&BY_SOURCE).get(&store_source(store))?.first().cloned()
}

fn store_source(store: &str) -> String {
    format!("records of {store}")
}

/// The problems of all sources.
pub fn current() -> ProblemList {
    locking::lock(&BY_SOURCE).values().flatten().cloned().chain(ended_loops()).collect()
}

/// A problem for each permanent task of this process that has crashed.
pub fn ended_loops() -> impl Iterator<Item = Problem> {
    background::ended_loops().into_iter().map(|name| {
        Problem::critical(
            ProblemKind::LoopEnded,
            Subject::new("background task", name),
            "it has crashed, and its work is no longer done",
            "restart tepui on that host, and report the panic in its log as a bug",
        )
    })
}

/// The problems whose kind and subject are not among `others`. Causes may contain numbers that keep changing.
fn difference<'a>(problems: &'a [Problem], others: &[Problem]) -> Vec<&'a Problem> {
    let other_keys: BTreeSet<_> = others.iter().map(|other| (other.kind.as_str(), &other.subject)).collect();
    problems
        .iter()
        .filter(|problem| !other_keys.contains(&(problem.kind.as_str(), &problem.subject)))
        .collect()
}
