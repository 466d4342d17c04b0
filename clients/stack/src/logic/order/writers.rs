//! Finds the old versions that must not run beside a one-shot job. What they write to its volume would be missing from
//! the data that it converts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::definition::Definition;
use compose::stack::{Kind, Object};

use crate::logic::health::broken::needs_dependencies;
use crate::logic::placement::capacity::updates_start_first;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::removal::Stop;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// A deployed app that stops before jobs run, or that an interrupted deploy has stopped for them.
#[derive(Debug)]
pub struct Writer {
    pub stop: Stop,
    /// The id of the app that replaces it: the same, unless the service was renamed.
    pub successor: String,
    /// The one-shot jobs that the successor waits for, and that mount a volume to which the old version writes.
    pub jobs: BTreeSet<String>,
    /// If it is stopped already, the deployed jobs that may still run, by id.
    pub interrupted: Option<BTreeMap<String, Definition>>,
}

pub fn find(plan: &Plan, snapshot: &Snapshot) -> Vec<Writer> {
    let mut writers = Vec::new();
    for (app, action) in plan.steps().filter(|(app, _)| app.kind == Kind::App) {
        if action.is_change() {
            writers.extend(writer(
                plan,
                snapshot,
                &Key::of(app),
                app,
                needs_dependencies(app, action, false),
            ));
        }
        // With a second successor, its return could put it beside that one.
        for old in plan.predecessors.iter().filter(|old| old.successor == app.id && old.users.len() == 1) {
            writers.extend(writer(plan, snapshot, &old.stop.key, app, true));
        }
    }
    writers
}

/// `is_replaced`: the `successor` is a new version of the app at `key`, and doesn't only scale it.
fn writer(
    plan: &Plan,
    snapshot: &Snapshot,
    key: &Key,
    successor: &Object,
    is_replaced: bool,
) -> Option<Writer> {
    let old = &snapshot.objects.get(key)?.definition;
    let interrupted: Option<BTreeMap<String, Definition>> = old.stopped_for().map(|marked| {
        // A resumed deploy may have run other jobs than the mark has.
        let may_run = |key: &&Key| {
            let job = &snapshot.objects[*key].definition;
            key.kind == Kind::Job
                && (marked.contains(&key.id.as_str()) || (!job.is_scheduled_service() && writes_to(old, job)))
        };
        let jobs = snapshot.owned_by(&plan.stack.name).filter(may_run);
        jobs.map(|key| (key.id.clone(), snapshot.objects[key].definition.clone())).collect()
    });
    let stops_first = is_replaced && old.count() != 0.into() && !updates_start_first(&successor.definition);
    if !stops_first && interrupted.is_none() {
        return None;
    }

    let awaited = plan.stack.prerequisites(&successor.id);
    let is_in_conflict =
        |job: &&Object| job.one_shot && awaited.contains(job.id.as_str()) && writes_to(old, &job.definition);
    let jobs: BTreeSet<String> =
        plan.stack.objects.iter().filter(is_in_conflict).map(|job| job.id.clone()).collect();
    if jobs.is_empty() && interrupted.is_none() {
        return None;
    }
    Some(Writer { stop: Stop::of(key, snapshot), successor: successor.id.clone(), jobs, interrupted })
}

/// Whether an app may write to a named volume or a host path that a job mounts.
fn writes_to(app: &Definition, job: &Definition) -> bool {
    let mut writing = app.clone();
    if let Some(volumes) = writing.container_mut().and_then(|container| container.volumes.get_mut()) {
        volumes.retain(|volume| volume.mode.as_str() != "RO");
    }

    let mounted = job.named_volumes();
    let overlaps = |written: &str| {
        job.host_paths()
            .any(|(path, _)| Path::new(path).starts_with(written) || Path::new(written).starts_with(path))
    };
    writing.named_volumes().iter().any(|path| mounted.contains(path))
        || app.written_host_paths().any(overlaps)
}
