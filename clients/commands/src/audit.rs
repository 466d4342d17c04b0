//! `tepui audit`: searches the audit logs of all servers and agents.

use anyhow::anyhow;
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::audit::AuditServers;
use client::delegated::{RequestError, Server};
use command_line::connection::{ChronosFlag, Connection, MarathonFlag, MasterClientFlags};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, finish, usage};
use command_line::logging::Level;
use command_line::print::{self, TextTable, visible};
use model::audit::{AuditFilter, AuditMatch, AuditResults};
use sdk::http::HttpRequest;
use serde_json::json;

model::flags! {
    struct AuditFlags {
        client: MasterClientFlags,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
    }
}

const FLAGS: FlagSet = FlagSet::of::<AuditFlags>();
/// Most warnings about missing logs.
const MAX_WARNINGS: usize = 20;

pub fn describe(command: Command) -> Command {
    let option = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help)
    };
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };

    let arguments = [
        Arg::new("words")
            .value_name("WORD")
            .num_args(0..)
            .help("Words that must all occur in an entry, in any case"),
        option("user", "NAME", "Only the requests of this user or CI token"),
        option("path", "PATH", "Only entries about this path and those below it, such as /shop"),
        option(
            "since",
            "TIME",
            "Only entries from this time on: a duration such as 2h, or 2026-01-31T08:00:00Z",
        ),
        option("until", "TIME", "Only entries up to this time, in the same format"),
        option("limit", "N", "Number of entries, from 1 to 1000. Default: 100"),
        switch("refused", "Only requests that were not allowed"),
        switch("all", "Include the schedulers' own calls, such as launches and kills"),
    ];

    FLAGS.add_to(command.about("Search the audit logs of all servers and agents").args(arguments)).after_help(
        "Prints the newest entries first. An admin of a team sees the entries about the team's paths. Hosts whose logs \
         were not searched completely are named in warnings, and in `missing` with --json.",
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let as_json = flags.json()?;
    let filter = read_filter(matches)?;
    let connection = Connection::new(&flags);
    let results = block_on(async {
        servers(connection).await?.search(&filter).await.map_err(|error| match error {
            RequestError::Unauthorized => failed(anyhow!(client::needs_credentials("the cluster"))),
            RequestError::Refused(..) => failed(anyhow!(visible(&error.text()))),
            other => failed(anyhow!("failed to search the audit log. {}", visible(&other.text()))),
        })
    })?;
    let printed = if as_json {
        print::json(
            &json!({"entries": results.entries, "has_more": results.has_more, "missing": results.missing}),
        )
    } else {
        table(&results.entries).print()
    };
    notes(&results).iter().for_each(print::note);
    finish(printed)
}

fn read_filter(matches: &ArgMatches) -> Result<AuditFilter, CommandError> {
    let words = matches.get_many::<String>("words").into_iter().flatten();
    let words = words.map(String::as_str).collect::<Vec<_>>().join(" ");
    // Presents the arguments as the query parameters that `AuditFilter::parse` looks up.
    let parameter = |name: &str| match name {
        "q" => Some(words.as_str()),
        "state" => ["refused", "all"].into_iter().find(|switch| matches.get_flag(switch)),
        name => matches.get_one::<String>(name).map(String::as_str),
    };
    AuditFilter::parse(&parameter, jiff::Timestamp::now().as_millisecond())
        .map_err(|why| usage(why.to_string()))
}

/// The servers to search: the leading master, the cluster service if there is one, and each Marathon and Chronos.
async fn servers(connection: Connection<'_>) -> Result<AuditServers, CommandError> {
    let master = connection.masters()?.leader().await.map_err(failed)?;
    // Any other failure is reported by the search.
    if let Err(error @ client::Error::NoServer { .. }) = master.request(&HttpRequest::get("/health")).await {
        return Err(failed(error));
    }
    let master = master.as_server();
    let cluster = connection.cluster_service()?.map(|(http, address)| Server::at(address, http));
    let mut schedulers = Vec::new();
    for (name, client) in [("marathon", connection.marathon()?.0), ("chronos", connection.chronos()?.0)] {
        schedulers.extend(client.servers().await.into_iter().map(|server| (name, server)));
    }
    Ok(AuditServers { master, cluster, schedulers })
}

fn table(entries: &[AuditMatch]) -> TextTable {
    let mut table = TextTable::new(&["TIME", "USER", "PATH", "RESULT", "ACTION"]).with_whole_last_column();
    for hit in entries {
        let entry = &hit.entry;
        // Drops the fraction of a second.
        let time =
            entry.time.split_once('.').map_or(entry.time.clone(), |(seconds, _)| format!("{seconds}Z"));
        let paths = if hit.paths.is_empty() { "-".to_owned() } else { hit.paths.join(",") };
        let result = match entry.status {
            _ if !entry.allowed => "refused",
            Some(400..) => "failed",
            _ if entry.failure.is_some() => "failed",
            _ => "ok",
        };
        let repeated = entry.repeated.map(|count| format!(" (the last of {count} refused requests)"));
        let action = hit.description() + &repeated.unwrap_or_default();

        table.row([
            time,
            entry.who.clone().unwrap_or_else(|| "-".to_owned()),
            paths,
            result.to_owned(),
            action,
        ]);
    }
    table
}

/// Says what the results lack.
fn notes(results: &AuditResults) -> Vec<String> {
    let shown = results.missing.iter().take(MAX_WARNINGS);
    let mut notes: Vec<String> = shown.map(|log| format!("warning: {}", visible(&log.to_string()))).collect();
    if results.missing.len() > MAX_WARNINGS {
        notes
            .push(format!("warning: {} more hosts; --json lists them", results.missing.len() - MAX_WARNINGS));
    }
    if results.has_more
        && let Some(last) = results.entries.last()
    {
        notes.push(format!("older entries match, too; continue with --until={}", visible(&last.entry.time)));
    }
    notes
}
