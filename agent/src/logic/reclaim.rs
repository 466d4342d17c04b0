//! Decides which sandboxes of finished tasks make room on a filling disk: the workload that holds most loses its oldest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::stored_logs::service_of;
use model::{FrameworkId, Instant};

use super::effect::RunId;
use super::garbage::Garbage;
use super::state::State;

/// How many of a framework's sandboxes count as its last, since each of its tasks may have another reader.
const LAST_OF_FRAMEWORK: usize = 10;

/// The sandbox of a finished task.
#[derive(Debug)]
pub(crate) struct FinishedSandbox {
    pub(crate) run: Arc<RunId>,
    /// Its app or job. The other tasks of a framework count as one workload.
    service: Option<String>,
    age: Duration,
}

/// What is not deleted.
#[derive(Clone, Copy)]
pub(crate) struct Spared {
    /// The last sandboxes, once they hold no more than this together.
    pub(crate) bytes: u64,
    /// A workload's last sandbox while it is younger. No other sandbox is deleted instead.
    pub(crate) age: Duration,
}

impl State {
    /// The sandboxes that wait for garbage collection.
    pub(crate) fn finished_sandboxes(&self, now: Instant) -> Vec<FinishedSandbox> {
        let describe = |garbage: &Garbage| {
            // A pod's executor has another id than its tasks.
            let log = garbage.logs.as_ref().and_then(|logs| logs.tasks.first());
            let task = log.map_or(garbage.run.task.as_str(), |log| log.task.id.as_str());
            FinishedSandbox {
                run: garbage.run.clone(),
                service: service_of(task),
                age: now.since(garbage.finished),
            }
        };
        self.garbage.iter().map(describe).collect()
    }
}

struct Candidate<'a> {
    sandbox: &'a FinishedSandbox,
    bytes: u64,
    /// What its workload holds once the older sandboxes are gone.
    held: u64,
    is_last: bool,
}

/// The order in which sandboxes are deleted, given their sizes in bytes.
pub(crate) fn deletion_order(mut sandboxes: Vec<(FinishedSandbox, u64)>, spared: Spared) -> Vec<Arc<RunId>> {
    sandboxes.sort_by_key(|(sandbox, _)| Reverse(sandbox.age));

    let mut workloads: BTreeMap<(&FrameworkId, Option<&str>), (u64, usize)> = BTreeMap::new();
    let mut candidates = Vec::new();
    for (sandbox, bytes) in sandboxes.iter().rev() {
        let (held, count) =
            workloads.entry((&sandbox.run.framework, sandbox.service.as_deref())).or_default();
        *held += bytes;
        *count += 1;
        let last = if sandbox.service.is_some() { 1 } else { LAST_OF_FRAMEWORK };
        candidates.push(Candidate { sandbox, bytes: *bytes, held: *held, is_last: *count <= last });
    }
    candidates.sort_by_key(|candidate| Reverse((candidate.held, candidate.sandbox.age)));

    let mut remaining: u64 = workloads.values().map(|(held, _)| held).sum();
    let mut order = Vec::new();
    for Candidate { sandbox, bytes, is_last, .. } in candidates {
        if remaining <= spared.bytes || (is_last && sandbox.age < spared.age) {
            break;
        }
        remaining -= bytes;
        order.push(sandbox.run.clone());
    }
    order
}

#[cfg(test)]
mod tests {
    use model::ContainerId;

    use super::*;

    /// Takes a service (empty for none), an age in seconds and a size for each sandbox.
    fn order(sandboxes: &[(&str, u64, u64)], spared: Spared) -> String {
        let sandboxes = sandboxes.iter().map(|&(service, age, bytes)| {
            let run = Arc::new(RunId::of_client(ContainerId::new(format!("{service}{age}").as_str())));
            let service = if service.is_empty() { None } else { Some(service.to_owned()) };
            (FinishedSandbox { run, service, age: Duration::from_secs(age) }, bytes)
        });
        let runs = deletion_order(sandboxes.collect(), spared);
        runs.iter().map(|run| run.container.as_str()).collect::<Vec<_>>().join(" ")
    }

    const NOTHING: Spared = Spared { bytes: 0, age: Duration::ZERO };
    const SANDBOXES: [(&str, u64, u64); 5] =
        [("job", 900, 1), ("loop", 2, 40), ("web", 500, 50), ("loop", 3, 40), ("loop", 1, 40)];

    #[test]
    fn the_workload_that_holds_most_loses_its_oldest() {
        assert_eq!(order(&SANDBOXES, NOTHING), "loop3 loop2 web500 loop1 job900");
        assert_eq!(order(&[("a", 1, 5), ("b", 2, 5)], NOTHING), "b2 a1");
    }

    #[test]
    fn nobody_pays_for_output_that_may_still_be_read() {
        let spared = Spared { age: Duration::from_secs(60), ..NOTHING };
        assert_eq!(order(&SANDBOXES, spared), "loop3 loop2 web500");

        let tasks: Vec<_> = (1..=12).map(|age| ("", age, 40)).collect();
        assert_eq!(order(&tasks, spared), "12 11");
    }

    #[test]
    fn logs_that_would_free_too_little_stay() {
        let spared = Spared { bytes: 2, ..NOTHING };
        assert_eq!(order(&SANDBOXES, spared), "loop3 loop2 web500 loop1");
        assert_eq!(order(&[("a", 1, 1), ("b", 2, 1), ("c", 3, 1)], spared), "c3");
    }
}
