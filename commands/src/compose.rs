//! `tepui compose config` prints a Compose project as it is loaded. The arguments that select a project are also those of
//! `apply`, `diff` and `delete`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use clap::{Arg, ArgAction, ArgMatches, Command};
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult, Invocation, failed};
use command_line::print::{self, visible};
use compose::{Options, Problem, Problems};
use serde_json::Value;

/// The arguments that select a project.
pub fn args() -> [Arg; 4] {
    let files = "A file, a directory, or - for standard input; repeatable. Default: compose.yaml or docker-compose.yml, \
                 and its override file";
    [
        repeatable("file", "PATH", files).short('f'),
        Arg::new("project_name").long("project_name").short('p').value_name("NAME").help(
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
    let variables = std::env::vars_os();
    let mut options = Options {
        directory: std::env::current_dir().context("failed to find the current directory").map_err(failed)?,
        environment: variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
        ..Options::default()
    };
    add_args(&mut options, matches);
    Ok(options)
}

fn add_args(options: &mut Options, matches: &ArgMatches) {
    options.files.extend(all_values(matches, "file").into_iter().map(PathBuf::from));
    options.env_files.extend(all_values(matches, "env_file").into_iter().map(PathBuf::from));
    options.profiles.extend(all_values(matches, "profile"));
    options.name = matches.get_one::<String>("project_name").cloned().or(options.name.take());
}

/// Prints warnings to standard error.
pub fn warn(warnings: &[Problem]) {
    for warning in warnings {
        print::note(format_args!("tepui: warning: {}", visible(&warning.to_string())));
    }
}

/// The error for invalid files, one line per problem.
pub fn invalid(problems: Problems) -> anyhow::Error {
    let lines: Vec<String> = problems.to_string().lines().map(visible).collect();
    anyhow!(lines.join("\ntepui: "))
}

pub fn describe(command: Command) -> Command {
    let format = Arg::new("format").long("format").value_parser(["yaml", "json"]).default_value("yaml");
    let quiet = Arg::new("quiet").long("quiet").short('q').action(ArgAction::SetTrue);
    let config = Command::new("config")
        .about("Validate a Compose project and print it with its variables substituted and its files merged")
        .args(args())
        .arg(format.value_name("FORMAT").help("Output format"))
        .arg(quiet.help("Only validate"));
    command
        .about("Inspect Compose files. To run them, use `tepui apply`")
        .args(args())
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(config)
}

pub fn run(_: &Invocation, matches: &ArgMatches) -> CommandResult {
    let (_, config) = matches.subcommand().expect("clap asks for a subcommand");
    let mut options = options(matches)?;
    add_args(&mut options, config);
    let project = compose::load(&options).map_err(invalid).map_err(failed)?;
    warn(&project.warnings);
    if config.get_flag("quiet") {
        return Ok(ExitCode::SUCCESS);
    }
    if config.get_one::<String>("format").is_some_and(|format| format == "json") {
        print::json(&project.to_json()).map_err(failed)?;
    } else {
        let mut text = String::new();
        write_yaml(&project.to_json(), "", &mut text);
        print::line(text.trim_start()).map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Appends a value in block style to a line that ends with its key or dash.
fn write_yaml(value: &Value, indent: &str, text: &mut String) {
    let inner = format!("{indent}  ");
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                let is_item_start = text.ends_with(" -") && map.keys().next() == Some(key);
                *text += &if is_item_start { " ".to_owned() } else { format!("\n{indent}") };
                *text += &format!("{}:", yaml_string(key));
                write_yaml(value, &inner, text);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                *text += &format!("\n{indent}-");
                write_yaml(item, &inner, text);
            }
        }
        Value::String(string) => *text += &format!(" {}", yaml_string(string)),
        other => *text += &format!(" {other}"),
    }
}

/// Quotes a string unless every version of YAML reads it as the same string.
fn yaml_string(text: &str) -> String {
    let keywords = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && !text.ends_with(':')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/_-.:=@".contains(c))
        && !keywords.iter().any(|keyword| keyword.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn printed_yaml_reads_back_the_same() {
        let texts = json!(["", "022", "no", "null", "a:", "a: b", "a #b", "x\ny\"", "nginx:1", "-", "<<"]);
        let value = json!({"a": {"1": texts, "<<": {}, "c": [], "d": null}, "e": [{"f": 1.5, "g": {"h": true}}, [1]]});
        let mut text = String::new();
        write_yaml(&value, "", &mut text);
        assert!(text.contains("\ne:\n  - f: 1.5\n    g:\n      h: true\n"), "{text}");
        assert_eq!(compose::parse("printed", text.as_bytes()).unwrap()[0].to_json(), value, "{text}");
    }
}
