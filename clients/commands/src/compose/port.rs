//! `tepui compose port`: prints the address at which a port of a service is published.

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command, value_parser};
use client::stack_apps::ports_of;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use compose::Options;

use super::project::Scope;
use super::replica::{index_argument, select_one};
use super::services::Services;
use super::with_clients;
use crate::stack::ServerFlags;

pub(super) const FLAGS: FlagSet = FlagSet::of::<ServerFlags>();

pub(super) fn describe(command: Command) -> Command {
    let protocol = Arg::new("protocol").long("protocol").value_parser(["tcp", "udp"]).default_value("tcp");
    let port = Arg::new("private_port").required(true).value_parser(value_parser!(u16));
    command
        .about("Print the address at which a port of a service is published")
        .after_help("`tepui compose ps` shows the host of each replica.")
        .arg(protocol.value_name("PROTOCOL").help("Protocol of the port"))
        .arg(index_argument())
        .arg(Arg::new("service").required(true).value_name("SERVICE").help("Name of the service"))
        .arg(port.value_name("PORT").help("Port in the container"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    let service = &scope.selected[0];
    let container_port = *matches.get_one::<u16>("private_port").expect("clap asks for the port");
    let protocol = matches.get_one::<String>("protocol").expect("it has a default");

    let address = with_clients(flags, async |clients| {
        scope.check_origin(&clients.master).await?;
        let tasks = clients.master.tasks().await?;
        let task = select_one(&scope, &tasks, service, matches)?;

        let apps = Services::fetch(clients, &scope).await?.0.apps;
        let mut ports = apps
            .iter()
            .flat_map(|app| ports_of(app, app.tasks.iter().find(|instance| instance.id == task.id)));
        let port = ports
            .find(|port| port.target == container_port && port.protocol() == protocol)
            .with_context(|| {
                format!(
                    "{} doesn't publish {container_port}/{protocol}; `tepui compose -p {} ps` lists its ports",
                    visible(service), scope.stack
                )
            })?;
        Ok(port.publication().socket())
    })?;
    finish(print::line(&address.to_string()))
}
