//! `tepui dns`: starts a name server that resolves the names of tasks.

use clap::{ArgMatches, Command};
use command_line::connection;
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, provide_tls};
use command_line::logging::Level;
use dns::Config;
use security::tls::flags as tls;

use super::scheduler::login;
use super::service::{LOGGING, raise_open_files};
use crate::process::{self, DnsPart};

model::flags! {
    pub struct DnsFlags {
        server: dns::Flags,
        login: login::LoginFlags,
        connection: connection::ConnectionFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<DnsFlags>().ignoring(&[LOGGING, OF_GLOG, tls::IGNORED]);
/// Flags of Mesos-DNS for its log, which have no effect.
const OF_GLOG: &[&str] =
    &["alsologtostderr", "log_backtrace_at", "logtostderr", "stderrthreshold", "v", "vmodule", "vv"];

pub fn describe(command: Command) -> Command {
    let about = "Start a DNS server with names for tasks, such as web.marathon.mesos";
    // Go: the last one of a repeated flag counts.
    TABLE.add_to(command.about(about)).args_override_self(true)
}

/// Runs the name server until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut flags = invocation.flags(&TABLE, matches, Level::Service)?;
    provide_tls();
    raise_open_files();
    dns::read_config_file(&mut flags.values)?;
    let (client, _) = login::client(&flags)?;
    let config = Config::from_flags(&flags.typed(), client)?;
    process::run(|| {
        Ok(process::Config { dns: Some(DnsPart { config, master: None }), ..process::Config::default() })
    })
}
