//! `tepui task top`: shows the resource usage of running tasks, the busiest first.

mod screen;
mod usage;

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stdin, stdout};
use std::process::ExitCode;
use std::time::Duration;

use background::JoinSet;
use clap::{Arg, ArgMatches, Command};
use client::{ExecutorUsage, Master, Task, decoration};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::CommandResult;
use command_line::print;
use command_line::signals::Signals;
use screen::Screen;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use usage::Snapshot;

use super::find::find_all;
use super::target::Target;
use crate::container_io::{StdinPart, read_stdin};

model::flags! {
    pub struct TopFlags {
        master: connection::MasterFlag,
        json: connection::JsonFlag,
        /// Refresh interval.
        interval: Duration = "2secs",
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<TopFlags>();

/// Mesos ignores the parameter.
const STATISTICS_PATH: &str = "/monitor/statistics?footprint=true";
/// Maximum number of concurrent requests to agents.
const MAX_REQUESTS: usize = 64;
/// Timeout for an agent. If it passes, only that agent's tasks are missing.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shortest refresh interval, since agents serve two requests a second.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Ctrl-C, Ctrl-D and q. In raw mode a terminal passes the first two on as bytes.
const QUIT: [u8; 4] = [3, 4, b'q', b'Q'];

pub(super) fn describe(command: Command) -> Command {
    let names = Arg::new("name")
        .num_args(0..)
        .value_name("NAME")
        .help("Only these services, apps, jobs, stacks or tasks");
    command.about("Show the resource usage of running tasks, busiest first").arg(names).after_help(
        "On a terminal this is shown until you press q. Otherwise it is printed once, after one interval. CPU is in \
         percent of one processor. DISK includes logs and writable volumes, and is a dash until it is measured. PIDS \
         counts processes and threads.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let top_flags: TopFlags = flags.typed();
    let interval = top_flags.interval.get()?.max(MIN_INTERVAL);
    let as_json = flags.json()?;
    let names = all_values(matches, "name");

    with_master(flags, async |master| {
        let targets = resolve(&master, &names).await?;
        let is_shown = |task: &Task| targets.is_empty() || targets.iter().any(|target| target.includes(task));
        let view = View { interval, as_json, prints_once: false, is_shown: &is_shown };
        Box::pin(show(&master, &view)).await.map(ExitCode::from)
    })
}

/// Fails for a name that stands for nothing. A service may have no task yet.
async fn resolve<'a>(master: &Master, names: &'a [String]) -> anyhow::Result<Vec<Target<'a>>> {
    let tasks = if names.is_empty() { Vec::new() } else { master.tasks().await? };
    let mut targets = Vec::new();
    for name in names {
        let target = Target::resolve(master, &tasks, name).await?;
        if target.service.is_none() && !tasks.iter().any(|task| target.includes(task)) {
            find_all(&tasks, name)?;
        }
        if target.is_idle_service(&tasks) {
            print::note(format_args!("tepui: the service {name} is not running"));
        }
        targets.push(target);
    }
    Ok(targets)
}

/// Which tasks are shown, and how.
pub(crate) struct View<'a> {
    pub interval: Duration,
    pub as_json: bool,
    /// Even on a terminal.
    pub prints_once: bool,
    pub is_shown: &'a dyn Fn(&Task) -> bool,
}

/// Watches the usage on a terminal, or else prints it once. Returns the exit code.
pub(crate) async fn show(master: &Master, view: &View<'_>) -> anyhow::Result<u8> {
    if !view.as_json && !view.prints_once && stdin().is_terminal() && stdout().is_terminal() {
        return watch(master, view).await;
    }

    let first = take_snapshot(master, view).await?;
    sleep(view.interval).await;
    let second = take_snapshot(master, view).await?;

    let usages = second.usages(&first);
    if view.as_json {
        print::json(&usage::json(&usages))?;
    } else {
        usage::table(&usages).print()?;
    }
    Ok(0)
}

/// Shows the usage until the user quits. Returns the exit code.
async fn watch(master: &Master, view: &View<'_>) -> anyhow::Result<u8> {
    let mut signals = Signals::new()?;
    let screen = Screen::enter()?;
    let mut keys = read_stdin(false);
    tokio::select! {
        ended = refresh(master, view, &screen) => ended,
        () = quit(&mut keys) => Ok(0),
        code = signals.next() => Ok(code),
    }
}

/// Refreshes the screen until an error.
async fn refresh(master: &Master, view: &View<'_>, screen: &Screen) -> anyhow::Result<u8> {
    let mut previous = Snapshot::default();
    loop {
        let now = take_snapshot(master, view).await?;
        screen.show(&now.summary(), &usage::table(&now.usages(&previous)))?;
        previous = now;
        sleep(view.interval).await;
    }
}

/// Returns when the user presses one of the `QUIT` keys.
async fn quit(keys: &mut mpsc::Receiver<StdinPart>) {
    while let Some(typed) = keys.recv().await {
        if let StdinPart::Bytes(bytes) = typed
            && bytes.iter().any(|key| QUIT.contains(key))
        {
            return;
        }
    }
    // Standard input has ended, so the user can't quit with a key.
    std::future::pending::<()>().await;
}

/// Fetches tasks and agents from the master, and the usage from the agents that have tasks.
async fn take_snapshot(master: &Master, view: &View<'_>) -> anyhow::Result<Snapshot> {
    let mut tasks = master.tasks().await?;
    tasks.retain(view.is_shown);
    let agents = master.agents().await?;
    let busy: BTreeSet<&String> =
        tasks.iter().filter(|task| !task.is_terminal()).map(|task| &task.slave_id).collect();
    let busy_agents = agents.iter().filter(|agent| busy.contains(&agent.id));
    let (mut requests, mut statistics) = (JoinSet::new(), Vec::new());
    for agent in busy_agents {
        let Ok(agent) = master.client_for(agent) else { continue };
        if requests.len() >= MAX_REQUESTS {
            statistics.extend(next(&mut requests).await);
        }
        requests
            .spawn(async move { decoration(timeout(AGENT_TIMEOUT, agent.get(STATISTICS_PATH)).await.ok()?) });
    }
    while !requests.is_empty() {
        statistics.extend(next(&mut requests).await);
    }
    Ok(Snapshot::new(&tasks, &agents, &statistics))
}

/// The statistics from the next request that finishes; empty if it has failed.
async fn next(requests: &mut JoinSet<Option<Vec<ExecutorUsage>>>) -> Vec<ExecutorUsage> {
    requests.join_next().await.and_then(Result::ok).flatten().unwrap_or_default()
}
