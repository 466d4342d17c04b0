//! `tepui gateway`: starts the authenticating reverse proxy with the web console, and ingress for apps.

use clap::{ArgMatches, Command};
use command_line::connection::Connection;
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, provide_tls};
use command_line::logging::Level;
use gateway::Config;
use security::tls::flags as tls;

use super::service::{LOGGING, raise_open_files};
use crate::console;
use crate::process;

const TABLE: FlagSet = FlagSet::of::<gateway::Flags>().ignoring(&[LOGGING, tls::IGNORED]);

pub fn describe(command: Command) -> Command {
    let about = "Start a gateway: an authenticating reverse proxy for operators, and ingress for apps";
    TABLE.add_to(command.about(about)).after_help(
        "Operators find the console at /, and all servers below it: /mesos/, /marathon/, /service/NAME/, /agent/ID/. \
         Ingress routes to apps by host name: `tepui app create --expose=shop.example`.",
    )
}

/// Runs the gateway until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    gateway::sockets::inherit();
    let flags = invocation.flags(&TABLE, matches, Level::Service)?;
    provide_tls();
    raise_open_files();
    command_line::process::forbid_core_files();
    let gateway_flags: gateway::Flags = flags.typed();
    let config = Config::from_flags(&gateway_flags, Connection::new(&flags).daemon_http()?)?;
    gateway::sockets::close_obsolete(&gateway_flags.ingress);
    process::run(|| {
        Ok(process::Config {
            gateway: Some(console::with_gateway_console(config, &gateway_flags)?),
            ..process::Config::default()
        })
    })
}
