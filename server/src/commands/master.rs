//! `tepui master`: starts a master.

use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::logging::Level;
use command_line::process::ShutdownSignal;
use coordination::{Standalone, ZooKeeper};
use master::{Config, Coordination, Master};
use security::tls::flags as tls;

use super::service::{LOGGING, discover_ip, extra_arguments, raise_open_files, warn_of_extra_arguments};
use crate::console;

model::flags! {
    pub struct MasterFlags {
        server: master::Flags,
        sso: sso::Flags,
    }
}

const TABLE: FlagSet =
    FlagSet::of::<MasterFlags>().ignoring(&[master::flags::IGNORED, LOGGING, tls::IGNORED]);

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command.about("Start a master: it offers the agents' resources to schedulers"))
        .arg(extra_arguments())
}

/// Runs a master until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, Level::Service)?;
    warn_of_extra_arguments(matches);
    let MasterFlags { server, sso } = flags.typed();
    discover_ip(&server.ip_discovery_command, &server.ip, &mut flags.values)?;
    let mut config = Config::from_flags(&flags.values)?;
    config.raise_loop_priority = Some(runtime::set_realtime_priority);
    let single_sign_on = sso::Settings::from_flags(&sso, server.jwt_secret_key.trimmed())?;
    provide_tls();
    if let Some(dir) = server.tls.server.client.ssl_dir.path() {
        authority::follow_removals(dir).map_err(failed)?;
    }
    let single_sign_on = single_sign_on.map(sso::routes).transpose()?.unwrap_or_default();
    raise_open_files();
    command_line::process::forbid_core_files();
    block_on(async {
        let mut stop = ShutdownSignal::listen().map_err(failed)?;
        let backend: Arc<dyn Coordination> = match config.zk.clone() {
            None => Arc::new(Standalone::new()),
            Some(url) => Arc::new(ZooKeeper::start(url, config.zk_session_timeout)),
        };
        if let Some(client) = console::client(config.tls.as_ref()) {
            let named = |flag| console::scheduler(flag, &client, config.tls.as_ref());
            let schedulers = [named(&server.marathon)?, named(&server.chronos)?];
            let pages = console::of_master(&config, backend.leader(), client, schedulers);
            config.console = Some(pages.merge(single_sign_on));
        }
        let mut master = Master::start_with(config, backend).await.map_err(failed)?;
        tokio::select! {
            ended = master.wait_until_ended() => return ended.map(|()| ExitCode::SUCCESS).map_err(failed),
            () = stop.received() => tracing::info!("shutting down"),
        }
        master.stop().await.map_err(failed)?;
        Ok(ExitCode::SUCCESS)
    })
}
