//! On which cluster a workload runs, by its two definitions. No I/O.

use api::definition::Definition;

use super::apps::{RECORD_LABEL, Record};
use super::exported::has_persistent_volumes;
use super::inspect::Verdict;
use super::jobs::is_marked;

/// Fields that a move sets itself, or that change while a workload runs.
const OWN_FIELDS: [&str; 6] =
    ["instances", "scaling", "resolvedImages", "schedule", "disabled", "description"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    NotOnTepui,
    /// tepui has a stopped definition, and only the old cluster runs it.
    Prepared,
    OnBoth,
    /// A move has stopped it, and has not started it yet.
    OnNeither,
    Moved,
}

/// Whether a job is enabled, or an app or pod isn't scaled to 0.
fn runs(definition: &Definition) -> bool {
    definition.job().map_or(definition.count().number() != Some(0), |job| job.disabled.get() != Some(&true))
}

impl Standing {
    pub fn of(old: &Definition, new: Option<&Definition>) -> Standing {
        let Some(new) = new else { return Standing::NotOnTepui };
        let is_unfinished =
            |record: Record| !record.is_started && (record.instances > 0 || !record.is_attached());
        match (runs(old), runs(new)) {
            (true, true) => Standing::OnBoth,
            (true, false) => Standing::Prepared,
            (false, false)
                if new.job().is_some_and(is_marked) || Record::of(new).is_some_and(is_unfinished) =>
            {
                Standing::OnNeither
            }
            (false, _) => Standing::Moved,
        }
    }
}

/// Why a prepared definition is not the one that a move would create.
pub(super) fn conflict(verdict: &Verdict) -> Option<String> {
    let is_set_by_move = |field: &str| {
        field.contains(RECORD_LABEL)
            || field.split(['.', '/', '[']).next().is_some_and(|top| OWN_FIELDS.contains(&top))
    };
    let mut fields: Vec<&str> =
        verdict.changed_fields.iter().map(String::as_str).filter(|field| !is_set_by_move(field)).collect();
    if !verdict.refusals.is_empty() {
        fields.push("it refuses the old one");
    }
    // Deleting an app deletes what it has written on tepui.
    let alternative = if has_persistent_volumes(&verdict.definition) { "update" } else { "delete" };
    (verdict.standing() == Standing::Prepared && !fields.is_empty()).then(|| {
        format!(
            "has another definition on tepui ({}); give --edited to use that one, or {alternative} it there",
            fields.join(", ")
        )
    })
}
