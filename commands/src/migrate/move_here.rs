//! `tepui migrate move`: checks the named workloads, and then moves them to tepui one after the other.

use anyhow::{Context as _, ensure};
use api::PathId;
use api::definition::Definition;
use clap::{ArgMatches, Command};
use client::{Master, group_path};
use command_line::connection::Connection;
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, provide_tls};
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use serde_json::json;

use super::apps::Options;
use super::clusters::Clusters;
use super::inspect::{Inspector, Schedulers, Subject, set_count};
use super::old::OldCluster;
use super::selection::{Inventory, Selection};
use super::standing::{Standing, conflict};
use super::{ClusterFlags, DockerDefaultsFlag, PaceFlags, Side, ids_argument, run_steps};

model::flags! {
    pub struct MoveFlags {
        clusters: ClusterFlags,
        pace: PaceFlags,
        docker_defaults: DockerDefaultsFlag,
        /// Start an app on new, empty volumes instead of its data.
        empty: bool,
        /// Attach volume directories although they are empty, or have not changed since the app stopped.
        copied: bool,
        /// Use the definition that tepui has already, although it differs from the old cluster's.
        edited: bool,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<MoveFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Move apps, pods, groups or jobs to tepui, dependencies first").arg(ids_argument().required(true)).after_help(
        "An app starts on tepui, and is scaled to 0 on the old cluster once it is healthy. If it fails, the old one keeps \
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
    let masters = Connection::new(flags).masters()?;
    let options = Options {
        flags,
        masters: &masters,
        pace: move_flags.pace.read()?,
        starts_empty: move_flags.empty.get()?,
        is_copied: move_flags.copied.get()?,
    };
    let consent = Consent {
        adds_docker_defaults: move_flags.docker_defaults.docker_defaults.get()?,
        starts_empty: options.starts_empty,
        is_edited: move_flags.edited.get()?,
        is_forced: options.pace.is_forced,
    };
    let ids = all_values(matches, "ids");
    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = inventory.select(&ids)?;
        clusters.require_distinct(&selection).await?;
        let master = masters.leader().await?;
        let mut definitions = Box::pin(approve(&clusters, master, &inventory, &selection, consent)).await?;
        // The definitions of apps and pods come first, followed by the jobs.
        let jobs = definitions.split_off(selection.apps.len());
        for (index, (id, definition)) in selection.apps.iter().zip(definitions).enumerate() {
            create_groups(&clusters, &inventory, id).await?;
            let moved = Box::pin(clusters.app(id, &definition)?.move_here(definition, options)).await;
            let untried_count = selection.apps.len() - index - 1 + jobs.len();
            if moved.is_err() && untried_count > 0 {
                print::note(format_args!("{untried_count} later workloads were not tried"));
            }
            moved.with_context(|| id.clone())?;
        }
        for family in &selection.families {
            Box::pin(clusters.jobs().await?.hand_over(family, Side::New, &jobs, options.pace.timeout))
                .await?;
        }
        anyhow::Ok(())
    };
    run_steps(work)
}

/// What the user has agreed to.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag")]
struct Consent {
    adds_docker_defaults: bool,
    starts_empty: bool,
    is_edited: bool,
    is_forced: bool,
}

/// Checks all workloads before the first is touched. Returns the definitions to create, apps and pods first.
async fn approve(
    clusters: &Clusters,
    master: Master,
    inventory: &Inventory,
    selection: &Selection,
    consent: Consent,
) -> anyhow::Result<Vec<Definition>> {
    let verdicts =
        clusters.inspect(master.clone(), inventory, selection, consent.adds_docker_defaults).await?;
    let mut definitions = Vec::new();
    let mut objections = Vec::new();
    for mut verdict in verdicts {
        let id = visible(verdict.definition.id());
        definitions.push(verdict.definition.clone());
        match (verdict.standing(), verdict.existing.clone()) {
            (Standing::NotOnTepui, _) => {}
            (Standing::Prepared, Some(mut edited)) if consent.is_edited => {
                set_count(&mut edited, verdict.definition.count().number().unwrap_or(1));
                let schedulers =
                    Schedulers { marathon: Some(&clusters.marathon), chronos: Some(&clusters.chronos) };
                let subject = Subject { definition: edited, adds_docker_defaults: false, is_running: false };
                verdict =
                    Inspector::new(schedulers, master.clone()).await?.inspect(vec![subject]).await?.remove(0);
            }
            (Standing::Prepared, _) => {
                if let Some(why) = conflict(&verdict) {
                    objections.push(format!("{id} {}", visible(&why)));
                    continue;
                }
            }
            // Nothing may hold up a move that has begun: the workload could be down.
            _ => continue,
        }
        verdict.report();
        if verdict.is_blocked() && !consent.is_forced {
            objections.push(format!("{id} is blocked; --force tries it anyway"));
        } else if !verdict.empty_volumes.is_empty() && !consent.starts_empty {
            objections.push(format!("{id} would start on empty volumes; --empty allows that"));
        }
    }
    ensure!(objections.is_empty(), "nothing was moved: {}", objections.join("\n  "));
    Ok(definitions)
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
