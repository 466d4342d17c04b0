//! `tepui status`: the state of a cluster on one screen.
//!
//! The server that gets the request probes all others, so the command needs one address and no leader.

mod daemons;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::anyhow;
use authority::{Ensemble, Storage};
use clap::{ArgMatches, Command};
use client::status::{NOTIFY_TEST_PATH, ReceiverTest, STATUS_PATH, Status, TestOutcome, is_serving};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags, NoCluster};
use command_line::connection::{ChronosFlag, Connection, MarathonFlag, MasterFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, TextTable, visible};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use model::problems::{Problem, Severity};
use model::time::rounded_duration;
use serde_json::json;

model::flags! {
    struct StatusFlags {
        /// Also exit with 1 for warnings, such as a single app that is down.
        strict: bool,
        /// Make each server try its --notify_url and --heartbeat_url, and show their responses instead of the status.
        notify_test: bool,
        cluster: ClusterApiFlags,
        master: MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
    }
}

const FLAGS: FlagSet = FlagSet::of::<StatusFlags>();
/// Most lines for one kind of problem.
const MAX_LINES: usize = 10;
/// Most hosts that are named for one version.
const MAX_HOSTS: usize = 10;

pub fn describe(command: Command) -> Command {
    FLAGS.add_to(command.about("Show the state of a cluster, and what needs attention")).after_help(
        "Exits with 1 for an outage of the cluster or a host, or a risk to data. The failure of a single workload is a \
         warning. Advice changes no exit code. Members of teams see the problems of their own workloads. For `tepui dev` \
         and separate daemons, it lists only the problems.",
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let as_json = flags.json()?;
    let StatusFlags { strict, notify_test, cluster, .. } = flags.typed();
    let is_strict = strict.get()?;
    let needs_server = notify_test.get()? || cluster.work_dir.is_given();

    let cluster = match ClusterApi::connect(&flags) {
        Err(CommandError::Failed(error)) if error.is::<NoCluster>() && !needs_server => {
            let (master, list) =
                block_on(daemons::fetch(Connection::new(&flags)))?.ok_or_else(|| failed(error))?;
            let text =
                format!("Master: {master}, of `tepui dev` or separate daemons\n{}", sections(&list.problems));
            print::result(as_json, &json!(list), &text).map_err(failed)?;
            return Ok(exit_code(&list.problems, is_strict));
        }
        result => result?,
    };
    if notify_test.get()? {
        return test_receivers(&cluster, as_json);
    }

    let status = block_on(async { Box::pin(fetch(&cluster, &flags)).await.map_err(failed) })?;
    print::result(as_json, &json!(status), &screen(&status)).map_err(failed)?;
    Ok(exit_code(&status.problems, is_strict))
}

/// Fetches the status from a server that reaches the leader, if there is one. The choice of the gateway isn't enough,
/// since a server that is cut off remembers its leader for a session timeout.
async fn fetch(cluster: &ClusterApi, flags: &Flags) -> anyhow::Result<Status> {
    let first: Status = cluster.get(STATUS_PATH).await?;
    if first.leader.is_some() || cluster.view().servers.len() < 2 {
        return Ok(first);
    }

    let others = cluster.other_gateways(flags);
    let mut answers: FuturesUnordered<_> =
        others.iter().map(|other| other.get::<Status>(STATUS_PATH)).collect();
    while let Some(answer) = answers.next().await {
        if let Ok(status) = answer
            && status.leader.is_some()
        {
            return Ok(status);
        }
    }
    Ok(first)
}

fn exit_code(problems: &[Problem], is_strict: bool) -> ExitCode {
    let has_failed =
        problems.iter().any(|problem| problem.is_critical() || (is_strict && !problem.is_advice()));
    if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn test_receivers(cluster: &ClusterApi, as_json: bool) -> CommandResult {
    let tests: Vec<ReceiverTest> =
        block_on(async { cluster.post(NOTIFY_TEST_PATH, &json!({})).await.map_err(failed) })?;
    let mut table = TextTable::new(&["SERVER", "FLAG", "RESULT"]).with_whole_last_column();
    for test in &tests {
        let result = match test.outcome {
            TestOutcome::Delivered => format!("delivered: {}", test.details),
            TestOutcome::Unset => "not set".to_owned(),
            TestOutcome::Failed => format!("failed: {}", test.details),
        };
        table.row([test.server.clone(), format!("--{}", test.flag), result]);
    }
    print::result(as_json, &json!({"tests": tests}), table.text(usize::MAX).trim_end()).map_err(failed)?;
    if cluster.view().is_rehearsal() {
        return Err(failed(anyhow!("this cluster is a rehearsal, which sends no notifications")));
    }
    if tests.iter().all(|test| test.outcome == TestOutcome::Unset) {
        return Err(failed(anyhow!(
            "no server has a receiver; run `tepui server --install --notify_url=URL` on each"
        )));
    }
    let has_failed = tests.iter().any(|test| test.outcome == TestOutcome::Failed);
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// The text of `tepui status`: a summary, and then the problems.
pub fn screen(status: &Status) -> String {
    let mut lines = if status.is_restricted {
        vec!["Showing your own workloads. The servers' state needs the role view at /.".to_owned()]
    } else {
        summary(status)
    };
    if status.rehearsal.is_some() {
        lines.insert(0, "REHEARSAL: this is a restored copy of the cluster, not production.\n".to_owned());
    }
    lines.push(sections(&[status.problems.as_slice(), &status.advice].concat()));
    lines.join("\n")
}

/// The problems under a heading for each severity.
fn sections(problems: &[Problem]) -> String {
    let mut lines = Vec::new();
    if problems.is_empty() {
        lines.push("\nNothing needs attention.".to_owned());
    }

    for section in problems.chunk_by(|a, b| a.severity == b.severity) {
        let heading = match section[0].severity {
            Severity::Critical => "Needs attention",
            Severity::Warning => "Warnings",
            Severity::Advice => "Advice",
        };
        lines.push(format!("\n{heading}:"));

        for same_kind in section.chunk_by(|a, b| a.kind == b.kind) {
            lines.extend(
                same_kind
                    .iter()
                    .take(MAX_LINES)
                    .map(|problem| format!("- {}", visible(&problem.to_string()))),
            );
            if same_kind.len() > MAX_LINES {
                lines.push(format!("- {} more of this kind; --json lists them", same_kind.len() - MAX_LINES));
            }
        }
    }
    lines.join("\n")
}

/// The table of servers, followed by a line each for leader, storage, agents, certificates, backup and versions.
fn summary(status: &Status) -> Vec<String> {
    let mut table = TextTable::new(&["SERVER", "NAME", "STATE", "ZOOKEEPER"]);
    for server in &status.servers {
        let zookeeper = server.zookeeper.clone().unwrap_or_else(|| "-".to_owned());
        table.row([server.address.to_string(), server.name.clone(), server.state.clone(), zookeeper]);
    }

    let agents = status.agents.map(|agents| format!("{} of {} ready", agents.ready, agents.total));
    let certificate = status.next_certificate.as_ref().map(|certificate| {
        let remaining = rounded_duration(certificate.until.saturating_sub(status.time));
        format!("valid for at least {remaining} ({})", certificate.address)
    });
    let backup = status.last_backup.as_ref().map(|backup| {
        let schedule = backup.interval.map(|seconds| format!(", every {}", rounded_duration(seconds)));
        let age = rounded_duration(status.time.saturating_sub(backup.time));
        format!("{age} ago on {}{}", backup.server, schedule.unwrap_or_default())
    });

    let mut lines = vec![table.text(usize::MAX)];
    for (name, value, missing) in [
        ("Leader:", status.leader.map(|leader| leader.to_string()), "none"),
        ("Storage:", Some(storage(status)), ""),
        ("Agents:", agents, "unknown"),
        ("Certificates:", certificate, "unknown"),
        ("Last backup:", backup, "never"),
    ] {
        lines.push(format!("{name:14}{}", visible(value.as_deref().unwrap_or(missing))));
    }
    lines.extend(versions(status).iter().map(|line| format!("{:14}{}", "Version:", visible(line))));
    lines
}

/// One line for each version, with its hosts. The unknown one comes last.
fn versions(status: &Status) -> Vec<String> {
    let mut hosts_by_version = BTreeMap::<Reverse<Option<&str>>, Vec<&str>>::new();
    for host in &status.hosts {
        hosts_by_version.entry(Reverse(host.version.as_deref())).or_default().push(&host.name);
    }
    let mut lines = Vec::new();
    for (Reverse(version), hosts) in hosts_by_version {
        lines.push(format!("{} on {}", version.unwrap_or("unknown"), compose::first_few(hosts, MAX_HOSTS)));
    }
    lines
}

fn storage(status: &Status) -> String {
    match &status.storage {
        Storage::Embedded { server } => format!("embedded on {server}; high availability needs 3 servers"),
        Storage::Moving { from, .. } => format!("moving from {from} to ZooKeeper"),
        Storage::ZooKeeper { ensemble: Ensemble::External { url } } => format!("ZooKeeper at {url}"),
        Storage::ZooKeeper { ensemble: Ensemble::Own { members } } => {
            let states = status.servers.iter().filter_map(|server| server.zookeeper.as_deref());
            let serving = states.filter(|state| is_serving(state)).count();
            format!("ZooKeeper, {serving} of {} members serving", members.len())
        }
    }
}
