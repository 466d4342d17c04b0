//! `tepui migrate check`: says for each workload of the old cluster whether it would run on tepui.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{anyhow, ensure};
use clap::{ArgMatches, Command};
use command_line::connection::{Connection, JsonFlag};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, block_on, failed, provide_tls};
use command_line::print;
use serde_json::json;

use super::clusters::Clusters;
use super::inspect::{Row, Verdict};
use super::old::OldCluster;
use super::selection::Inventory;
use super::standing::{Standing, conflict};
use super::{ClusterFlags, DockerDefaultsFlag, ids_argument};

model::flags! {
    pub struct CheckFlags {
        clusters: ClusterFlags,
        docker_defaults: DockerDefaultsFlag,
        json: JsonFlag,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CheckFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Show which apps, pods and jobs of the old cluster would run on tepui").arg(ids_argument()).after_help(
        "Changes nothing. Each workload is `ready`, `differs` in a stated way, or is `blocked`; later it is `moving` or `moved`. Without IDs it checks \
         all. --old_marathon and --old_chronos may also name files with the responses to /v2/groups or /v2/apps, and \
         to /v1/scheduler/jobs. Exit code: 1 if a workload is blocked.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    provide_tls();
    let check_flags: CheckFlags = flags.typed();
    let as_json = flags.json()?;
    let clusters = Clusters::new(flags, OldCluster::read(&check_flags.clusters.old)?)?;
    let adds_docker_defaults = check_flags.docker_defaults.docker_defaults.get()?;
    let masters = Connection::new(flags).masters()?;
    let ids = all_values(matches, "ids");
    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = if ids.is_empty() { inventory.everything() } else { inventory.select(&ids)? };
        let master = masters.leader().await?;
        let verdicts =
            Box::pin(clusters.inspect(master, &inventory, &selection, adds_docker_defaults)).await?;
        let mut rows: Vec<Row> = verdicts.iter().map(row).collect();
        if ids.is_empty() {
            let unread = inventory.marathon.refused.into_iter();
            rows.extend(unread.map(|(entry, why)| Row::new(&entry, "blocked", &[why])));
        }
        ensure!(!rows.is_empty(), "the old cluster has no apps, pods or jobs");
        Ok((rows, most_useful_flags(&verdicts)))
    };
    let (rows, agent_flags) = block_on(async { Box::pin(work).await.map_err(failed) })?;
    if as_json {
        let agent_flags = agent_flags.iter().map(|(flags, count)| json!({"flags": flags, "unblocks": count}));
        print::json(&json!({"workloads": rows, "agent_flags": agent_flags.collect::<Vec<_>>()}))
            .map_err(failed)?;
    } else {
        Row::print_all(&rows).map_err(failed)?;
        for (flags, count) in agent_flags {
            print::note(format_args!("agents with {} would unblock {count}", flags.join(" and ")));
        }
    }
    match rows.iter().filter(|row| row.result == "blocked").count() {
        0 => Ok(ExitCode::SUCCESS),
        blocked => Err(failed(anyhow!("{blocked} of {} are blocked", rows.len()))),
    }
}

/// The table row of a workload. A move that has begun, or a conflict, takes precedence over the check's result.
fn row(verdict: &Verdict) -> Row {
    let (result, reasons) = match (verdict.standing(), conflict(verdict)) {
        (Standing::Moved, _) => ("moved", Vec::new()),
        (Standing::OnBoth, _) => ("moving", vec!["it runs on both clusters".to_owned()]),
        (Standing::OnNeither, _) => ("moving", vec!["it runs on neither cluster".to_owned()]),
        (_, Some(why)) => ("blocked", vec![format!("it {why}")]),
        _ => (verdict.result(), verdict.reasons()),
    };
    Row::new(verdict.definition.id(), result, &reasons)
}

/// Sets of flags, each with the number of workloads that lack exactly these. The largest number comes first.
fn most_useful_flags(verdicts: &[Verdict]) -> Vec<(Vec<String>, usize)> {
    let mut counts: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for verdict in verdicts.iter().filter(|verdict| !verdict.flags.is_empty()) {
        *counts.entry(verdict.flags.iter().map(|flag| format!("--{flag}")).collect()).or_default() += 1;
    }
    let mut flag_sets = Vec::from_iter(counts);
    flag_sets.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    flag_sets
}
