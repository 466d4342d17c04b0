//! `tepui task attach`: connects this terminal to a running task.

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use client::{Master, Task, has_label};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use command_line::print;
use model::task_input::LABEL;

use super::{exit_code, find_running, task_argument, task_of};
use crate::container_io::attach::{Input, Streams, attach};

model::flags! {
    pub struct AttachFlags {
        master: connection::MasterFlag,
        /// Forward standard input, if the task accepts it. --no-stdin only shows output.
        stdin: bool = "true",
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<AttachFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Attach the terminal to a running task")
        .after_help(
            "Prints the task's output from now on, and passes on what is typed if the task was started with a \
             terminal or an open standard input (`tepui run -i`). Ctrl-P Ctrl-Q leaves the task running. Exit code: \
             that of the task.",
        )
        .arg(task_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let attach_flags: AttachFlags = flags.typed();
    let (forwards_stdin, target) = (attach_flags.stdin.get()?, task_of(matches));
    with_master(flags, async |master| attach_task(&master, target, forwards_stdin).await)
}

async fn attach_task(master: &Master, target: &str, forwards_stdin: bool) -> anyhow::Result<ExitCode> {
    let task = find_running(master, target).await?;
    let client = task.containers();
    let end = background::spawn(client.clone().wait(task.container.clone()));
    let output = client.attach_output(&task.container, None).await?;
    let (is_terminal, has_open_stdin) = accepted_input(&task.description);
    let input = if forwards_stdin && (is_terminal || has_open_stdin) {
        Input::Typed { detaches: std::io::stdin().is_terminal() }
    } else {
        Input::Others
    };
    if input == (Input::Typed { detaches: true }) {
        print::note(format_args!("tepui: attached to {}; Ctrl-P Ctrl-Q leaves it running", task.id));
    }
    exit_code(attach(&client, &task.container, output, Streams { input, is_terminal }).await?, end, &task.id)
        .await
}

/// Whether a task has a terminal, and whether its standard input is open without one.
fn accepted_input(task: &Task) -> (bool, bool) {
    (task.container.tty_info.is_some(), has_label(&task.labels, LABEL))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn stdin_mode_is_read_from_the_task_info() {
        let accepted_input = |task| accepted_input(&view(&task));
        assert_eq!(accepted_input(json!({})), (false, false));
        let container = json!({"type": "MESOS", "tty_info": {"window_size": {"rows": 1, "columns": 2}}});
        assert_eq!(accepted_input(json!({"container": container})), (true, false));
        assert_eq!(
            accepted_input(json!({"labels": [{"key": "tepui.stdin", "value": "open"}]})),
            (false, true)
        );
        assert_eq!(accepted_input(json!({"labels": [{"key": "tepui.stdin"}]})), (false, false));
    }
}
