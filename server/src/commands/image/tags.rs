//! `tepui image tags`: lists the tags of a repository in a registry.

use std::process::ExitCode;

use clap::{Arg, ArgMatches};
use command_line::invocation::{CommandResult, failed, usage};
use command_line::print;
use images::{ImageName, StoreConfig};
use serde_json::json;

use super::progress;

pub fn argument() -> Arg {
    Arg::new("repository").required(true).value_name("REPOSITORY").help("alpine, host:port/name")
}

pub async fn run(config: StoreConfig, matches: &ArgMatches, as_json: bool) -> CommandResult {
    let text = matches.get_one::<String>("repository").map_or("", String::as_str);
    let ImageName::Registry(name) = config.name(text).map_err(|error| usage(error.to_string()))? else {
        return Err(usage("expected a repository in a registry, such as registry.example.com/team/app"));
    };
    let tags = images::list_tags(config, &name, progress::display(as_json)).await.map_err(failed)?;
    if as_json || !tags.is_empty() {
        let json = json!({"name": format!("{}/{}", name.registry, name.repository), "tags": tags});
        print::result(as_json, &json, &tags.join("\n")).map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
}
