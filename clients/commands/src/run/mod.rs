//! `tepui run`: runs one task to completion, prints its output and exits with its exit code.

mod container;
pub(crate) mod detached;
pub(crate) mod docker;
mod offers;
pub(crate) mod options;
pub(crate) mod outcome;
pub(crate) mod output;
mod positionals;
pub(crate) mod publish;
mod service;
pub(crate) mod session;
mod team;
mod user;
mod volumes;

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use client::Optional as _;
use command_line::flags::{FlagSet, all_values, repeatable};
use command_line::invocation::{CommandResult, Invocation, block_on};
use command_line::logging::Level;

use options::RunOptions;
use positionals::Positionals;

const TABLE: FlagSet = FlagSet::of::<options::RunFlags>().ignoring(&[options::IGNORED]);

pub fn describe(command: Command) -> Command {
    TABLE
        .add_to(command)
        .mut_arg("interactive", |flag| flag.short('i'))
        .mut_arg("tty", |flag| flag.short('t'))
        .mut_arg("detach", |flag| flag.short('d'))
        .mut_arg("user", |flag| flag.short('u'))
        .mut_arg("workdir", |flag| flag.short('w'))
        .mut_arg("mem", |flag| flag.short('m'))
        .mut_arg("quiet", |flag| flag.short('q'))
        .about("Run one task and wait for it; prints its output and exits with its exit code")
        .after_help(
            "Exit code: that of the command, 128 + n if signal n killed it, 1 if the task could not run, 2 for \
             unusable arguments. Ctrl-C kills the task; a second Ctrl-C exits at once.",
        )
        .arg(
            repeatable(
                "env",
                "NAME[=VALUE]",
                "Environment variable of the task; NAME alone inherits the value from your shell; \
                 repeatable.",
            )
            .short('e'),
        )
        .arg(
            repeatable(
                "publish",
                "[HOST:]CONTAINER[/udp]",
                "Map a port of the agent's host to a port of the task, which gets its own network; \
                 repeatable. Without HOST, a free port is chosen and printed to standard error.",
            )
            .short('p'),
        )
        .arg(repeatable(
            "uri",
            "URI",
            "File to fetch into the task's sandbox (archives are unpacked): http://..., https://..., or a \
             path that the agent allows; repeatable.",
        ))
        .arg(repeatable("ulimit", "NAME=SOFT[:HARD]", "Resource limit such as nofile=65536; repeatable."))
        .arg(
            repeatable(
                "volume",
                "SOURCE:CONTAINER[:ro]",
                "Mount a named volume such as data, which the agent creates on first use; or a path of the agent's host, \
                 if the agent allows it (--host_path_volume_dirs); repeatable.",
            )
            .short('v'),
        )
        .arg(repeatable(
            "image_volume",
            "IMAGE:CONTAINER[:rw]",
            "Mount the files of an image, read-only unless :rw is given; changes are lost with the container; repeatable.",
        ))
        .args(super::secret::uses::arguments())
        .args(docker::arguments())
        .args(container::refused_arguments())
        .arg(Arg::new("argv").trailing_var_arg(true).num_args(0..).value_name("IMAGE [ARGUMENTS]").help(
            "Image to run, followed by its command or arguments; or `--` and a program, which runs on the \
             host or in --image",
        ))
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let run_flags: options::RunFlags = flags.typed();
    container::refuse_unsupported(matches)?;
    let words = all_values(matches, "argv");
    let is_escaped = invocation.escapes_last(words.len());
    let has_program_flag = run_flags.image.is_given() || run_flags.command.is_given();
    let positionals = Positionals::read(words, is_escaped, has_program_flag);
    let mut options = RunOptions::read(&flags, matches, positionals)?;
    let masters = client::Masters { http: options.http.clone(), locator: options.master.clone() };
    let named_paths = crate::volume::sources::named_paths(&all_values(matches, "volume"), async || {
        masters.leader().await.if_running().transpose()
    })?;
    volumes::replace_host_paths(&mut options.task, options.role.as_str(), &named_paths)?;
    let code = block_on(session::run(options))?;
    Ok(ExitCode::from(code))
}
