//! `tepui image push`: uploads a local image to a registry, for hosts without Docker.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, ArgMatches};
use command_line::invocation::{CommandResult, failed, usage};
use command_line::print;
use images::{ImageName, PushError, Pushed, StoreConfig};
use serde_json::json;

use super::progress;

pub fn arguments() -> [Arg; 2] {
    [
        Arg::new("source")
            .required(true)
            .value_name("SOURCE")
            .help("oci:DIR[:TAG], oci-archive:FILE[:TAG] or docker-archive:FILE[:NAME:TAG]"),
        Arg::new("destination")
            .required(true)
            .value_name("IMAGE")
            .help("host:port/name:tag, or tepui.internal/PATH/NAME:TAG for the cluster's servers"),
    ]
}

pub async fn run(config: StoreConfig, matches: &ArgMatches, as_json: bool) -> CommandResult {
    let argument = |name| matches.get_one::<String>(name).map_or("", String::as_str);
    let parse = |text: &str| config.name(text).map_err(|error| usage(error.to_string()));
    let source = parse(&with_absolute_path(argument("source")))?;
    if matches!(source, ImageName::Registry(_)) {
        return Err(usage(PushError::NotLocal.to_string()));
    }
    let ImageName::Registry(destination) = parse(argument("destination"))? else {
        return Err(usage("the destination must be in a registry, such as registry.example.com/team/app:v1"));
    };
    let pushed = images::push(config, &source, &destination, progress::display(as_json)).await;
    let Pushed { digest, uploaded, skipped } =
        pushed.with_context(|| format!("cannot push {source} to {destination}")).map_err(failed)?;
    let json =
        json!({"name": destination.to_string(), "digest": digest, "uploaded": uploaded, "skipped": skipped});
    print::result(as_json, &json, &digest.to_string()).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Makes the path in a local image's name absolute, as image names require because agents read them.
fn with_absolute_path(source: &str) -> String {
    match (source.split_once(':'), std::env::current_dir()) {
        (Some((kind @ ("oci" | "oci-archive" | "docker-archive"), rest)), Ok(dir)) => {
            format!("{kind}:{}", dir.join(rest).display())
        }
        _ => source.to_owned(),
    }
}
