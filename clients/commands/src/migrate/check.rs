//! `tepui migrate check`: says for each workload of the old cluster whether it would run on tepui.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{anyhow, ensure};
use clap::{ArgMatches, Command};
use client::room::Places;
use command_line::connection::JsonFlag;
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, block_on, failed, provide_tls};
use command_line::print;
use serde_json::json;

use super::clusters::Clusters;
use super::inspect::Row;
use super::old::OldCluster;
use super::plan::{Consent, Entry, Planner};
use super::selection::Inventory;
use super::standing::MigrationStage;
use super::{ClusterFlags, PlanFlags, Side, ids_argument};

model::flags! {
    pub struct CheckFlags {
        clusters: ClusterFlags,
        plan: PlanFlags,
        json: JsonFlag,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CheckFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Show which apps, pods and jobs of the old cluster would run on tepui").arg(ids_argument()).after_help(
        "Changes nothing. It places all workloads together, in the order of their move. \
         Each workload is `ready`, `differs` in a stated way, or is `blocked`; later it is `moving` or `moved`. Without IDs it checks \
         all. --old_marathon and --old_chronos may also name files with the responses to /v2/groups or /v2/apps, and \
         to /v1/scheduler/jobs. Exit code: 1 if a workload is blocked.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    provide_tls();
    let check_flags: CheckFlags = flags.typed();
    let as_json = flags.json()?;
    let clusters = Clusters::new(flags, OldCluster::read(&check_flags.clusters.old)?)?;
    let consent = check_flags.plan.read()?;
    let ids = all_values(matches, "ids");

    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = if ids.is_empty() { inventory.everything() } else { inventory.select(&ids)? };
        let entries = Planner::new(&clusters, &inventory, Side::New, consent).plan(&selection).await?;
        let mut rows: Vec<Row> = entries.iter().map(|entry| row(entry, consent)).collect();
        if ids.is_empty() {
            rows[..selection.apps.len()].sort_by_key(|row| api::PathId::new(&row.id));
            let unread = inventory.marathon.refused.into_iter();
            rows.extend(unread.map(|(entry, why)| Row::new(&entry, "blocked", &[why])));
        }
        ensure!(!rows.is_empty(), "the old cluster has no apps, pods or jobs");
        Ok((rows, entries))
    };
    let (rows, entries) = block_on(async { Box::pin(work).await.map_err(failed) })?;

    let agent_flags = most_useful_flags(&entries);
    let steps: Vec<PlannedMove<'_>> =
        entries.iter().filter_map(|entry| PlannedMove::of(entry, consent)).collect();
    if as_json {
        let agent_flags = agent_flags.iter().map(|(flags, count)| json!({"flags": flags, "unblocks": count}));
        print::json(
            &json!({"workloads": rows, "plan": steps, "agent_flags": agent_flags.collect::<Vec<_>>()}),
        )
        .map_err(failed)?;
    } else {
        Row::print_all(&rows).map_err(failed)?;
        for (step, number) in steps.iter().zip(1..) {
            print::note(print::visible(&format!("step {number}: {}", step.describe())));
        }
        for (flags, count) in agent_flags {
            print::note(format_args!("agents with {} would unblock {count}", flags.join(" and ")));
        }
    }

    match rows.iter().filter(|row| row.result == "blocked").count() {
        0 => Ok(ExitCode::SUCCESS),
        blocked => Err(failed(anyhow!("{blocked} of {} are blocked", rows.len()))),
    }
}

/// An app or a pod that the plan has placed.
#[derive(serde::Serialize)]
struct PlannedMove<'a> {
    id: &'a str,
    stop_first: bool,
    instances: &'a Places,
}

impl PlannedMove<'_> {
    fn of(entry: &Entry, consent: Consent) -> Option<PlannedMove<'_>> {
        let instances = entry.verdict.places.as_ref()?;
        if instances.is_empty() || entry.verdict.is_blocked() || entry.conflict(Side::New, consent).is_some()
        {
            return None;
        }
        Some(PlannedMove { id: entry.old.id(), stop_first: entry.stops_first(consent), instances })
    }

    fn describe(&self) -> String {
        let places: Vec<String> =
            self.instances.iter().map(|(host, count)| format!("{count} on {host}")).collect();
        let order = if self.stop_first { "stops first, then starts" } else { "starts" };
        format!("{} {order} {}", self.id, places.join(", "))
    }
}

/// The table row of a workload. A conflict, or a move that has begun, takes precedence over the check's result.
fn row(entry: &Entry, consent: Consent) -> Row {
    let (result, reasons) = match (entry.standing(), entry.conflict(Side::New, consent)) {
        (MigrationStage::OnBoth, Some(why)) => {
            ("blocked", vec![format!("it runs on both clusters, and {why}")])
        }
        (_, Some(why)) => ("blocked", vec![format!("it {why}")]),
        (MigrationStage::Moved, _) if entry.changed_fields.is_empty() => ("moved", Vec::new()),
        (MigrationStage::Moved, _) => (
            "moved",
            vec![format!("the old cluster has another definition ({})", entry.changed_fields.join(", "))],
        ),
        (MigrationStage::OnBoth, _) => ("moving", vec!["it runs on both clusters".to_owned()]),
        (MigrationStage::OnNeither, _) => ("moving", vec!["it runs on neither cluster".to_owned()]),
        _ => (entry.verdict.result(), entry.verdict.reasons()),
    };
    Row::new(entry.old.id(), result, &reasons)
}

/// Sets of flags, each with the number of workloads that lack exactly these. The largest number comes first.
fn most_useful_flags(entries: &[Entry]) -> Vec<(Vec<String>, usize)> {
    let mut counts: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for verdict in entries.iter().map(|entry| &entry.verdict).filter(|verdict| !verdict.flags.is_empty()) {
        *counts.entry(verdict.flags.iter().map(|flag| format!("--{flag}")).collect()).or_default() += 1;
    }
    let mut flag_sets = Vec::from_iter(counts);
    flag_sets.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    flag_sets
}
