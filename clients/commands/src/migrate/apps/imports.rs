//! The data of an app with named volumes: asks for an import after the stop, and accepts only that.

use anyhow::bail;
use api::PathId;
use client::Masters;
use command_line::print::{self, visible};
use model::text::shell_word;
use model::volumes::VolumeRecord;
use stack::logic::volumes::records::Records;

use super::Options;
use super::steps::Record;

async fn fetch_copies(record: &Record, masters: &Masters) -> anyhow::Result<Vec<VolumeRecord>> {
    if record.imports.is_empty() {
        return Ok(Vec::new());
    }
    let records = Box::pin(Records::fetch(&masters.leader().await?)).await?;
    Ok(records.all().filter(|copy| record.imports.contains(&copy.path)).cloned().collect())
}

/// A name of a copy that each import changes.
fn version(copy: &VolumeRecord) -> String {
    format!("{}.{}", copy.id, copy.generation)
}

/// Prints the commands that import the volumes. Returns [`Record::outdated_imports`].
pub(super) async fn request(app: &PathId, record: &Record, masters: &Masters) -> anyhow::Result<Vec<String>> {
    let copies = fetch_copies(record, masters).await?;
    for path in &record.imports {
        let is_shared = |copy: &VolumeRecord| {
            copy.path == *path && copy.workloads.iter().any(|workload| workload != app.as_str())
        };
        let request = if copies.iter().any(is_shared) {
            format!(
                "an import of {path} would replace what others have written on tepui; --copied keeps that"
            )
        } else {
            format!("archive its volume now, and run `tepui volume import {} ARCHIVE`", shell_word(path))
        };
        print::note(visible(&format!("{app}: {request}")));
    }
    Ok(copies.iter().map(version).collect())
}

/// Fails unless each volume was imported after the stop, or the user vouches for it.
pub(super) async fn require_current(record: &Record, options: Options<'_>) -> anyhow::Result<()> {
    let copies = fetch_copies(record, options.masters).await?;
    for path in &record.imports {
        let is_current = |copy: &VolumeRecord| {
            copy.path == *path
                && !copy.is_lost()
                && (options.is_copied || !record.outdated_imports.contains(&version(copy)))
        };
        if !copies.iter().any(is_current) {
            bail!(
                "it stays stopped: {} was not imported since the app stopped; import it, or give --copied if it is \
                 current. `tepui migrate back` starts it on the old cluster",
                visible(path)
            );
        }
    }
    Ok(())
}
