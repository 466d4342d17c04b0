//! Names the stacks that a directory was deployed as, for a user who has forgotten `-p`.

use client::text::visible;
use client::{Master, decoration};
use model::stacks::{Origin, StackRecord};

use crate::progress;

/// Maximum number of stacks that are named.
const MAX_NAMED: usize = 10;

/// Prints them unless `record` says that the stack `name` is deployed.
pub async fn note(master: &Master, name: &str, record: &StackRecord, local: &Origin) {
    if record.last_result.is_some() {
        return;
    }

    let mut records = decoration(Box::pin(master.find_stacks("")).await).unwrap_or_default();
    records.retain(|StackRecord { origin, last_result, .. }| {
        let is_clone = !local.repository.is_empty() && origin.repository == local.repository;
        last_result.is_some() && (is_clone || origin.directory == local.directory)
    });
    let Some(first) = records.first() else { return };

    let names = Vec::from_iter(records.iter().take(MAX_NAMED).map(|other| other.name.as_str())).join(", ");
    let more = if records.len() > MAX_NAMED { " and more" } else { "" };
    progress::note(visible(&format!(
        "tepui: this project is deployed as {names}{more}, not as {name}; if you mean another stack, name it, as in `-p {}`",
        first.name
    )));
}
