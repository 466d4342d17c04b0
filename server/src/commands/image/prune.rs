//! `tepui image prune`: removes images and layers that aren't needed.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use agent::service::{Paths, images_of_residents};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, failed};
use command_line::{connection, print};
use commands::cluster_images::PruneScope;
use images::{ImageStore, PrunePolicy, PruneReport};
use model::shared_flags as shared;
use serde_json::json;

use super::store_flags::StoreFlags;

model::flags! {
    pub struct PruneFlags {
        store: StoreFlags,
        docker_registry: shared::DockerRegistry,
        scope: PruneScope,
        /// Also remove images that have not been used for this long, such as 7days.
        unused_for: Option<Duration>,
        json: connection::JsonFlag,
    }
}

pub const TABLE: FlagSet = FlagSet::of::<PruneFlags>();

/// Prunes the store at `root` and prints what was removed.
pub async fn run(store: &ImageStore, root: &Path, flags: &Flags) -> Result<(), CommandError> {
    let prune_flags: PruneFlags = flags.typed();
    let all = prune_flags.scope.all.get()?;
    let dry_run = prune_flags.scope.dry_run.get()?;
    let unused_for = if all { Some(Duration::ZERO) } else { prune_flags.unused_for.get()? };

    // A database that a full disk has stopped has no container, and no room to pull its image again.
    let work_dirs = root.parent().into_iter().chain(prune_flags.store.work_dir.text().map(Path::new));
    let needed: Vec<String> =
        work_dirs.flat_map(|work_dir| images_of_residents(&Paths::new(work_dir))).collect();
    let keep = needed.iter().filter_map(|name| store.name(name).ok()).collect();
    let policy = PrunePolicy { unused_for, keep, dry_run, ..PrunePolicy::default() };

    let report = store.prune(policy).await.map_err(failed)?;
    if flags.json()? {
        let value = json!({
            "names": report.names,
            "in_use": report.in_use,
            "layers": report.layers,
            "bytes": report.bytes,
            "partial_bytes": report.partial_bytes,
            "dry_run": dry_run,
        });
        return print::json(&value).map_err(failed);
    }

    let mut out = print::Stdout;
    report_lines(&report, dry_run).iter().try_for_each(|line| writeln!(out, "{line}")).map_err(failed)?;
    if unused_for.is_none() {
        print::note("images were kept; --all also removes images that no container uses");
    } else if !needed.is_empty() {
        print::note(
            "apps and jobs with a volume on this host keep their images; `tepui image delete` removes one",
        );
    }
    Ok(())
}

fn report_lines(report: &PruneReport, dry_run: bool) -> Vec<String> {
    let verb = if dry_run { "would remove" } else { "removed" };
    let mut lines: Vec<String> = report.names.iter().map(|name| format!("{verb} {name}")).collect();
    lines.extend(report.in_use.iter().map(|name| format!("kept {name}: it is in use")));
    let bytes = print::bytes(report.bytes + report.partial_bytes);
    lines.push(format!("{verb} {} images and {} layers, {bytes}", report.names.len(), report.layers));
    lines
}
