//! `tepui marathon`: starts a scheduler that keeps apps running. `tepui marathon import` copies the apps of another
//! Marathon.

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, Legacy, provide_tls};
use command_line::logging::Level;
use commands::migrate::import;
use marathon::Config;
use security::tls::flags as tls;

use super::scheduler::{self, login};
use super::service::{LOGGING, raise_open_files, require_https};
use crate::process::{self, MarathonPart};

model::flags! {
    pub struct MarathonFlags {
        server: marathon::Flags,
        login: login::LoginFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<MarathonFlags>()
    .ignoring(&[marathon::IGNORED, LOGGING, tls::IGNORED])
    .refusing(|values| marathon::Flags::from(values).refuse_unsupported());

pub fn describe(command: Command) -> Command {
    let about = "Start a Marathon-compatible scheduler: it keeps apps running, and has Marathon's HTTP API";
    TABLE
        .add_to(command.about(about))
        .args_override_self(true)
        .subcommand(import::describe())
        .args_conflicts_with_subcommands(true)
}

/// Runs the scheduler until a signal arrives. Its tasks keep running.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    if let Some((_, matches)) = matches.subcommand() {
        return import::run(invocation, matches);
    }
    let flags = invocation.flags(&TABLE, matches, Level::Service)?;
    provide_tls();
    raise_open_files();
    let mut marathon_flags: marathon::Flags = flags.typed();
    if invocation.legacy == Some(Legacy::Marathon) && !marathon_flags.service().names_store() {
        marathon_flags.zk.set(scheduler::default_store(marathon_flags.master.text(), "marathon"));
    }
    let (client, principal) = login::client(&flags)?;
    let config = Config::from_flags(&marathon_flags, client, principal)?;
    require_https(&flags.values, config.service.http.tls.is_some())?;
    process::run(|| {
        Ok(process::Config {
            marathon: Some(MarathonPart { config, has_console: true }),
            ..process::Config::default()
        })
    })
}
