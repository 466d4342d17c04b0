//! `tepui compose exec`: runs a command in a replica of a service.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::replica::{index_argument, select_one};
use super::switch;
use crate::container_io::attach::{Input, Streams};
use crate::task::exec::{command_of, exec};
use crate::task::find_running;

model::flags! {
    pub struct ExecFlags {
        master: connection::MasterFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ExecFlags>();

/// The arguments that `run` has too.
pub(super) fn describe_process(command: Command) -> Command {
    let interactive = Arg::new("interactive").long("interactive").short('i').value_name("true|false");
    let interactive = interactive.num_args(0..=1).require_equals(true).default_missing_value("true");
    let argv = Arg::new("argv").trailing_var_arg(true).num_args(1..);
    command.args([
        repeatable("env", "NAME[=VALUE]", "Additional environment variable; repeatable").short('e'),
        Arg::new("user").long("user").short('u').value_name("USER").help("User to run the command as"),
        Arg::new("workdir").long("workdir").short('w').value_name("PATH").help("Working directory"),
        interactive
            .value_parser(value_parser!(bool))
            .default_value("true")
            .help("Pass the standard input on"),
        switch("no_tty", "Allocate no terminal. Default: only if you use one").short('T').alias("no_TTY"),
        switch("tty", "No effect").short('t').hide(true),
        argv.required(true)
            .value_names(["SERVICE", "COMMAND"])
            .help("Name of the service, then the command with its arguments"),
    ])
}

/// The service and the command. They are one argument, so that flags after the service belong to the command.
pub(super) fn service_and_command(matches: &ArgMatches) -> (String, Vec<String>) {
    let mut words = all_values(matches, "argv").into_iter().peekable();
    let service = words.next().unwrap_or_default();
    words.next_if_eq("--");
    (service, words.collect())
}

/// Attaches standard input unless `--interactive=false`. Uses a terminal if stdin and stdout are one, unless `-T`.
pub(super) fn streams(matches: &ArgMatches) -> Streams {
    let is_interactive = matches.get_one::<bool>("interactive") != Some(&false);
    Streams {
        input: if is_interactive { Input::Typed { detaches: false } } else { Input::Nothing },
        is_terminal: !matches.get_flag("no_tty") && io::stdin().is_terminal() && io::stdout().is_terminal(),
    }
}

pub(super) fn describe(command: Command) -> Command {
    describe_process(command)
        .about("Run a command in a running service")
        .mut_arg("argv", |argv| argv.num_args(2..))
        .arg(switch("detach", "Return once the command runs, and discard its output").short('d'))
        .arg(index_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let (service, words) = service_and_command(matches);
    let scope = Scope::select(vec![service.clone()], options)?;
    let command = command_of(words, matches, matches.get_one::<String>("user").cloned())?;
    let workdir = matches.get_one::<String>("workdir").map(String::as_str);
    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        let tasks = master.tasks().await?;
        let task = select_one(&scope, &tasks, &service, matches)?;
        scope.warn_about_outdated_files(&master, std::slice::from_ref(task)).await;
        if matches.get_flag("detach") {
            let task = find_running(&master, &task.id).await?;
            task.containers().launch_detached(&task.nested_id()?, command, workdir).await?;
            return Ok(ExitCode::SUCCESS);
        }
        exec(&master, &task.id, command, workdir, streams(matches)).await
    })
}
