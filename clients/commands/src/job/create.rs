//! `tepui job create`: creates jobs from a file, or one from flags.

use std::process::ExitCode;

use api::JobName;
use api::definition::{JobDefinition, JobSecret};
use api::fields::JOB;
use clap::{ArgMatches, Command};
use client::{Chronos, Diff, Job, Optional as _, decoration, parse, view};
use command_line::connection::{self, ChronosFlag, Connection};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult, block_on, failed, usage};
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use model::flags::invalid_flag;
use model::time::parse_duration;
use serde_json::{Value, json};
use stack::logic::health::status;
use stack::progress::warn_if_unknown;

use super::container;
use crate::migrate::import_jobs::{self, DockerDefaultsFlag};
use crate::run::options::{CommandFlag, ImageFlag};
use crate::scheduler::definition::{
    amount, file_argument, program_arguments, read_file, refuse_unknown, variables,
};
use crate::scheduler::mounts::Mount;
use crate::secret::uses;

model::flags! {
    pub struct CreateFlags {
        chronos: ChronosFlag,
        /// Print the jobs as JSON, each with its next run, as `tepui job history --json` does.
        json: bool,
        /// Name of the job, such as nightly-backup.
        name: Option<String>,
        /// Path whose permissions apply to the job, such as /shop. Default for a member of one team: its path.
        group: Option<String>,
        /// When it runs: a cron line such as '30 2 * * *', or start and interval as in R/2026-03-01T12:00:00Z/PT24H.
        schedule: Option<String>,
        /// Time zone of the schedule, such as Europe/Berlin. Default: the zone of the start time, or UTC.
        time_zone: Option<String>,
        /// Comma-separated jobs after which it runs, instead of --schedule.
        parents: Option<String>,
        /// How late a run may start, such as 10mins or PT10M; later it is reported as missed. Default: until the next
        /// run is due.
        epsilon: Option<String>,
        /// Number of retries of a failed run. Default: 2.
        retries: Option<u32>,
        image: ImageFlag,
        /// Ask the registry before each run, even if the agent has the image.
        pull: bool,
        command: CommandFlag,
        /// CPUs to request.
        cpus: Option<String>,
        /// Memory to request in MB, or as 512M or 2G.
        mem | memory: Option<String>,
        /// Names of the networks that each run joins, separated by commas; `tepui network list` shows them. Also host,
        /// or bridge for a network of its own.
        network | networks: Option<String>,
        /// Only check each job, also against the agents; create nothing.
        dry_run: bool,
        docker_defaults: DockerDefaultsFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();
const VOLUME_HELP: &str =
    "Named volume of the agent, such as data:/data, or a bind mount, /host/path:/data; repeatable.";

pub(super) fn describe(command: Command) -> Command {
    let file = "Definition in Chronos' format, as JSON or YAML; `-` is standard input. Flags override the fields of a single job.";
    program_arguments(command.arg(file_argument(file)), "Environment variable of its tasks; repeatable.")
        .mut_arg("mem", |mem| mem.short('m'))
        .arg(repeatable("volume", "SOURCE:PATH[:ro]", VOLUME_HELP).short('v'))
        .about("Create a job, or replace the one of that name and group and show the changes")
        .after_help("FILE may also hold a list of jobs, as `tepui job list --json` and Chronos print it.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let mut chronos = Connection::new(flags).chronos()?;
    let create_flags: CreateFlags = flags.typed();
    let as_json = flags.json()?;
    let is_dry_run = create_flags.dry_run.get()?;
    let (mut jobs, is_list) = match read(flags, matches)? {
        Value::Array(jobs) => (jobs, true),
        job => (vec![job], false),
    };
    let adds_defaults = is_list && create_flags.docker_defaults.docker_defaults.get()?;
    if is_list {
        chronos = Chronos(chronos.0.without_warnings());
    }

    let mut created = Vec::new();
    let mut refused = Vec::new();
    let work = async {
        if is_dry_run {
            Box::pin(refuse_other_groups(&chronos, &jobs)).await?;
            return Box::pin(import_jobs::dry_run(&chronos, jobs, adds_defaults, as_json)).await;
        }
        if is_list {
            jobs = Box::pin(import_jobs::prepare(&chronos, jobs, adds_defaults)).await?;
        }

        for job in &jobs {
            match create(&chronos, job, as_json).await {
                Ok(history) => created.extend(history),
                Err(error)
                    if is_list && matches!(error.downcast_ref(), Some(client::Error::Refused { .. })) =>
                {
                    let name = view::<Job>(job).name;
                    print::note(format_args!("tepui: job '{}': {error:#}", visible(&name)));
                    refused.push(json!({"name": name, "reason": error.to_string()}));
                }
                Err(error) => return Err(error),
            }
        }
        anyhow::ensure!(refused.is_empty(), "{} of {} jobs were refused", refused.len(), jobs.len());
        Ok(())
    };

    // A failure is returned only after the JSON is printed, which lists the jobs that were created before it.
    let outcome = block_on(async { work.await.map_err(failed) });
    if as_json && !is_dry_run {
        let mut result = json!({ "jobs": created });
        if !refused.is_empty() {
            result["refused"] = refused.into();
        }
        print::json(&result).map_err(failed)?;
    }
    outcome?;
    Ok(ExitCode::SUCCESS)
}

/// Fails as a real run would, if a job has the name of one in another group. The dry run reports all other refusals.
async fn refuse_other_groups(chronos: &Chronos, jobs: &[Value]) -> anyhow::Result<()> {
    chronos.require_dry_runs().await?;
    for job in jobs {
        match chronos.send(Method::POST, "/iso8601?dryRun=true&sameGroup=true", Some(job)).await {
            Err(client::Error::Refused { status, .. }) if status != StatusCode::CONFLICT => {}
            result => drop(result?),
        }
    }
    Ok(())
}

/// Creates or replaces a job. Prints when it will run, or with `as_json` returns its history instead.
async fn create(chronos: &Chronos, job: &Value, as_json: bool) -> anyhow::Result<Option<Value>> {
    let Job { name, parents, .. } = view(job);
    let is_dependent = !parents.is_empty();
    let path = if is_dependent { "/dependency" } else { "/iso8601" };
    let replacement = describe_replacement(chronos, &name, path, job).await;
    chronos.send(Method::POST, &format!("{path}?sameGroup=true"), Some(job)).await?;
    replacement.iter().for_each(print::note);
    let Ok(name) = JobName::new(&name) else { return Ok(None) };
    let history = chronos.history(&name).await?;
    if as_json {
        return Ok(Some(history.json));
    }
    let outlook = match history.next.as_str() {
        "" if is_dependent => "runs after its parents".to_owned(),
        _ if job.get("schedule").is_none() => "runs once, now".to_owned(),
        "" => "has no next run".to_owned(),
        next => format!("next run at {next}"),
    };
    print::line(&format!("{name}: {outlook}"))?;
    Ok(None)
}

/// Says what a POST of `job` to `path` changes in the existing job of its name; `None` if there is none.
async fn describe_replacement(chronos: &Chronos, name: &str, path: &str, job: &Value) -> Option<String> {
    // The history shows that the job exists and that this is tepui's Chronos. Another one would ignore `dryRun`.
    match chronos.history(&JobName::new(name).ok()?).await {
        Err(error) if error.code() == Some(api::ErrorCode::JobNotFound) => return None,
        history => warn_if_unknown("the jobs that this may replace", history.if_running())??,
    };

    let dry_run = chronos.send(Method::POST, &format!("{path}?dryRun=true"), Some(job)).await;
    let changes = decoration(dry_run).and_then(|response| parse::<Diff>(&response.body).ok()?.changes);
    let headline = format!("{}: replaced the existing job", visible(name));
    Some(match changes.as_deref() {
        None => headline,
        Some([]) => format!("{headline}, which had the same definition"),
        Some(changes) => changes
            .iter()
            .fold(headline + ":", |text, change| format!("{text}\n  {}", visible(&status::change(change)))),
    })
}

/// The job to create, or a list of jobs.
fn read(flags: &Flags, matches: &ArgMatches) -> Result<Value, CommandError> {
    let mut definition = read_file(matches)?;
    if let Some(definition) = &mut definition {
        remove_kind(definition);
        refuse_unknown(definition, &JOB)?;
    }

    let has_file = definition.is_some();
    let changes = changes(flags, matches)?;
    let create_flags: CreateFlags = flags.typed();
    let networks = create_flags.network.text();
    let mounts = all_values(matches, "volume");
    let named_paths = crate::volume::sources::named_paths(&mounts, async || {
        let chronos = Connection::new(flags).chronos().ok()?;
        crate::volume::sources::master_in(chronos.registration(None).await)
    })?;
    let mounts = Mount::parse_all(&mounts, &named_paths)?;

    let has_flags = changes != JobDefinition::default()
        || networks.is_some()
        || !mounts.is_empty()
        || create_flags.pull.is_given();
    let mut job = match definition {
        None => JobDefinition::default(),
        Some(job @ Value::Object(_)) => JobDefinition::from_json(&job),
        Some(list @ Value::Array(_)) if !has_flags => return Ok(list),
        Some(Value::Array(_)) => {
            return Err(usage("FILE has a list of jobs, to which flags such as --name don't apply"));
        }
        // Any other JSON value is sent unchanged, so that Chronos reports the error.
        Some(other) => return Ok(other),
    };
    job.overwrite(&changes);
    if create_flags.pull.is_given() {
        job.container.edit().force_pull_image = create_flags.pull.get()?.into();
    }

    let is_docker = job
        .container
        .get()
        .is_some_and(|container| container.kind.as_str().trim().eq_ignore_ascii_case("DOCKER"));
    if is_docker && !all_values(matches, "argv").is_empty() {
        // DOCKER is the default, and only the explicit type passes the program to the image's entrypoint.
        job.container.edit().kind.clear();
    }

    if !has_file {
        check_required_flags(&job)?;
    }
    container::apply(&mut job, networks, &mounts)?;
    Ok(job.to_json())
}

/// Removes `kind: job`, which a file for `tepui apply` may have.
fn remove_kind(definition: &mut Value) {
    match definition {
        Value::Array(jobs) => jobs.iter_mut().for_each(remove_kind),
        Value::Object(fields) => fields.retain(|key, value| key != "kind" || value.as_str() != Some("job")),
        _ => {}
    }
}

/// Fails if a job that is made only of flags lacks a program, a name or a trigger.
fn check_required_flags(job: &JobDefinition) -> Result<(), CommandError> {
    if !job.command.is_set() && job.image().is_empty() {
        return Err(usage(
            "nothing to run: give FILE, --image=IMAGE, --command=LINE or `-- program arguments`",
        ));
    }
    if !job.name.is_set() {
        return Err(usage("--name is missing: the job needs a name, such as --name=nightly"));
    }
    if !job.schedule.is_set() && !job.parents.is_set() {
        return Err(usage("the job needs a trigger: give --schedule='30 2 * * *' or --parents=JOB"));
    }
    Ok(())
}

/// The fields of a job that flags set.
fn changes(flags: &Flags, matches: &ArgMatches) -> Result<JobDefinition, CommandError> {
    let create_flags: CreateFlags = flags.typed();
    let parents =
        create_flags.parents.text().map(|names| names.split(',').map(|name| name.trim().to_owned()));
    let mut job = JobDefinition {
        name: create_flags.name.text().into(),
        group: create_flags.group.text().into(),
        schedule: create_flags.schedule.text().into(),
        time_zone: create_flags.time_zone.text().into(),
        parents: parents.map(Iterator::collect).unwrap_or_default(),
        epsilon: create_flags.epsilon.text().map(period).transpose()?.into(),
        retries: create_flags.retries.get()?.into(),
        cpus: amount(&create_flags.cpus)?.into(),
        mem: amount(&create_flags.mem)?.into(),
        ..JobDefinition::default()
    };

    let secrets = uses::read(matches)?;
    secrets.iter().for_each(|secret| job.secrets.edit().push(JobSecret::new(secret)));
    if let Some(image) = create_flags.image.text() {
        job.container.edit().image = image.trim().into();
    }
    let env = variables(matches)?;
    if !env.is_empty() {
        job.set_env(env);
    }

    match (create_flags.command.text(), all_values(matches, "argv").split_first()) {
        (Some(_), Some(_)) => return Err(usage("give --command or `-- program arguments`, not both")),
        (Some(line), None) => {
            job.command = line.into();
            job.shell = true.into();
        }
        (None, Some((program, arguments))) => {
            job.command = program.as_str().into();
            job.shell = false.into();
            job.arguments = arguments.to_vec().into();
        }
        (None, None) => {}
    }
    Ok(job)
}

/// Converts a duration such as `10mins` to Chronos' format. A duration in that format stays as it is.
fn period(text: &str) -> Result<String, CommandError> {
    if text.trim_start().starts_with(['P', 'p']) {
        return Ok(text.trim().to_owned());
    }
    let time = parse_duration(text).map_err(|why| invalid_flag("epsilon", text, &why.to_string()))?;
    Ok(format!("PT{}S", time.as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_accepted_in_both_formats() {
        for (given, expect) in [("10mins", "PT600S"), (" PT10M", "PT10M"), ("1500ms", "PT1.5S")] {
            assert_eq!(period(given).unwrap(), expect);
        }
        assert!(period("soon").is_err());
    }
}
