//! `tepui master`: starts a master.

use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgMatches, Command};
use coordination::{Standalone, ZooKeeper};
use master::{Config, Coordination, Master};
use security::tls::flags as tls;

use super::service::{
    LOGGING, ShutdownSignal, discover_ip, extra_arguments, raise_open_files, warn_of_extra_arguments,
};
use crate::console;
use crate::context::{CommandResult, Invocation, block_on, failed, provide_tls};
use crate::flags::FlagSet;
use crate::logging::Level;

const TABLE: FlagSet = FlagSet {
    flags: master::flags::FLAGS,
    shared: &[tls::TLS, tls::SERVER, tls::MASTER, sso::FLAGS],
    ignored: &[master::flags::IGNORED, LOGGING, tls::IGNORED],
};

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command.about("Start a master: it offers the agents' resources to schedulers"))
        .arg(extra_arguments())
}

/// Runs a master until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, Level::Service)?;
    warn_of_extra_arguments(matches);
    discover_ip(&mut flags.values)?;
    let mut config = Config::from_flags(&flags.values)?;
    config.raise_loop_priority = Some(runtime::set_realtime_priority);
    let single_sign_on = sso::Settings::from_flags(&flags.values)?;
    provide_tls();
    if let Some(dir) = flags.values.non_empty("ssl_dir") {
        authority::follow_removals(dir.into()).map_err(failed)?;
    }
    let single_sign_on = single_sign_on.map(sso::routes).transpose()?.unwrap_or_default();
    raise_open_files();
    super::forbid_core_files();
    block_on(async {
        let mut stop = ShutdownSignal::listen().map_err(failed)?;
        let backend: Arc<dyn Coordination> = match config.zk.clone() {
            None => Arc::new(Standalone::new()),
            Some(url) => Arc::new(ZooKeeper::start(url, config.zk_session_timeout)),
        };
        if let Some(client) = console::client(config.tls.as_ref()) {
            let named = |flag| console::scheduler(flag, &flags.values, &client, config.tls.as_ref());
            let schedulers = [named("marathon")?, named("chronos")?];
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
