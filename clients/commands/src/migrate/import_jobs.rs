//! `tepui job create` with a list of jobs, as Chronos exports it, or with `--dry_run`.

use std::collections::BTreeMap;

use api::definition::{Definition, JobDefinition};
use client::{Chronos, Optional as _};
use command_line::print;
use serde_json::{Value, json};

pub(crate) use super::DockerDefaultsFlag;
use super::docker_defaults;
use super::docker_labels;
use super::inspect::{Inspector, Row, Schedulers, Subject, Verdict};
use super::jobs::{ChronosApi, is_marked, of_response, parents_first};

/// A verdict for each job, without those that have already moved. `jobs` must be sorted parents first.
async fn inspect(
    chronos: &Chronos,
    mut jobs: Vec<JobDefinition>,
    adds_defaults: bool,
) -> anyhow::Result<Vec<Verdict>> {
    let existing = ChronosApi::New(chronos).list().await?.into_iter();
    let existing: BTreeMap<String, Definition> =
        existing.map(|job| (job.name.text(), Definition::Job(job.into()))).collect();
    // A newer export must not replace the jobs that have moved by their disabled originals.
    jobs.retain(|job| {
        let has_moved = is_marked(job) && existing.contains_key(job.name.as_str());
        if has_moved {
            print::note(format_args!(
                "{}: skipped, since `tepui migrate` has moved it",
                print::visible(job.name.as_str())
            ));
        }
        !has_moved
    });

    let subject = |job: JobDefinition| {
        let deployed = existing.get(job.name.as_str());
        // Sending tepui's own list back must not widen privileges.
        let lacks_defaults = deployed.is_some_and(|current| docker_defaults::add(current).is_some());
        let mut definition = Definition::Job(job.into());
        if adds_defaults {
            docker_labels::add(&mut definition, deployed);
        }
        Subject { definition, adds_docker_defaults: adds_defaults && !lacks_defaults }
    };
    let inspector = Inspector::of_scheduler(Schedulers { chronos: Some(chronos), marathon: None }).await;
    let mut verdicts = Box::pin(inspector.inspect(jobs.into_iter().map(subject).collect())).await?;

    // Chronos' dry run assumes that the parents will exist, so they are checked here.
    let mut available: Vec<String> = existing.into_keys().collect();
    for verdict in &mut verdicts {
        let parents = verdict.definition.job().map_or(&[][..], |job| job.parents.items());
        let missing = parents.iter().filter(|parent| !available.contains(parent));
        verdict.refusals.extend(missing.map(|parent| format!("its parent {parent} is missing or refused")));
        if verdict.refusals.is_empty() {
            available.push(verdict.definition.id().to_owned());
        }
    }
    Ok(verdicts)
}

fn read(jobs: Vec<Value>) -> Vec<JobDefinition> {
    parents_first(jobs.into_iter().map(of_response).collect())
}

/// The jobs to create, parents first. Prints what would keep each from running as before.
pub(crate) async fn prepare(
    chronos: &Chronos,
    jobs: Vec<Value>,
    adds_defaults: bool,
) -> anyhow::Result<Vec<Value>> {
    let jobs = read(jobs);
    // A Chronos without dry runs would really create the jobs, so they aren't inspected there.
    if chronos.require_dry_runs().await.if_available()?.is_none() {
        return Ok(jobs.iter().map(JobDefinition::to_json).collect());
    }
    let verdicts = inspect(chronos, jobs, adds_defaults).await?;
    verdicts.iter().filter(|verdict| verdict.refusals.is_empty()).for_each(Verdict::report);
    Ok(verdicts.iter().map(|verdict| verdict.definition.to_json()).collect())
}

/// Prints the result for each job, and fails if one wouldn't run.
pub(crate) async fn dry_run(
    chronos: &Chronos,
    jobs: Vec<Value>,
    adds_defaults: bool,
    as_json: bool,
) -> anyhow::Result<()> {
    chronos.require_dry_runs().await?;
    let verdicts = inspect(chronos, read(jobs), adds_defaults).await?;
    let rows: Vec<Row> = verdicts.iter().map(super::import::dry_row).collect();
    if as_json { print::json(&json!({"jobs": rows})) } else { Row::print_all(&rows) }?;
    super::import::require_success(&rows)
}
