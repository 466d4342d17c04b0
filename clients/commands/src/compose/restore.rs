//! `tepui compose restore`: lists the moments of a stack, or [returns it to one](stack::rollout::restore).

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::{Arg, ArgMatches, Command, value_parser};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, block_on, failed};
use command_line::print::{self, TextTable, visible};
use command_line::process::forbid_core_files;
use compose::Options;
use model::history::short_commit;
use model::stacks::StackChange;
use serde_json::json;
use stack::rollout::record::Lease;
use stack::rollout::restore::{ReleaseChoice, Request, Restorer, Target};

use super::{format_argument, is_json, switch};
use crate::stack::rollback::find_stack;
use crate::stack::{AcceptFlag, ServerFlags, connect, interaction, planning};
use crate::volume::CommandSession;

model::flags! {
    pub struct RestoreFlags {
        /// Print what would change, and change nothing.
        dry_run: bool,
        /// Don't ask for confirmation.
        yes: bool,
        losses: AcceptFlag,
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RestoreFlags>();

/// How long an interrupted command waits for the servers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn describe(command: Command) -> Command {
    let release = Arg::new("release").long("release").value_name("NUMBER").value_parser(value_parser!(u64));
    command
        .about("Return a stack's volumes and release to the moment of a backup, or list those moments")
        .after_help(
            "The data is downloaded while the services run. They then stop, and start as they were at that moment. The present \
             data is kept for --undo. If the command is interrupted, run it again.",
        )
        .arg(Arg::new("moment").value_name("ID").help("An ID from the list, or `latest`"))
        .arg(switch("undo", "Return to the data and the release from before the last restore").conflicts_with("moment"))
        .arg(switch("abandon", "Give up an unfinished restore, and say which data each volume has").conflicts_with_all(["moment", "undo", "dry_run"]))
        .arg(release.requires("moment").help("Run this release instead of the moment's"))
        .arg(switch("keep_release", "Run the newest release instead of the moment's").requires("moment").conflicts_with("release"))
        .arg(switch("partial", "Accept that volumes without a backup in the moment keep their present data"))
        .arg(Arg::new("to").long("to").value_name("AGENT").help("Agent that gets the volumes of a removed host"))
        .arg(format_argument())
}

fn read_request(matches: &ArgMatches) -> Option<Request> {
    let moment = matches.get_one::<String>("moment").cloned().map(Target::Moment);
    let target = moment.or(matches.get_flag("undo").then_some(Target::Undo))?;
    let release = match matches.get_one::<u64>("release") {
        Some(number) => ReleaseChoice::Number(*number),
        None if matches.get_flag("keep_release") => ReleaseChoice::Newest,
        None => ReleaseChoice::OfMoment,
    };
    Some(Request { target, release, accepts_partial: matches.get_flag("partial") })
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let restore_flags: RestoreFlags = flags.typed();
    let is_dry_run = restore_flags.dry_run.get()?;
    let is_confirmed = restore_flags.yes.get()?;
    let force_unlock = restore_flags.force_unlock.get()?;
    let accepted = planning::read_accepted(flags)?;
    forbid_core_files();

    block_on(async {
        let clients = connect(flags).await?;
        let name = &Box::pin(find_stack(&clients, options)).await?;
        let work = async {
            let session = CommandSession::open_without_signals(flags).await?;
            let to = match matches.get_one::<String>("to") {
                Some(agent) => Some(session.destination(Some(agent), None).await?),
                None => None,
            };
            let jobs = || session.job_source();
            let restorer = Restorer { clients: &clients, session: &session, jobs: &jobs, name, accepted, to };
            let lease = Lease::new(&clients.master, name)?;

            let request = read_request(matches);
            if request.is_none() && !matches.get_flag("abandon") {
                return Box::pin(list(&restorer, is_json(matches))).await;
            }
            if is_dry_run && let Some(request) = &request {
                let preview = Box::pin(restorer.prepare(&lease, request)).await?.preview;
                print::line(&format!("{preview}\n{name}: dry run, nothing was changed"))?;
                return Ok(ExitCode::SUCCESS);
            }

            let change = async {
                lease.acquire_for_restore(force_unlock).await?;
                let Some(request) = &request else {
                    print::line(&Box::pin(restorer.abandon(&lease)).await?)?;
                    return Ok(StackChange::Release);
                };
                Box::pin(restore(&restorer, &lease, request, is_confirmed)).await
            };
            let code = interaction::guard(&lease, Box::pin(change)).await?;
            if code != ExitCode::SUCCESS {
                Box::pin(report_interruption(&restorer)).await;
            }
            Ok(code)
        };
        Box::pin(work).await.map_err(failed)
    })
}

async fn restore(
    restorer: &Restorer<'_>,
    lease: &Lease<'_>,
    request: &Request,
    is_confirmed: bool,
) -> anyhow::Result<StackChange> {
    let name = restorer.name;
    let prepared = Box::pin(restorer.prepare(lease, request)).await?;
    print::line(&prepared.preview)?;
    if !is_confirmed {
        ensure!(std::io::stdin().is_terminal(), "give --yes to confirm. Nothing was changed");
        interaction::ask("Continue?").await?;
    }

    let message = Box::pin(restorer.run(lease, prepared)).await?;
    let _ = print::line(&format!(
        "{name}: {message}\n{name}: `tepui compose -p {name} restore --undo` returns to the state before"
    ));
    if request.target != Target::Undo {
        print::note(format_args!(
            "{name}: your files are unchanged, so fix them before the next deploy runs their migrations again"
        ));
    }
    Ok(StackChange::Finish { is_success: true, message })
}

/// Tells whether an interrupted command has left the services stopped.
async fn report_interruption(restorer: &Restorer<'_>) {
    let name = restorer.name;
    let Ok(Ok(record)) = tokio::time::timeout(REPORT_TIMEOUT, restorer.fetch_record()).await else { return };
    match record.unfinished_restore() {
        Some(restore) => print::note(format_args!(
            "{name}: {} is unfinished, and services may be stopped; {}",
            restore.title(),
            restore.remedy(name)
        )),
        None => print::note(format_args!("{name}: interrupted; no restore is under way")),
    }
}

async fn list(restorer: &Restorer<'_>, as_json: bool) -> anyhow::Result<ExitCode> {
    let name = restorer.name;
    let record = restorer.fetch_record().await?;
    let moments = Box::pin(restorer.list_moments(&record)).await?;

    let directory = format!("/{name}/");
    let mut table = TextTable::new(&["ID", "TIME", "RELEASE", "COMMIT", "VOLUMES"]);
    let mut objects = Vec::new();
    for moment in moments.iter().rev() {
        let time = (model::Timestamp::ZERO + Duration::from_secs(moment.time_ms() / 1000)).to_string();
        let release = moment.release().and_then(|tag| record.find_release(tag));
        objects.push(json!({
            "ID": moment.short_id(), "Time": time, "Release": release.map(|release| release.number),
            "Commit": release.map(|release| &release.commit), "Complete": moment.is_complete(),
            "Volumes": Vec::from_iter(moment.backups.keys()),
        }));

        let names = moment.backups.keys().map(|path| path.strip_prefix(&directory).unwrap_or(path));
        let mark = if moment.is_complete() { "" } else { " (incomplete)" };
        table.row([
            moment.short_id(),
            time,
            release.map_or_else(|| "unknown".to_owned(), |release| release.number.to_string()),
            release.map(|release| short_commit(&release.commit)).unwrap_or_default(),
            visible(&(Vec::from_iter(names).join(", ") + mark)),
        ]);
    }

    if as_json {
        print::json(&objects.into())?;
    } else {
        table.print()?;
    }
    if moments.is_empty() {
        print::note(format_args!("{name} has no backups; `tepui compose -p {name} backup` takes one"));
    }
    if let Some(restore) = record.unfinished_restore() {
        print::note(format_args!("{name}: {} is unfinished; {}", restore.title(), restore.remedy(name)));
    }
    Ok(ExitCode::SUCCESS)
}
