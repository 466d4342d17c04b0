//! Reads definitions of apps and jobs from files, and parts of them from flags.

use anyhow::{Context as _, anyhow};
use api::fields::ObjectNames;
use api::read_body;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{all_values, repeatable};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, failed, usage};
use model::flags::{BadFlag, Setting, invalid_flag};
use model::size::parse_megabytes;
use serde_json::Value;

use crate::run::docker::env_files;
use crate::run::options::environment;

/// Size limit of a definition.
const MAX_BYTES: u64 = 16 << 20;

pub fn file_argument(help: &'static str) -> Arg {
    Arg::new("file").value_name("FILE").help(help)
}

/// Adds the arguments for a program and its environment variables.
pub fn program_arguments(command: Command, env_help: &'static str) -> Command {
    let file_help = "File with one environment variable per line; --env takes precedence; repeatable.";
    let argv = Arg::new("argv").last(true).num_args(0..).value_name("PROGRAM AND ARGUMENTS");
    command
        .arg(repeatable("env", "NAME=VALUE", env_help).short('e'))
        .arg(repeatable("env_file", "FILE", file_help))
        .args(crate::secret::uses::arguments())
        .arg(argv.help("Program to run, with its arguments"))
}

/// The variables in `--env_file` and `--env`. The last one of a name counts.
pub fn variables(matches: &ArgMatches) -> Result<Vec<(String, String)>, CommandError> {
    let mut pairs = env_files(all_values(matches, "env_file").iter().map(String::as_str))?;
    pairs.extend(environment(&all_values(matches, "env"))?);
    Ok(pairs)
}

/// Reads the JSON or YAML in the FILE argument, if it is given. `-` is standard input.
pub fn read_file(matches: &ArgMatches) -> Result<Option<Value>, CommandError> {
    let Some(name) = matches.get_one::<String>("file") else { return Ok(None) };
    let bytes = read_up_to(name, MAX_BYTES);
    let bytes = bytes.map_err(|error| usage(format!("{name}: can't be read: {error}")))?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(failed(anyhow!(
            "{name}: longer than {} MB, which is too long for a definition",
            MAX_BYTES >> 20
        )));
    }
    parse_definition(name, &bytes).map(Some).map_err(failed)
}

/// Parses JSON or YAML. Several YAML documents give a list.
fn parse_definition(name: &str, bytes: &[u8]) -> anyhow::Result<Value> {
    let json = read_body(bytes).with_context(|| format!("{name}: not a definition in JSON"));
    // YAML would give some mistakes in JSON another meaning, such as a missing value.
    let mut symbols = bytes.iter().filter(|byte| byte.is_ascii_graphic());
    let is_like_json = matches!(symbols.next(), None | Some(b'{' | b'['))
        && !symbols.find(|byte| **byte != b'{').is_some_and(u8::is_ascii_alphabetic);
    if json.is_ok() || is_like_json {
        return json;
    }

    let documents = compose::parse(name, bytes).map_err(|problems| anyhow!("{problems}"))?;
    let mut values: Vec<Value> = documents.iter().map(compose::Node::to_json).collect();
    match values[..] {
        [Value::Object(_) | Value::Array(_)] => Ok(values.remove(0)),
        [_, _, ..] => Ok(Value::Array(values)),
        _ => json,
    }
}

/// The git commit of the FILE argument; empty without one.
pub fn file_commit(matches: &ArgMatches) -> String {
    let name = matches.get_one::<String>("file").filter(|name| *name != "-");
    name.map(|name| crate::git::commit_of(name.as_ref())).unwrap_or_default()
}

/// Refuses unknown fields before anything is created. The error names all of them.
pub fn refuse_unknown(definition: &Value, names: &'static ObjectNames) -> Result<(), CommandError> {
    let unknown: Vec<String> = names.unknown_fields(definition).iter().map(ToString::to_string).collect();
    if unknown.is_empty() { Ok(()) } else { Err(usage(unknown.join("\n"))) }
}

/// Reads a flag with a number that is not negative. Memory is in MB, or has a unit as in 512M or 2G.
pub fn amount(flag: &Setting<Option<String>>) -> Result<Option<f64>, BadFlag> {
    flag.text().map(|text| parse_amount(flag.name(), text)).transpose()
}

/// Parses a number that is not negative. `name` is the flag for errors; with `mem`, a size with a unit gives MB.
pub fn parse_amount(name: &str, text: &str) -> Result<f64, BadFlag> {
    let (amount, expected) = match name {
        "mem" => (parse_megabytes(text), "expected MB, or a size such as 512M or 2G"),
        _ => (text.trim().parse().ok(), "expected a number, such as 0.5"),
    };
    let amount = amount.filter(|amount: &f64| amount.is_finite() && *amount >= 0.0);
    amount.ok_or_else(|| invalid_flag(name, text, expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_are_json_or_yaml() {
        let parse = |text: &str| parse_definition("job", text.as_bytes()).ok();
        let job = serde_json::json!({"name": "a"});
        for text in [r#"{"name": "a"}"#, "# Nightly\nname: a", "{name: a}", "\u{feff}---\r\nname: a\r\n"] {
            assert_eq!(parse(text).as_ref(), Some(&job), "{text}");
        }
        assert_eq!(parse("name: a\n---\nname: a"), Some(serde_json::json!([job, job])));
        for text in ["", "# Nothing", "words", r#"{"name": }"#, "name: [a"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn memory_may_have_a_unit() {
        for (text, megabytes) in [
            ("64", 64.0),
            ("0.5", 0.5),
            ("64M", 64.0),
            ("64mb", 64.0),
            ("64Mi", 64.0),
            ("64MiB", 64.0),
            ("2G", 2048.0),
            ("512k", 0.5),
        ] {
            assert_eq!(parse_amount("mem", text), Ok(megabytes), "{text}");
        }
        for wrong in ["M", "-64", "", "64 parsecs"] {
            assert!(parse_amount("mem", wrong).is_err(), "{wrong}");
        }
        assert!(parse_amount("cpus", "1G").is_err());
    }
}
