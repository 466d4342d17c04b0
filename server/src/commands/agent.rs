//! `tepui agent`: starts an agent.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;

use agent::{Config, MesosNaming, Recover};
use anyhow::anyhow;
use clap::{ArgMatches, Command};
use cluster::{AGENT_DIR, ClusterError, Follower, Layout, Membership};
use command_line::flags::FlagSet;
use command_line::invocation::{
    CommandError, CommandResult, Invocation, block_on, failed, provide_tls, usage,
};
use command_line::process::ShutdownSignal;
use coordination::LeaderDetector;
use model::flags::{FlagGroup as _, FlagValues};
use security::tls::flags as tls;
use tokio::signal::unix::{SignalKind, signal};

use super::install::{
    Former, InstallFlag, Installer, Settings, Unit, keep_work_dir, log_level, report_started,
};
use super::join::{self, JoinFlag};
use super::removal::{await_revocation, is_removal, stop_tasks};
use super::server::ports;
use super::service::{LOGGING, check_extra_arguments, discover_ip, extra_arguments, raise_open_files};
use crate::process::{self, AgentPart, Running};
use crate::settings::defaults;

model::flags! {
    pub struct AgentFlags {
        agent: agent::Flags,
        join: JoinFlag,
        install: InstallFlag,
    }
}

const TABLE: FlagSet = FlagSet::of::<AgentFlags>()
    .ignoring(&[agent::IGNORED, LOGGING, tls::IGNORED])
    .refusing(agent::refuse_unsupported);

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command.about("Start an agent: it runs tasks in containers on this machine"))
        .arg(extra_arguments())
}

/// Fails if this host has the volumes of a server's agent. A new agent would take over its address without its volumes.
fn refuse_beside_server_volumes() -> Result<(), CommandError> {
    let volumes = Layout::new(cluster::SERVER_DIR).agent().join("volumes");
    let has_entries =
        |kind: &str| volumes.join(kind).read_dir().is_ok_and(|mut entries| entries.next().is_some());
    if has_entries("named") || has_entries("roles") {
        return Err(failed(anyhow!(
            "this host has the volumes of a server in {}; to keep them, run `tepui server --agent --join=TOKEN` with \
             a token from `tepui token create server`. For a new agent without them, give --work_dir={AGENT_DIR}",
            volumes.display()
        )));
    }
    Ok(())
}

/// Runs an agent until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, log_level(matches))?;
    check_extra_arguments(&TABLE, &flags, invocation, matches)?;
    keep_work_dir(Unit::Agent, &mut flags);
    let token = join::token(&mut flags);
    let agent::Flags { ip_discovery_command, ip, master, work_dir, .. } = flags.typed();
    discover_ip(&ip_discovery_command, &ip, &mut flags.values)?;

    provide_tls();
    raise_open_files();
    command_line::process::forbid_core_files();
    let layout = Layout::new(work_dir.path().unwrap_or_else(|| AGENT_DIR.into()));

    // Check the flags before the host joins a cluster or installs a service.
    agent::refuse_unsupported(&flags.values)?;
    let has_mesos_configuration = invocation.legacy.is_some() || !flags.from_mesos.is_empty();
    let naming = MesosNaming::from_flags(&flags.typed(), has_mesos_configuration)?;

    let has_mesos_master = flags.from_mesos.contains(master.name());
    // A --master of the user's own overrides a stored membership; one from Mesos' configuration doesn't.
    let has_joined = || {
        (master.text().is_none() || has_mesos_master)
            && Membership::read(&layout).is_ok_and(|member| member.is_some())
    };
    let joins_with_default_dir = token.is_some() && work_dir.path().is_none();
    if joins_with_default_dir && !layout.root().join("meta").exists() {
        refuse_beside_server_volumes()?;
    }

    if token.is_some() || has_joined() {
        if has_mesos_master {
            tracing::info!(
                "ignoring the master in Mesos' configuration: the cluster's servers provide the masters"
            );
            flags.values.unset(master.name());
        }
        if has_mesos_configuration && flags.typed::<InstallFlag>().install.get()? {
            keep_mesos_name(&mut flags.values, naming, &layout);
        }

        let installer = Installer::from_flags(Unit::Agent, &TABLE, &mut flags, matches, layout.root())?;
        super::tunnel::forget_former_address(&layout);
        let served =
            block_on(Box::pin(serve_joined(flags.values, &layout, token.as_deref(), installer, naming)));
        if let Err(error) = &served {
            super::tunnel::leave_if_removed(&layout, error);
        }
        return served.map(|()| ExitCode::SUCCESS);
    }

    if flags.typed::<InstallFlag>().install.get()? {
        return Err(usage(
            "--install needs --join=TOKEN; for other clusters use the package's tepui-agent.service",
        ));
    }
    if master.text().is_none() && !work_dir.is_given() {
        return Err(no_master(&layout));
    }

    let mut config = Config::from_flags(&flags.values)?;
    config.mesos_naming = naming;
    let master = config.master.clone().ok_or_else(|| no_master(&layout))?;
    block_on(async {
        let detector = master.detector(config.zk_session_timeout);
        Box::pin(serve(config, detector, None, std::future::pending())).await
    })?;
    Ok(ExitCode::SUCCESS)
}

fn no_master(layout: &Layout) -> CommandError {
    usage(format!(
        "--master is required: host:port, or zk://host1:2181,…/path as for the masters; or give --join=TOKEN. If \
         this host has joined before, {} is missing or damaged: check that its disk is mounted",
        layout.membership().display()
    ))
}

/// Sets --hostname of a new agent to the name that Mesos would use, since the installed service reads no Mesos configuration.
fn keep_mesos_name(values: &mut FlagValues, naming: MesosNaming, layout: &Layout) {
    let hostname = agent::Flags::from(&*values).hostname;
    if !hostname.is_given()
        && !agent::has_registered(layout.root())
        && let Some(name) = naming.look_up()
    {
        values.set(hostname.name(), name);
    }
}

/// Runs an agent that gets its certificate, the masters and the DNS servers from the cluster service.
async fn serve_joined(
    mut values: FlagValues,
    layout: &Layout,
    token: Option<&str>,
    installer: Option<Installer>,
    naming: MesosNaming,
) -> Result<(), CommandError> {
    let flags = agent::Flags::from(&values);
    let why = "can't be combined with --join, which provides the masters, the address and the certificate";
    if flags.master.is_given() {
        return Err(flags.master.invalid_value("…", why).into());
    }
    flags.advertise_ip.refuse(why)?;
    flags.tls.server.client.ssl_dir.refuse(why)?;
    let ip = flags.ip.is_given().then(|| flags.ip.get()).transpose()?;
    values.set(flags.work_dir.name(), layout.root().display().to_string());

    // A host that can't run containers must not claim its address in the cluster.
    runtime::Runtime::check_host().map_err(|why| failed(agent::AgentError::Host(why)))?;
    let membership = match Box::pin(cluster::open_agent(layout, ip, token)).await {
        // Tasks outlive their agent, which may have been down when the host was removed.
        Err(error) if error.is_removal() => {
            let former = Membership::read(layout).ok().flatten();
            Box::pin(stop_tasks(Config::from_flags(&values)?, former.as_ref())).await;
            return Err(failed(error));
        }
        opened => opened.map_err(join::not_opened)?,
    };

    authority::keep_renewed(&layout.tls()).map_err(failed)?;
    let mut follower = Follower::start(&membership).map_err(failed)?;
    defaults::apply(membership.view.settings.defaults, agent::Flags::table(), &mut values);
    let mut config = join::agent_config(&mut values, &membership, follower.view(), &*follower.detector())?;
    config.mesos_naming = naming;

    let member = membership.clone();
    let firewall_check = background::spawn_blocking(move || warn_of_blocked_masters(&member));
    // With --install this process only sets up the service, which then runs the agent.
    if let Some(installer) = installer {
        firewall_check.await.map_err(failed)?;
        install_service(&installer, &flags, &membership).await?;
        super::install::await_registration(layout.root());
        return Ok(());
    }

    let _tunnels = Box::pin(super::tunnel::start(&membership, follower.view(), Some(&mut config))).await?;
    Box::pin(serve(config, follower.detector(), Some(&membership), follower.ended())).await
}

/// Checks that the agent's port is free, and installs and starts its service.
async fn install_service(
    installer: &Installer,
    flags: &agent::Flags,
    membership: &Membership,
) -> Result<(), CommandError> {
    let address = SocketAddr::new(membership.address, flags.port.get()?);
    // The port may be in use by the installed service itself, which is not a conflict.
    let former = installer.running.as_ref().and_then(|values| agent::Flags::from(values).port.get().ok());
    let former = former.map(|port| SocketAddr::new(membership.address, port));
    let is_port_held_by_service =
        former == Some(address) || installer.listening_ports().contains(&address.port());
    if !is_port_held_by_service {
        ports::check_tcp(address, flags.port.name()).map_err(failed)?;
    }
    let former = Former { address: former.unwrap_or(address), stored_flags: Settings::new() };
    Box::pin(installer.start(address, former, Some(flags))).await.map_err(failed)?;
    Ok(())
}

/// Logs the masters that a firewall blocks. `tepui status` can't show them: an agent reports problems through a master.
fn warn_of_blocked_masters(member: &Membership) {
    if !member.external.is_empty() {
        return;
    }
    let ports = member.view.settings.ports;
    let local_address = if let IpAddr::V4(address) = member.address { Some(address) } else { None };
    for server in member.view.addresses() {
        if let Some(problem) =
            network::blocked_master(SocketAddr::new(server, ports.cluster), ports.master, local_address)
        {
            tracing::warn!("{}", problem.details());
        }
    }
}

/// Runs the agent until it exits or a signal arrives. `removal` is ready when the host is no longer a member of the cluster.
async fn serve(
    config: Config,
    detector: Arc<dyn LeaderDetector>,
    membership: Option<&Membership>,
    removal: impl Future<Output = ClusterError>,
) -> Result<(), CommandError> {
    let mut removal = std::pin::pin!(removal);
    let mut stop = ShutdownSignal::listen().map_err(failed)?;
    // Mesos: on SIGUSR1 an agent kills its tasks and unregisters.
    let mut leave = signal(SignalKind::user_defined1()).map_err(failed)?;
    // A supervisor such as systemd restarts an agent that the master has removed, but not one that has finished on
    // request.
    let mut is_exit_requested = config.recover == Recover::Cleanup;

    let mut running = Running::default();
    let agent = Some(AgentPart { config: config.clone(), master: detector });
    running.start(Box::new(process::Config { agent, ..process::Config::default() })).await.map_err(failed)?;
    report_started(None);

    let error = loop {
        tokio::select! {
            ended = running.ended() => match ended {
                Ok(()) if !is_exit_requested => {
                    running.agents.clear();
                    break failed(anyhow!("the master has removed this agent; see the log above for the reason and the remedy"));
                }
                ended => return ended,
            },
            () = stop.received() => {
                tracing::info!("shutting down; tasks of checkpointing frameworks keep running");
                return running.stop().await;
            }
            error = &mut removal, if !is_exit_requested => {
                if let Err(error) = running.stop().await {
                    tracing::warn!("the agent has failed to stop cleanly: {error:?}");
                }
                break failed(error);
            }
            _ = leave.recv() => {
                tracing::info!("killing all tasks, then unregistering");
                is_exit_requested = true;
                running.agents.iter().for_each(agent::Running::shut_down);
            }
        }
    };

    // With separate daemons, the agent has killed its tasks on the master's order, and nobody waits for a report.
    if let Some(member) = membership {
        Box::pin(stop_tasks(config, membership)).await;
        // The exit code tells a supervisor whether to start the agent again.
        if !is_removal(&error)
            && let Some(refusal) = Box::pin(await_revocation(member)).await
        {
            return Err(failed(refusal));
        }
    }
    Err(error)
}
