//! On which cluster a workload runs, by its two definitions. No I/O.

use api::definition::Definition;

use super::apps::Record;
use super::jobs::is_marked;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MigrationStage {
    NotOnTepui,
    /// tepui has a stopped definition, and only the old cluster runs it.
    Prepared,
    OnBoth,
    /// A move has stopped it, and has not started it yet.
    OnNeither,
    Moved,
}

/// Whether a job is enabled, or an app or pod isn't scaled to 0.
pub(super) fn runs(definition: &Definition) -> bool {
    definition.job().map_or(definition.count().number() != Some(0), |job| job.disabled.get() != Some(&true))
}

impl MigrationStage {
    pub fn of(old: &Definition, new: Option<&Definition>) -> MigrationStage {
        let Some(new) = new else { return MigrationStage::NotOnTepui };
        let is_unfinished =
            |record: Record| !record.is_started && (record.instances > 0 || !record.is_attached());
        match (runs(old), runs(new)) {
            (true, true) => MigrationStage::OnBoth,
            (true, false) => MigrationStage::Prepared,
            (false, false)
                if new.job().is_some_and(is_marked) || Record::of(new).is_some_and(is_unfinished) =>
            {
                MigrationStage::OnNeither
            }
            (false, _) => MigrationStage::Moved,
        }
    }
}
