//! `tepui app rollback`: returns an app to an earlier definition.

use std::time::Duration;

use api::PathId;
use clap::{ArgMatches, Command};
use client::Marathon;
use command_line::connection::{self, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use command_line::print::visible;
use model::cluster_images::split;
use model::image_pull::RESOLVED_FIELD;
use serde_json::Value;

use super::definition::Changes;
use super::deployment::ChangeFlags;
use super::update::{DryRunFlag, Update, execute};
use super::{app_argument, app_or_service};
use crate::cluster_images::registry::Registry;

/// A registry that doesn't respond must not prevent a rollback.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

model::shared_flags! {
    /// Return to this version, one of those that `tepui app show` lists. The number of instances stays.
    pub ToVersionFlag: Option<String>,
}

model::flags! {
    pub struct RollbackFlags {
        marathon: MarathonFlag,
        to_version: ToVersionFlag,
        dry_run: DryRunFlag,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RollbackFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Roll back an app's current deployment, or else return to its previous definition")
        .arg(app_argument())
        .after_help("Example: tepui app rollback web")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: RollbackFlags = flags.typed();
    let update = match own.to_version.text().map(str::trim) {
        Some(version) => Update::ToVersion { version: version.to_owned(), changes: Changes::default() },
        None => Update::Rollback,
    };
    execute(flags, &app_or_service(flags, matches)?, update, false, "")
}

/// Refuses an earlier definition if the servers no longer have one of its images.
pub(super) async fn require_images(
    flags: &Flags,
    marathon: &Marathon,
    id: &PathId,
    app: &Value,
) -> anyhow::Result<()> {
    if let Ok(Some(name)) =
        tokio::time::timeout(LOOKUP_TIMEOUT, find_deleted_image(flags, marathon, app)).await
    {
        anyhow::bail!(
            "can't roll back {id}: that version's image {} was pruned or deleted. Deploy its sources again with \
             `tepui apply`, or give --force if the agents still hold it",
            visible(name)
        );
    }
    Ok(())
}

async fn find_deleted_image<'a>(flags: &Flags, marathon: &Marathon, app: &'a Value) -> Option<&'a str> {
    let container = &app["container"];
    let volumes = container["volumes"].as_array().into_iter().flatten();
    for name in volumes.chain([&container["docker"]]).filter_map(|part| part["image"].as_str()) {
        let Some((repository, target)) = split(name) else { continue };
        let pinned = app[RESOLVED_FIELD][name]["digest"].as_str().filter(|digest| !digest.is_empty());
        let master = Box::pin(marathon.registration(None)).await.ok()?.master;
        let registry = Box::pin(Registry::find(flags, &master)).await.ok()??;
        if registry.lacks(repository, pinned.unwrap_or(target)).await {
            return Some(name);
        }
    }
    None
}
