//! `tepui master`: starts a master.

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, failed, provide_tls};
use command_line::logging::Level;
use master::Config;
use security::tls::flags as tls;

use super::service::{LOGGING, check_extra_arguments, discover_ip, extra_arguments, raise_open_files};
use crate::console;
use crate::process::{self, MasterPart};

model::flags! {
    pub struct MasterFlags {
        server: master::Flags,
        sso: sso::Flags,
    }
}

const TABLE: FlagSet = FlagSet::of::<MasterFlags>()
    .ignoring(&[master::flags::IGNORED, LOGGING, tls::IGNORED])
    .refusing(master::refuse_unsupported);

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command.about("Start a master: it offers the agents' resources to schedulers"))
        .arg(extra_arguments())
}

/// Runs a master until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, Level::Service)?;
    check_extra_arguments(&TABLE, &flags, invocation, matches)?;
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

    process::run(|| {
        let mut part = MasterPart::new(config);
        if let Some(client) = console::client(part.config.tls.as_ref()) {
            let scheduler_of = |flag| console::scheduler(flag, &client, part.config.tls.as_ref());
            let schedulers = [scheduler_of(&server.marathon)?, scheduler_of(&server.chronos)?];
            let pages = console::of_master(&part.config, part.election.leader(), client, schedulers);
            part.config.console = Some(pages.merge(single_sign_on));
        }
        Ok(process::Config { master: Some(part), ..process::Config::default() })
    })
}
