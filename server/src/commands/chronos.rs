//! `tepui chronos`: starts a scheduler that runs jobs when they are due.

use chronos::Config;
use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, Legacy, provide_tls};
use command_line::logging::Level;
use security::tls::flags as tls;

use super::scheduler::{self, login};
use super::service::{LOGGING, raise_open_files};
use crate::process::{self, ChronosPart};

model::flags! {
    pub struct ChronosFlags {
        server: chronos::Flags,
        login: login::LoginFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<ChronosFlags>()
    .ignoring(&[chronos::IGNORED, LOGGING, tls::IGNORED])
    .refusing(|values| chronos::Flags::from(values).service().refuse_key_store());

pub fn describe(command: Command) -> Command {
    let about = "Start a Chronos-compatible scheduler: it runs jobs when they are due, and has Chronos' API";
    TABLE.add_to(command.about(about)).args_override_self(true)
}

/// Runs the scheduler until a signal arrives. Its tasks keep running.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Service)?;
    provide_tls();
    raise_open_files();
    let mut chronos_flags: chronos::Flags = flags.typed();
    if invocation.legacy == Some(Legacy::Chronos) && !chronos_flags.service().names_store() {
        chronos_flags.zk.set(scheduler::default_store(chronos_flags.master.text(), "chronos"));
    }
    let (client, principal) = login::client(&flags)?;
    let config = Config::from_flags(&chronos_flags, client, principal)?;
    process::run(|| {
        Ok(process::Config {
            chronos: Some(ChronosPart { config, has_console: true }),
            ..process::Config::default()
        })
    })
}
