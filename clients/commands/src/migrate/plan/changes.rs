//! Compares a workload's definitions on the two clusters. A dry run does that, since only the scheduler knows which
//! formats and defaults mean the same.

use api::definition::Definition;

use super::super::apps::RECORD_LABEL;
use super::super::docker_defaults;
use super::super::docker_labels;
use super::super::inspect::{Inspector, Verdict};
use super::super::jobs::next_run;
use super::host_paths;

/// Fields that a move sets itself, or that change while a workload runs.
const OWN_FIELDS: [&str; 6] =
    ["instances", "scaling", "resolvedImages", "schedule", "disabled", "description"];

/// The fields that differ, apart from what a move adds.
pub(super) async fn compare(
    inspector: &Inspector<'_>,
    old: &Definition,
    new: &Definition,
) -> anyhow::Result<Vec<String>> {
    let mut moved = match docker_defaults::add(old) {
        Some(widened) if docker_defaults::add(new).is_none() => widened,
        _ => old.clone(),
    };
    docker_labels::add(&mut moved, Some(new));
    host_paths::copy_pin(new, &mut moved);
    if let Some(record) = new.label(RECORD_LABEL) {
        moved.set_label(RECORD_LABEL, record);
    }

    let mut verdict = Verdict::new(moved);
    inspector.dry_run(&mut verdict, 0, &[]).await?;
    let mut fields = verdict.changed_fields;
    fields.retain(|field| field.split(['.', '/', '[']).next().is_none_or(|top| !OWN_FIELDS.contains(&top)));

    let next_runs = old.job().and_then(next_run).zip(new.job().and_then(next_run));
    let has_other_runs = next_runs
        .is_some_and(|(old_run, new_run)| old_run != new_run || repetitions(old) != repetitions(new));
    if period(old) != period(new) || has_other_runs {
        fields.push("schedule".to_owned());
    }
    if !verdict.refusals.is_empty() {
        fields.push("tepui refuses the old one".to_owned());
    }
    Ok(fields)
}

/// The part of a job's schedule that its runs don't change.
fn period(definition: &Definition) -> Option<String> {
    Some(definition.job()?.schedule.as_str().rsplit('/').next()?.trim().to_ascii_uppercase())
}

/// The number of runs that a job has left; none if they don't end.
fn repetitions(definition: &Definition) -> Option<u64> {
    definition.job()?.schedule.as_str().trim().split('/').next()?.get(1..)?.parse().ok()
}
