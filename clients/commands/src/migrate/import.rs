//! `tepui marathon import`: creates the apps, pods and groups of another Marathon in a running one.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use api::definition::Definition;
use clap::{Arg, ArgMatches, Command};
use client::room::demand::has_persistent_volumes;
use client::{Group, Marathon};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::logging::Level;
use command_line::print;
use http::Method;
use serde_json::json;

use super::exported::{Exported, ExportedGroup, Workload};
use super::inspect::{Inspector, Row, Schedulers, Subject, Verdict, set_count};
use super::old::Source;
use super::selection::read_marathon;
use super::{DockerDefaultsFlag, docker_labels};

model::flags! {
    pub struct ImportFlags {
        marathon: MarathonFlag,
        /// Only check each app, also against the agents; create nothing.
        dry_run: bool,
        /// Create the apps with 0 instances, so that they don't run on both clusters.
        stopped: bool,
        docker_defaults: DockerDefaultsFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<ImportFlags>();

const REFUSED: &str = "refused";
const BLOCKED: &str = "blocked";

#[derive(Clone, Copy)]
struct Options {
    is_dry: bool,
    is_stopped: bool,
    adds_docker_defaults: bool,
}

pub fn describe() -> Command {
    let source = Arg::new("source").value_name("FILE|URL").help(
        "Another Marathon's response to GET /v2/groups or /v2/apps: a file, or the URL of that Marathon, such as \
         http://user:password@host:8080. Standard input when left out",
    );
    let about = "Create the apps, pods and groups of another Marathon in a running one";
    TABLE.add_to(Command::new("import").about(about)).arg(source)
}

/// Creates the apps and groups, and prints the result for each.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    // The files in /etc/marathon are for the scheduler, not for this command.
    let invocation = invocation.by_own_name();
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let import_flags: ImportFlags = flags.typed();
    provide_tls();
    let marathon = Marathon(Connection::new(&flags).marathon()?.0.without_warnings());
    let as_json = flags.json()?;
    let options = Options {
        is_dry: import_flags.dry_run.get()?,
        is_stopped: import_flags.stopped.get()?,
        adds_docker_defaults: import_flags.docker_defaults.docker_defaults.get()?,
    };

    let source = matches.get_one::<String>("source").map_or("-", String::as_str);
    let tls_flags =
        "--ssl_enabled and --ssl_ca_file; or let curl fetch it, and pipe that to `tepui marathon import`";
    let source = Source::open(source, Connection::new(&flags).tls()?, tls_flags)?;

    let work = async {
        let rows = Box::pin(import(&marathon, read_marathon(&source).await?, options)).await?;
        ensure!(!rows.is_empty(), "{}: it contains no apps or groups", source.name());
        if as_json { print::json(&json!(rows)) } else { Row::print_all(&rows) }?;
        require_success(&rows)
    };
    block_on(async { work.await.map_err(failed) })?;
    Ok(ExitCode::SUCCESS)
}

/// The table row for a verdict in a dry run.
pub(super) fn dry_row(verdict: &Verdict) -> Row {
    let result = if !verdict.refusals.is_empty() {
        REFUSED
    } else if verdict.is_blocked() {
        BLOCKED
    } else {
        "accepted"
    };
    Row::new(verdict.definition.id(), result, &verdict.reasons())
}

pub(super) fn require_success(rows: &[Row]) -> anyhow::Result<()> {
    let count = |result: &str| rows.iter().filter(|row| row.result == result).count();
    match (count(REFUSED), count(BLOCKED), rows.len()) {
        (0, 0, _) => Ok(()),
        (refused, 0, total) => bail!("{refused} of {total} were refused"),
        (refused, blocked, total) => {
            bail!("{} of {total} were refused, or wouldn't start", refused + blocked)
        }
    }
}

/// Creates the groups, then the apps, then the pods, skipping existing ids. Returns a row for each; refusals are rows too.
async fn import(marathon: &Marathon, exported: Exported, options: Options) -> anyhow::Result<Vec<Row>> {
    // Also checks that Marathon responds and accepts the credentials.
    let root_group: Group =
        marathon.get("/v2/groups?embed=group.groups&embed=group.apps&embed=group.pods").await?;
    let mut existing_ids = BTreeSet::new();
    add_ids(&root_group, &mut existing_ids);

    let mut workloads: Vec<&Workload> = exported.workloads.values().collect();
    workloads.sort_by_key(|workload| matches!(workload.definition, Definition::Pod(_)));
    let is_new = |workload: &&&Workload| !existing_ids.contains(workload.definition.id());
    let subject = |workload: &&Workload| {
        let mut definition = workload.definition.clone();
        // `--no-docker_defaults` restores tepui's own exports, which must run unchanged.
        if options.adds_docker_defaults {
            docker_labels::add(&mut definition, None);
        }
        Subject { definition, adds_docker_defaults: options.adds_docker_defaults }
    };

    let mut rows = Vec::new();
    // Groups come first, because apps may depend on them and get their roles from them.
    for group in exported.groups.values() {
        rows.push(if existing_ids.contains(group.id.as_str()) {
            Row::new(group.id.as_str(), "exists", &[])
        } else {
            create_group(marathon, group, options.is_dry).await
        });
    }

    let inspector = Inspector::of_scheduler(Schedulers { marathon: Some(marathon), chronos: None }).await;
    let subjects = workloads.iter().filter(is_new).map(subject).collect();
    // There is one verdict for each new workload, in the same order.
    let mut verdicts = Box::pin(inspector.inspect(subjects)).await?.into_iter();
    for workload in &workloads {
        if is_new(&workload)
            && let Some(mut verdict) = verdicts.next()
        {
            // An import stops nothing, so each workload is placed alone.
            verdict.place(&mut inspector.room());
            rows.push(create(marathon, workload, verdict, options).await);
        } else {
            rows.push(Row::new(workload.definition.id(), "exists", &[]));
        }
    }

    rows.extend(
        exported.refused.iter().map(|(entry, why)| Row::new(entry, REFUSED, std::slice::from_ref(why))),
    );
    Ok(rows)
}

/// Creates one app or pod. It gets 0 instances with `--stopped`, or if it had persistent volumes on the old cluster.
async fn create(marathon: &Marathon, workload: &Workload, mut verdict: Verdict, options: Options) -> Row {
    let id = workload.definition.id();
    let had_data = workload.has_run && has_persistent_volumes(&workload.definition);
    if had_data {
        verdict.add_volumes(&workload.volumes);
        let directory = workload.volumes.first().and_then(|set| set.ids.first()).map_or("ID", String::as_str);
        verdict.notes.push(format!(
            "it gets 0 instances: use `tepui migrate move {id}`, or `tepui volume restore '{directory}' {id}` and \
             `tepui app scale`"
        ));
    }

    if options.is_dry {
        return dry_row(&verdict);
    }
    if had_data || options.is_stopped {
        set_count(&mut verdict.definition, 0);
    }

    let route = if let Definition::Pod(_) = verdict.definition { "/v2/pods" } else { "/v2/apps" };
    // The real request decides about a refusal, so those of the dry run aren't reported.
    verdict.refusals.clear();
    match marathon.send(Method::POST, route, Some(&verdict.definition.to_json())).await {
        Ok(_) => Row::new(id, "created", &verdict.reasons()),
        Err(error) => refused(id, error),
    }
}

async fn create_group(marathon: &Marathon, group: &ExportedGroup, is_dry: bool) -> Row {
    let result = if is_dry {
        // A dry run of a change of the parent group, as if it contained nothing else.
        let parent = group
            .id
            .parent()
            .filter(|parent| !parent.is_root())
            .map(|parent| client::escape(parent.as_str()));
        let path = format!("/v2/groups{}?dryRun=true&force=true", parent.unwrap_or_default());
        marathon.send(Method::PUT, &path, Some(&json!({"groups": [group]}))).await.map(|_| "accepted")
    } else {
        marathon.send(Method::POST, "/v2/groups", Some(&json!(group))).await.map(|_| "created")
    };
    result.map_or_else(
        |error| refused(group.id.as_str(), error),
        |result| Row::new(group.id.as_str(), result, &[]),
    )
}

/// The row for a failed request. `/groups(0)`, the wrapper of a group's dry run, is removed from the error's paths.
fn refused(id: &str, error: client::Error) -> Row {
    Row::new(id, REFUSED, &[format!("{:#}", anyhow::Error::new(error)).replace("/groups(0)", "")])
}

fn add_ids<'a>(group: &'a Group, ids: &mut BTreeSet<&'a str>) {
    let members = group.apps.iter().chain(&group.pods);
    ids.extend(members.map(|member| member.id.as_str()).chain([group.id.as_str()]));
    group.groups.iter().for_each(|group| add_ids(group, ids));
}
