//! `tepui compose ls`: lists the stacks of the cluster.

use std::collections::BTreeMap;

use clap::{Arg, ArgMatches, Command};
use client::stack_apps::StackApps;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable, visible};
use compose::Options;
use compose::stack::LABEL;
use model::stacks::{INTERRUPTED, StackRecord};
use regex::Regex;
use serde_json::{Value, json};
use stack::Clients;

use super::project::Scope;
use super::ps::app_rows;
use super::{format_argument, is_json, redundant, switch, with_clients};
use stack::rollout::stopping::all_jobs;

pub(super) use super::ps::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let parse_filter = |filter: &str| {
        let pattern = filter.strip_prefix("name=").ok_or("expected name=PATTERN")?;
        Regex::new(pattern).map_err(|why| why.to_string())
    };
    let filter = Arg::new("filter").long("filter").value_name("name=PATTERN").value_parser(parse_filter);
    command
        .about("List the stacks of the cluster, including stopped ones; also `ls`")
        .args([switch("quiet", "Print only names").short('q'), format_argument()])
        .arg(filter.help("List only the stacks whose names match this regular expression"))
        .args(redundant(["all"]).map(|all| all.short('a')))
}

/// The name, status, last result and origin of each stack.
async fn rows(clients: &Clients) -> anyhow::Result<Vec<[String; 4]>> {
    // For each stack, the number of instances in each state. Jobs are counted under "jobs".
    let mut stacks = BTreeMap::<String, BTreeMap<&str, usize>>::new();
    let name_of = |object: &Value| object["labels"][LABEL].as_str().unwrap_or_default().to_owned();
    let mut rolled_back = Vec::new();
    for app in clients.marathon.get::<StackApps>(StackApps::PATH).await?.apps {
        if app.progress.rolled_back.is_some() {
            rolled_back.push(name_of(&app.json));
        }
        let states = stacks.entry(name_of(&app.json)).or_default();
        for row in app_rows(&Scope::default(), &app) {
            *states.entry(row.state).or_default() += 1;
        }
    }
    for job in all_jobs(clients).await? {
        *stacks.entry(name_of(&job)).or_default().entry("jobs").or_default() += 1;
    }

    let records = clients.master.stacks().await?;
    let now = jiff::Timestamp::now().as_duration().as_secs_f64();
    let mut rows = Vec::new();
    for (name, states) in stacks {
        // A stack has no record if only earlier versions have applied it.
        let record = records.iter().find(|record| record.name == name).cloned().unwrap_or_default();
        let states: Vec<String> =
            states.iter().rev().map(|(state, count)| format!("{state}({count})")).collect();
        let result = describe_result(&record, rolled_back.contains(&name), now);
        let origin = record.origin;
        let origin = if origin.repository.is_empty() { origin.directory } else { origin.repository };
        rows.push([name, states.join(", "), result.to_owned(), origin]);
    }
    Ok(rows)
}

/// The result of the stack's last change. `now` is in seconds since 1970.
fn describe_result(record: &StackRecord, is_rolled_back: bool, now: f64) -> &'static str {
    if record.lease.as_ref().is_some_and(|lease| lease.expires > now) {
        return "in progress";
    }
    if is_rolled_back {
        return "rolled back";
    }

    match &record.last_result {
        Some(last) if last.is_success => "succeeded",
        Some(last) if last.message == INTERRUPTED => INTERRUPTED,
        Some(_) => "failed",
        None => "",
    }
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, _: &Options) -> CommandResult {
    let mut rows = with_clients(flags, async |clients| rows(clients).await)?;
    if let Some(pattern) = matches.get_one::<Regex>("filter") {
        rows.retain(|[name, ..]| pattern.is_match(name));
    }

    if matches.get_flag("quiet") {
        return finish(rows.iter().try_for_each(|[name, ..]| print::line(&visible(name))));
    }
    if is_json(matches) {
        let objects = rows.iter().map(
            |[name, status, result, origin]| json!({"Name": name, "Status": status, "LastApply": result, "Origin": origin}),
        );
        return finish(print::json(&objects.collect()));
    }
    let mut table = TextTable::new(&["NAME", "STATUS", "LAST APPLY", "ORIGIN"]);
    for row in rows {
        table.row(row);
    }
    finish(table.print())
}
