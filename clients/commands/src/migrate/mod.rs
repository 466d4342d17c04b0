//! `tepui migrate …`: moves workloads from another Marathon and Chronos and back. The import commands share its checks.
//!
//! A move keeps no state outside of the two clusters. Each step is derived from what they report, so a command that was
//! interrupted can be repeated. Nothing is ever deleted.

mod apps;
mod back;
mod check;
mod clusters;
mod docker_defaults;
mod docker_labels;
mod exported;
pub mod import;
pub(crate) mod import_jobs;
mod inspect;
mod jobs;
mod mounts;
mod move_here;
mod old;
mod placement;
mod plan;
mod selection;
mod standing;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::Outage;
use command_line::connection::{self, ChronosFlag, MarathonFlag, MasterFlag};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation, block_on, failed};
use command_line::print;

const COMMANDS: &[Member] = members![check, move_here as "move", back];
const POLL_INTERVAL: Duration = Duration::from_millis(300);

model::flags! {
    /// The old cluster and tepui.
    pub struct ClusterFlags {
        old: old::OldFlags,
        master: MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        connection: connection::ConnectionFlags,
    }

    pub struct DockerDefaultsFlag {
        /// Give containers of type DOCKER the default privileges of Docker where the agents allow it: NET_RAW, MKNOD and
        /// working setuid programs.
        docker_defaults: bool = "true",
    }

    /// What `check` and `move` plan with.
    pub struct PlanFlags {
        docker_defaults: DockerDefaultsFlag,
        /// Start workloads on empty directories where the agents lack their host paths.
        empty_host_paths: bool,
        /// Don't check that tepui's ingress serves the apps' host names and service ports.
        ignore_routes: bool,
        /// Use the definition that tepui has already, although it differs from the old cluster's.
        edited: bool,
    }

    pub struct PaceFlags {
        /// Stop each app before it starts on the other cluster, so that it never runs twice. This is the default for apps with
        /// volumes or a maximumOverCapacity of 0.
        stop_first: bool,
        /// Cancel an app's deployment on the old cluster. Also try workloads that are blocked; `move`
        /// never stops one first that has no room.
        force: bool,
        /// How long a started app must stay healthy. Load balancers have this time to find its instances.
        settle: Duration = "5secs",
        /// How long to wait for an app to start or stop, or for the runs of a job to finish.
        timeout: Duration = "10mins",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Side {
    Old,
    New,
}

impl Side {
    fn other(self) -> Side {
        match self {
            Side::Old => Side::New,
            Side::New => Side::Old,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Side::Old => "the old cluster",
            Side::New => "tepui",
        }
    }
}

/// The values of [`PaceFlags`].
#[derive(Clone, Copy)]
struct Pace {
    stop_first: bool,
    is_forced: bool,
    settle: Duration,
    timeout: Duration,
}

impl PlanFlags {
    fn read(&self) -> Result<plan::Consent, model::flags::BadFlag> {
        Ok(plan::Consent {
            adds_docker_defaults: self.docker_defaults.docker_defaults.get()?,
            has_empty_host_paths: self.empty_host_paths.get()?,
            ignores_routes: self.ignore_routes.get()?,
            is_edited: self.edited.get()?,
            ..plan::Consent::default()
        })
    }
}

impl PaceFlags {
    fn read(&self) -> Result<Pace, model::flags::BadFlag> {
        Ok(Pace {
            stop_first: self.stop_first.get()?,
            is_forced: self.force.get()?,
            settle: self.settle.get()?,
            // A longer time would overflow the deadlines.
            timeout: self.timeout.get()?.min(Duration::from_secs(u32::MAX.into())),
        })
    }
}

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Move apps and jobs from Mesos' Marathon and Chronos to tepui, and back",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

/// Lets a move survive a restart or failover of either cluster.
#[derive(Default)]
struct Patience {
    outage: Outage,
    is_waiting: bool,
}

impl Patience {
    /// See [`Outage::tolerate`].
    fn tolerate<T>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        if let (Err(error), false) = (&result, self.is_waiting) {
            print::note(format_args!("tepui: {error:#}; retrying for a minute"));
        }
        self.is_waiting = result.is_err();
        let advice = "it may run on both clusters or on neither, until you repeat this command";
        self.outage.tolerate(result).context(advice)
    }
}

/// Runs the steps of `move` or `back`.
fn run_steps(steps: impl Future<Output = anyhow::Result<()>>) -> CommandResult {
    block_on(async {
        tokio::select! {
            done = Box::pin(steps) => done.map(|()| ExitCode::SUCCESS).map_err(failed),
            _ = tokio::signal::ctrl_c() => {
                print::note("tepui: interrupted, so a workload may run on both clusters or on neither; repeat this command");
                Ok(ExitCode::from(130))
            }
        }
    })
}

fn ids_argument() -> Arg {
    Arg::new("ids")
        .value_name("ID")
        .num_args(1..)
        .help("An app, a pod or a group, such as /shop, or the name of a job")
}
