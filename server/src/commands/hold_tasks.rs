//! `tepui hold-tasks`: the main process of the systemd unit tepui-tasks.service. The agent's containers run in the
//! cgroup of this unit, and stop with it.

use clap::{ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation, failed};
use command_line::print;
use runtime::cgroups::{Layout, own_cgroup};

pub fn describe(command: Command) -> Command {
    command.about("Internal: holds the cgroup of containers; started by tepui-tasks.service").hide(true)
}

/// Runs until SIGTERM, and then until the last container has exited.
pub fn run(_: &Invocation, _: &ArgMatches) -> CommandResult {
    let held = own_cgroup().and_then(|cgroup| Layout::host()?.hold_containers(&cgroup, notify_systemd));
    held.map_err(failed)?;
    Ok(std::process::ExitCode::SUCCESS)
}

/// Reports that agents may start containers (sd_notify).
fn notify_systemd() {
    if let Err(error) = serving::systemd::notify("READY=1", None) {
        print::note(format_args!("tepui: can't notify systemd: {error}"));
    }
}
