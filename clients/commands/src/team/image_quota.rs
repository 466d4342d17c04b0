//! `--images` of `tepui team create` and `update`. The servers' registry keeps this quota, not the master.

use anyhow::bail;
use clap::{Arg, ArgMatches};
use client::Master;
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print;
use model::cluster_images::NewQuota;
use model::flags::invalid_flag;
use model::size::{format_bytes, parse_bytes};
use stack::registry::Registry;

use crate::cluster_images::registry;

pub(super) fn argument() -> Arg {
    Arg::new("images")
        .long("images")
        .value_name("SIZE")
        .help("Room for the team's images on each server; 10GB at first")
}

pub(super) fn parse(matches: &ArgMatches, team: &str) -> Result<Option<NewQuota>, CommandError> {
    let Some(text) = matches.get_one::<String>("images") else { return Ok(None) };
    let bytes = parse_bytes(text)
        .ok_or_else(|| invalid_flag("images", text, "expected a size such as 500MB or 20GB"))?;
    Ok(Some(NewQuota { path: format!("/{team}"), bytes }))
}

pub(super) async fn find_registry(flags: &Flags, master: &Master) -> anyhow::Result<Option<Registry>> {
    match Box::pin(registry::find(flags, master)).await {
        Ok(registry) => Ok(registry),
        Err(CommandError::Failed(error)) => Err(error),
        Err(CommandError::Usage(why)) => bail!("{why}"),
    }
}

pub(super) async fn set(flags: &Flags, master: &Master, quota: &NewQuota) -> anyhow::Result<()> {
    let Some(registry) = find_registry(flags, master).await? else {
        bail!("--images needs a cluster of `tepui server`, since only that keeps images");
    };
    registry.set_quota(quota).await?;
    print::note(format_args!("{}: its images may take {}", quota.path, format_bytes(quota.bytes)));
    Ok(())
}
