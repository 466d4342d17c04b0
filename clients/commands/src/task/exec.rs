//! `tepui task exec`: runs a command in the container of a running task.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult};
use command_line::terminal;
use wire::v1::environment::Variable;
use wire::v1::tty_info::WindowSize;
use wire::v1::{CommandInfo, Environment};

use super::{exit_code, pick_running, task_argument, task_of};
use crate::container_io::attach::{Input, Streams, attach};
use crate::run::options::environment;

model::flags! {
    pub struct ExecFlags {
        master: connection::MasterFlag,
        /// Pass the standard input on to the command.
        interactive: bool,
        /// Give the command a terminal.
        tty: bool,
        /// User to run the command as. Default: the task's user.
        user: Option<String>,
        /// Directory in which the command starts. Default: where the task started.
        workdir: Option<String>,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ExecFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Run a command in a running task, such as a shell")
        .after_help(
            "Of several instances of an app, a healthy one is picked. The command is killed when `tepui task exec` exits. Exit code: that of the command, 128 + n if signal n \
             ended it.",
        )
        .mut_arg("interactive", |flag| flag.short('i'))
        .mut_arg("tty", |flag| flag.short('t'))
        .mut_arg("user", |flag| flag.short('u'))
        .mut_arg("workdir", |flag| flag.short('w'))
        .arg(
            repeatable(
                "env",
                "NAME[=VALUE]",
                "Additional environment variable; NAME alone inherits the value from your shell; repeatable.",
            )
            .short('e'),
        )
        .arg(task_argument())
        .arg(
            Arg::new("argv")
                .trailing_var_arg(true)
                .required(true)
                .num_args(1..)
                .value_name("PROGRAM AND ARGUMENTS")
                .help("Program to run in the task, with its arguments"),
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let exec_flags: ExecFlags = flags.typed();
    let (is_interactive, is_terminal) = (exec_flags.interactive.get()?, exec_flags.tty.get()?);
    let command = command_of(all_values(matches, "argv"), matches, exec_flags.user.get()?)?;
    let input = if is_interactive { Input::Typed { detaches: false } } else { Input::Nothing };
    let (target, streams) = (task_of(matches), Streams { input, is_terminal });
    let workdir = exec_flags.workdir.text();
    with_master(flags, async |master| exec(&master, target, command, workdir, streams).await)
}

/// A command with the variables of `--env`.
pub(crate) fn command_of(
    arguments: Vec<String>,
    matches: &ArgMatches,
    user: Option<String>,
) -> Result<CommandInfo, CommandError> {
    let variable = |(name, value)| Variable { name, value: Some(value), ..Variable::default() };
    let variables = environment(&all_values(matches, "env"))?.into_iter().map(variable).collect();
    Ok(CommandInfo {
        shell: Some(false),
        value: arguments.first().cloned(),
        arguments,
        environment: Some(Environment { variables }),
        user,
        ..CommandInfo::default()
    })
}

/// Runs a command in the task that `target` names, connects the standard streams, and returns its exit code.
pub(crate) async fn exec(
    master: &Master,
    target: &str,
    command: CommandInfo,
    workdir: Option<&str>,
    streams: Streams,
) -> anyhow::Result<ExitCode> {
    let task = pick_running(master, target).await?;
    let (client, id) = (task.containers(), task.nested_id()?);
    let default_size = WindowSize { rows: 24, columns: 80 };
    let size = streams.is_terminal.then(|| terminal::size().unwrap_or(default_size));
    let output = client.launch(&id, command, workdir, size).await?;
    let end = background::spawn(client.clone().wait(id.clone()));
    exit_code(attach(&client, &id, output, streams).await?, end, &task.id).await
}
