//! `tepui compose version`, with which scripts test for Compose. It needs neither a project nor a cluster.

use clap::{Arg, ArgMatches, Command};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
use serde_json::json;

use super::{is_json, switch};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) fn command() -> Command {
    let format = Arg::new("format").long("format").short('f').value_parser(["pretty", "json"]);
    Command::new("version")
        .about("Print the version of tepui")
        .arg(format.default_value("pretty").value_name("FORMAT").help("Output format"))
        .arg(switch("short", "Print only the number"))
}

pub(super) fn run(matches: &ArgMatches) -> CommandResult {
    let line = if matches.get_flag("short") {
        VERSION.to_owned()
    } else if is_json(matches) {
        json!({"version": VERSION}).to_string()
    } else {
        format!("tepui compose version {VERSION}")
    };
    finish(print::line(&line))
}
