//! `tepui dev`: runs a master, agents, Marathon, Chronos, a name server and a gateway in one process, to try tepui on one
//! machine.

mod agents;
mod cluster;
mod dcos_network;
mod edge;
mod ports;
mod registry;
mod task_flags;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use client::context::ContextStore;
use command_line::flags::FlagSet;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::logging::Level;
use command_line::print;
use command_line::process::ShutdownSignal;
use model::flags::{BadFlag, Setting};
use model::shared_flags as shared;

use self::task_flags::TaskFlags;
use super::service::raise_open_files;
use agents::AgentPlan;
use cluster::Cluster;

/// Maximum number of agents of each kind.
const MAX_AGENTS: u8 = 99;

model::flags! {
    /// Flags of `tepui dev`.
    pub struct DevFlags {
        /// Directory for all state.
        work_dir: PathBuf = "./tepui-dev",
        /// Number of agents. They share this machine.
        agents: u8 = "1",
        /// Number of additional agents whose resources are reserved for the role slave_public, as in DC/OS. Apps
        /// run there if their acceptedResourceRoles have it.
        public_agents: u8 = "0",
        /// Port of the master. Default: the previously used port, or 5050, or the next free one.
        port: Option<u16>,
        /// Port of the agents, each of which has an address of its own. Default: the previously used port, or 5051, or
        /// the next free one.
        agent_port: Option<u16>,
        /// Port of Marathon's API. Default: the previously used port, or 8080, or the next free one.
        marathon_port: Option<u16>,
        /// Port of Chronos' API. Default: the previously used port, or 4400, or the next free one.
        chronos_port: Option<u16>,
        /// Port of the name server. Default: the previously used port, or 8053, or the next free one.
        dns_port: Option<u16>,
        /// Port of the DNS server's HTTP API. Default: the previously used port, or 8123, or the next free one.
        dns_http_port: Option<u16>,
        /// Port of the gateway. Default: the previously used port, or 8000, or the next free one.
        gateway_port: Option<u16>,
        /// Ingress port of the gateway, which routes to apps by host name. Default: the previously used port, or 8081,
        /// or the next free one.
        ingress_port: Option<u16>,
        /// Start a ZooKeeper server, too, if ZooKeeper is installed. The cluster itself doesn't need it.
        ensemble: bool = "true",
        /// Port of the ZooKeeper server. Default: the previously used port, or 2181, or the next free one.
        ensemble_port: Option<u16>,
        /// Directory for the sockets and exit records of containers. Default: /run/tepui/dev-<agent_port>.
        runtime_dir: Option<PathBuf>,
        /// Cgroup that contains the cgroups of all containers. Default: tepui-dev-<agent_port>.
        cgroups_root: Option<String>,
        cluster: shared::Cluster,
        tasks: TaskFlags,
        /// Print the addresses as JSON.
        json: bool,
    }
}

const TABLE: FlagSet = FlagSet::of::<DevFlags>();

pub fn describe(command: Command) -> Command {
    TABLE.add_to(
        command
            .about("Start a cluster with all its servers on this machine, to try tepui; Ctrl-C stops it")
            .after_help(
                "The first two lines of output have all addresses. Then try in another terminal:\n  \
                 tepui run alpine echo hello\n  \
                 tepui app create --id=web --image=busybox --command='exec httpd -f -p $PORT' --expose=web.localhost\n  \
                 tepui job create --name=clock --schedule='* * * * *' --command=date\n\n\
                 --work_dir keeps images, volumes, apps and jobs for the next start; give another one to start over. On \
                 a terminal only warnings are logged; RUST_LOG=info shows more.",
            ),
    )
}

/// Runs the cluster until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    // On a terminal, log lines would bury the addresses.
    let level = if std::io::stderr().is_terminal() { Level::Command } else { Level::Service };
    let flags: DevFlags = invocation.flags(&TABLE, matches, level)?.typed();
    let plans = AgentPlan::all(count(&flags.agents)?, count(&flags.public_agents)?);
    // Checked before any server is started.
    runtime::Runtime::check_host().map_err(|why| failed(agent::AgentError::Host(why)))?;
    let work = work_dir(&flags)?;
    provide_tls();
    raise_open_files();
    command_line::process::forbid_core_files();
    let mut started = Vec::new();
    let outcome = block_on(serve(&flags, &work, &plans, &mut started));
    for agent in &started {
        remove_leftovers(agent, !flags.runtime_dir.is_given());
    }
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Reads a number of agents.
fn count(flag: &Setting<u8>) -> Result<u8, BadFlag> {
    let count = flag.get().ok().filter(|count| *count <= MAX_AGENTS);
    count.ok_or_else(|| flag.invalid(format!("expected a number up to {MAX_AGENTS}")))
}

fn work_dir(flags: &DevFlags) -> Result<PathBuf, CommandError> {
    let work = flags.work_dir.get()?;
    let created = std::fs::create_dir_all(&work).and_then(|()| work.canonicalize());
    created
        .with_context(|| format!("--work_dir={}: can't create this directory", work.display()))
        .map_err(failed)
}

/// Removes the cgroups of an agent that this process started, and its runtime directory if that is the default one.
/// Both stay unless they are empty: a container may have survived, or its exit record is still unread.
fn remove_leftovers(agent: &agent::Config, default_runtime_dir: bool) {
    let directory = &agent.runtime_dir;
    // Another agent may have started to use the directory.
    let Ok(_lock) = agent::lock_runtime_dir(directory) else { return };
    let removed = runtime::cgroups::Layout::host().and_then(|layout| layout.remove_root(&agent.cgroups_root));
    if let Err(error) = removed {
        tracing::warn!(error = sdk::scheduler::error_chain(&error), "the cgroups could not be removed");
    }
    // remove_dir removes only empty directories.
    if !default_runtime_dir || std::fs::remove_dir(directory.join("containers")).is_err() {
        return;
    }
    // No container is left, so remove the agent's files and empty directories.
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_directory = path.is_dir() && !path.is_symlink();
        let _ = if is_directory { std::fs::remove_dir(path) } else { std::fs::remove_file(path) };
    }
    let _ = std::fs::remove_dir(directory);
    let _ = std::fs::remove_dir("/run/tepui");
}

/// Runs the cluster until a signal arrives; `started` gets the configuration of each agent.
async fn serve(
    flags: &DevFlags,
    work: &Path,
    plans: &[AgentPlan],
    started: &mut Vec<agent::Config>,
) -> Result<(), CommandError> {
    let mut stop = ShutdownSignal::listen_in_terminal().map_err(failed)?;
    let mut cluster = Box::pin(Cluster::start(flags, work, plans, started)).await?;
    let addresses = cluster.addresses();
    let as_json = flags.json.get()?;
    print::result(as_json, &addresses.json(work), &addresses.text(work)).map_err(failed)?;
    if let Ok(Some(name)) = ContextStore::open().and_then(|store| store.current()) {
        print::note(format_args!(
            "warning: commands use the context '{name}'; for this cluster, run `tepui context use local`"
        ));
    }
    tokio::select! {
        ended = cluster.ended() => return ended,
        () = stop.received() => {}
    }
    cluster.stop(&mut stop).await
}
