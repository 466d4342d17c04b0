//! `tepui volume quota`: lists the teams' shares of the backup target, or bounds one.

use clap::{Arg, ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, TextTable};
use model::size::parse_bytes;
use model::volumes::backups::{Share, ShareLimit};
use serde_json::json;

pub(super) use super::delete::CHANGE_FLAGS as FLAGS;
use super::lookup::text_of;
use super::session::with_session;
use stack::logic::volumes::records::Records;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List how much room the teams' backups take in the target, or bound that of a team")
        .arg(Arg::new("team").value_name("TEAM").requires("size").help("The team whose bound an admin sets"))
        .arg(Arg::new("size").value_name("SIZE").help("Such as 200GiB; `disk` for its disk quota, or `none`"))
        .after_help(
            "A new team may take as much as its disk quota. A backup that would exceed the bound fails.",
        )
}

/// Such as "48 MB of 50 MB".
pub(crate) fn describe_share(share: &Share) -> String {
    let limit = share.limit.map(|limit| format!(" of {}", print::bytes(limit)));
    format!("{}{}", print::bytes(share.used), limit.unwrap_or_default())
}

fn parse_limit(text: &str) -> Option<ShareLimit> {
    match text.to_ascii_lowercase().as_str() {
        "disk" => Some(ShareLimit::DiskQuota),
        "none" => Some(ShareLimit::Unlimited),
        // It could be meant as no limit.
        "0" => None,
        size => parse_bytes(size).map(ShareLimit::Bytes),
    }
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let invalid = || usage("SIZE must have a unit, as in 200GiB, or be `disk` or `none`");
    let limit = text_of(matches, "size").map(|text| parse_limit(text).ok_or_else(invalid)).transpose()?;
    let shares = with_session(flags, async |session| {
        if let Some((team, limit)) = text_of(matches, "team").zip(limit) {
            session.post(json!({"share": {"team": team.trim_matches('/'), "limit": limit}})).await?;
        }
        Ok(Records::fetch(&session.master()).await?.list.backups.unwrap_or_default().shares)
    })?;
    let mut table = TextTable::new(&["TEAM", "USED", "LIMIT"]);
    for (team, share) in &shares {
        table.row([
            team.clone(),
            print::bytes(share.used),
            share.limit.map_or_else(|| "-".to_owned(), print::bytes),
        ]);
    }
    finish(if as_json { print::json(&json!({"quotas": shares})) } else { table.print() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_has_a_unit_in_any_spelling() {
        for text in ["200GiB", "200G", "200 gb", "200Gi"] {
            assert_eq!(parse_limit(text), Some(ShareLimit::Bytes(200 << 30)), "{text}");
        }
        assert_eq!(
            ["200", "0", "", "None"].map(parse_limit),
            [None, None, None, Some(ShareLimit::Unlimited)]
        );
    }
}
