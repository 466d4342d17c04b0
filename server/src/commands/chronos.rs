//! `tepui chronos`: starts a scheduler that runs jobs when they are due.

use chronos::Config;
use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, Legacy, provide_tls};
use command_line::logging::Level;
use security::tls::flags as tls;

use super::scheduler::{self, login};
use super::service::{LOGGING, raise_open_files, require_https};
use crate::process::{self, ChronosPart};

model::flags! {
    pub struct ChronosFlags {
        server: chronos::Flags,
        login: login::LoginFlags,
        /// Credentials for ZooKeeper, user:password, unless its URL has some.
        zk_auth: Option<String>,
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
    if let Some(credentials) = flags.typed::<ChronosFlags>().zk_auth.trimmed() {
        add_zookeeper_credentials(&mut chronos_flags, credentials);
    }
    let (client, principal) = login::client(&flags)?;
    let config = Config::from_flags(&chronos_flags, client, principal)?;
    require_https(&flags.values, config.service.http.tls.is_some())?;
    process::run(|| {
        Ok(process::Config {
            chronos: Some(ChronosPart { config, has_console: true }),
            ..process::Config::default()
        })
    })
}

/// Chronos: `--zk_auth` is a digest for the ensemble that has its jobs.
fn add_zookeeper_credentials(flags: &mut chronos::Flags, credentials: &str) {
    for flag in [&mut flags.zk, &mut flags.zk_hosts] {
        if let Some(address) = flag.trimmed()
            && !address.contains('@')
        {
            let url = format!("zk://{credentials}@{}", address.trim_start_matches("zk://"));
            flag.set(url);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zk_auth_applies_to_an_ensemble_without_credentials() {
        let mut flags = chronos::Flags::default();
        flags.zk.set("zk://first:secret@a:2181/chronos");
        flags.zk_hosts.set("a:2181,b:2181");

        add_zookeeper_credentials(&mut flags, "user:password");

        assert_eq!(flags.zk.text(), Some("zk://first:secret@a:2181/chronos"));
        assert_eq!(flags.zk_hosts.text(), Some("zk://user:password@a:2181,b:2181"));
    }
}
