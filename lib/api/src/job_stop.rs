//! Tells a deploy's stop of a service from a user's. The deploy stops it for the one-shot jobs that use its volumes, and
//! names those in [`STOPPED_FOR_VOLUME_LABEL`](crate::labels::STOPPED_FOR_VOLUME_LABEL).

const PREFIX: &str = "jobs:";

/// The value of the label.
pub fn mark(jobs: &[&str]) -> String {
    format!("{PREFIX}{}", jobs.join(","))
}

/// The names of the jobs in a value of the label. `None` if an operation on a volume has set it.
pub fn jobs(mark: &str) -> Option<Vec<&str>> {
    Some(mark.strip_prefix(PREFIX)?.split(',').collect())
}
