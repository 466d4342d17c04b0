//! `tepui migrate move`: plans the named workloads together, and then moves them to tepui one after the other.

use anyhow::Context as _;
use api::PathId;
use api::definition::Definition;
use clap::{ArgMatches, Command};
use client::group_path;
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, provide_tls};
use command_line::print;
use http::{Method, StatusCode};
use serde_json::json;

use super::apps::Options;
use super::clusters::Clusters;
use super::old::OldCluster;
use super::plan::{Consent, Planner};
use super::selection::Inventory;
use super::{ClusterFlags, PaceFlags, PlanFlags, Side, ids_argument, run_steps};

model::flags! {
    pub struct MoveFlags {
        clusters: ClusterFlags,
        pace: PaceFlags,
        plan: PlanFlags,
        /// Start an app on new, empty volumes instead of its data.
        empty: bool,
        /// Use the copies of volumes although they are empty, look partly copied, or have not changed since the app stopped.
        /// Also move a workload that still writes to host paths.
        copied: bool,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<MoveFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Move apps, pods, groups or jobs to tepui, dependencies first").arg(ids_argument().required(true)).after_help(
        "An app starts on tepui, and is scaled to 0 on the old cluster once it is healthy and its routes answer. \
         If it fails, the old one keeps \
         running. An app with persistent volumes takes two runs: the first stops it and says which directories to copy, \
         and the second starts it on them. A job moves with its descendants, between two runs. After an interruption, \
         repeat the command.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    provide_tls();
    let move_flags: MoveFlags = flags.typed();
    let clusters = Clusters::new(flags, OldCluster::read(&move_flags.clusters.old)?)?;
    clusters.old.require_servers()?;

    let options = Options {
        flags,
        masters: &clusters.masters,
        pace: move_flags.pace.read()?,
        starts_empty: move_flags.empty.get()?,
        is_copied: move_flags.copied.get()?,
    };
    let consent = Consent {
        starts_empty: options.starts_empty,
        is_copied: options.is_copied,
        is_forced: options.pace.is_forced,
        stops_first: options.pace.stop_first,
        ..move_flags.plan.read()?
    };
    let ids = all_values(matches, "ids");

    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = inventory.select(&ids)?;
        clusters.require_distinct(&selection).await?;
        let mut planner = Planner::new(&clusters, &inventory, Side::New, consent);
        let entries = planner.plan(&selection).await?;
        planner.approve(&entries)?;

        let mut definitions: Vec<Definition> =
            entries.into_iter().map(|entry| entry.verdict.definition).collect();
        // The definitions of apps and pods come first, followed by the jobs.
        let jobs = definitions.split_off(selection.apps.len());
        for (index, (id, definition)) in selection.apps.iter().zip(definitions).enumerate() {
            create_groups(&clusters, &inventory, id).await?;
            let moved =
                Box::pin(clusters.app(id, &definition)?.move_here(definition, &planner, options)).await;
            let untried_count = selection.apps.len() - index - 1 + jobs.len();
            if moved.is_err() && untried_count > 0 {
                print::note(format_args!("{untried_count} later workloads were not tried"));
            }
            moved.with_context(|| id.clone())?;
            planner.finish(id.as_str());
        }

        for family in &selection.families {
            Box::pin(clusters.jobs().await?.hand_over(
                family,
                Side::New,
                &jobs,
                &planner,
                options.pace.timeout,
            ))
            .await?;
        }
        anyhow::Ok(())
    };
    run_steps(work)
}

/// Creates the groups of an app that have settings of their own, outermost first.
async fn create_groups(clusters: &Clusters, inventory: &Inventory, app: &PathId) -> anyhow::Result<()> {
    for group in inventory.marathon.groups.values().filter(|group| group.id.contains(app)) {
        if clusters.marathon.0.send(Method::GET, &group_path(&group.id), None).await?.status
            == StatusCode::NOT_FOUND
        {
            clusters.marathon.send(Method::POST, "/v2/groups", Some(&json!(group))).await?;
        }
    }
    Ok(())
}
