//! The arguments that select the files of a stack, and the output of those files' problems.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Arg, ArgMatches};
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, failed};
use command_line::print::{self, visible};
use compose::{Options, Problem};

/// The arguments that select a project.
pub fn args() -> [Arg; 4] {
    let files = "A file, a directory, or - for standard input; repeatable. Default: compose.yaml or docker-compose.yml, \
                 and its override file";
    [
        repeatable("file", "PATH", files).short('f'),
        Arg::new("project_name").long("project_name").short('p').value_name("STACK").help(
            "Name of the stack, or TEAM/NAME. Default: the name in the Compose file, or else the directory's",
        ),
        repeatable(
            "profile",
            "NAME",
            "Also use the Compose services of this profile, or * for all; repeatable",
        ),
        repeatable(
            "env_file",
            "PATH",
            "Read the variables of Compose files from here instead of .env; repeatable",
        ),
    ]
}

/// The values of [`args`], with the current directory and the environment.
pub fn options(matches: &ArgMatches) -> Result<Options, CommandError> {
    let mut options = default_options()?;
    add_args(&mut options, matches);
    Ok(options)
}

pub fn default_options() -> Result<Options, CommandError> {
    let variables = std::env::vars_os();
    Ok(Options {
        directory: std::env::current_dir().context("failed to find the current directory").map_err(failed)?,
        environment: variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
        ..Options::default()
    })
}

/// Adds the values of [`args`] to `options`. Lists are extended, and a project name replaces the earlier one.
pub fn add_args(options: &mut Options, matches: &ArgMatches) {
    options.files.extend(all_values(matches, "file").into_iter().map(PathBuf::from));
    options.env_files.extend(all_values(matches, "env_file").into_iter().map(PathBuf::from));
    options.profiles.extend(all_values(matches, "profile"));
    // A leading slash is accepted, because messages call a stack by its path, such as /shop/prod.
    let without_slash =
        |name: &String| name.strip_prefix('/').filter(|rest| !rest.is_empty()).unwrap_or(name).to_owned();
    options.name = matches.get_one::<String>("project_name").map(without_slash).or(options.name.take());
}

/// Prints warnings to standard error.
pub fn warn(warnings: &[Problem]) {
    for warning in warnings {
        print::note(format_args!("tepui: warning: {}", visible(&warning.to_string())));
    }
}
