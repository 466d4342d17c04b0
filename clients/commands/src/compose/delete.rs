//! `tepui compose rm`: deletes the services that are stopped or have finished.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::Options;

use super::project::Scope;
use super::{ps, redundant, services_argument, switch, with_clients};
use crate::stack::delete::{self, Request};
use crate::stack::interaction;

pub(super) use super::down::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Remove the services that are stopped or have finished; also `rm`")
        .args([
            switch("force", "Don't ask").short('f'),
            switch("stop", "Also stop and remove those that run").short('s'),
            switch("volumes", "No effect: anonymous volumes always go to the trash, and named ones stay")
                .short('v'),
            services_argument(),
        ])
        .args(redundant(["all"]).map(|all| all.short('a')))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?.only_active();
    let spares_running = !matches.get_flag("stop");

    let services = with_clients(flags, async |clients| {
        scope.check_origin(&clients.master).await?;
        let rows = ps::rows(clients, &scope).await?;

        let mut services: BTreeSet<String> = rows.iter().map(|row| row.service.clone()).collect();
        for row in rows.iter().filter(|row| spares_running && row.state != "exited") {
            services.remove(&row.service);
        }

        let services = Vec::from_iter(services);
        if !services.is_empty() && !matches.get_flag("force") {
            interaction::ask(&visible(&format!("Remove {}?", services.join(", ")))).await?;
        }
        Ok(services)
    })?;

    // A request without services would delete the whole stack.
    if services.is_empty() {
        print::note(format_args!("{}: no stopped services", visible(&scope.stack)));
        return Ok(ExitCode::SUCCESS);
    }
    delete::execute(
        flags,
        options.clone(),
        Request { services: &services, spares_running, ..Request::default() },
    )
}
