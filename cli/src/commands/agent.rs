//! `tepui agent`: starts an agent.

use std::process::ExitCode;

use agent::{Agent, Config, Recover};
use anyhow::anyhow;
use clap::{ArgMatches, Command};
use security::tls::flags as tls;
use tokio::signal::unix::{SignalKind, signal};

use super::service::{
    LOGGING, ShutdownSignal, discover_ip, extra_arguments, raise_open_files, warn_of_extra_arguments,
};
use crate::context::{CommandError, CommandResult, Invocation, block_on, failed, provide_tls, usage};
use crate::flags::FlagSet;
use crate::logging::Level;

const TABLE: FlagSet = FlagSet::of::<agent::Flags>().ignoring(&[agent::IGNORED, LOGGING, tls::IGNORED]);

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command.about("Start an agent: it runs tasks in containers on this machine"))
        .arg(extra_arguments())
}

/// Runs an agent until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, Level::Service)?;
    warn_of_extra_arguments(matches);
    let agent::Flags { ip_discovery_command, ip, .. } = flags.typed();
    discover_ip(&ip_discovery_command, &ip, &mut flags.values)?;
    let config = Config::from_flags(&flags.values)?;
    provide_tls();
    raise_open_files();
    super::forbid_core_files();
    block_on(serve(config))?;
    Ok(ExitCode::SUCCESS)
}

async fn serve(config: Config) -> Result<(), CommandError> {
    let Some(master) = config.master.clone() else {
        let what = "--master is required: host:port, or zk://host1:2181,…/path as for the masters";
        return Err(usage(what));
    };
    let mut stop = ShutdownSignal::listen().map_err(failed)?;
    // Mesos: on SIGUSR1 an agent kills its tasks and unregisters.
    let mut leave = signal(SignalKind::user_defined1()).map_err(failed)?;
    let detector = master.detector(config.zk_session_timeout);
    // A supervisor such as systemd restarts an agent that the master has removed, but not one that has finished on
    // request.
    let mut is_done = config.recover == Recover::Cleanup;
    let mut agent = Agent::start(config, detector).await.map_err(failed)?;
    loop {
        tokio::select! {
            ended = agent.ended() => return match ended {
                Ok(()) if !is_done => Err(failed(anyhow!("the master has removed this agent; see the log above for the reason and the remedy"))),
                ended => ended.map_err(failed),
            },
            () = stop.received() => {
                tracing::info!("shutting down; tasks of checkpointing frameworks keep running");
                return agent.stop().await.map_err(failed);
            }
            _ = leave.recv() => {
                tracing::info!("killing all tasks, then unregistering");
                is_done = true;
                agent.shut_down();
            }
        }
    }
}
