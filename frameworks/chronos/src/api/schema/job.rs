//! Reads a job's definition from JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Milli;
use scheduling::ExternalVolume;
use scheduling::ResourceLimits;
use scheduling::json::{Field, shortened};
use security::access::Path;

use super::{Defaults, container};
use crate::logic::spec::{About, Constraint, Fetch, Spec, TaskSpec, Trigger};
use crate::logic::{CronLine, Definition, GivenCounters, Interval, JobName, Period, Schedule, Time, Zone};

/// Chronos' default number of retries.
const DEFAULT_RETRIES: u32 = 2;
/// Longest path of a group in bytes. With the job's name it must still be a valid path.
const MAX_GROUP: usize = 512;
/// Limit for all durations: a thousand years. Longer ones couldn't be shown in a form that can be parsed again.
const MAX_DURATION: Duration = Duration::from_secs(1000 * 365 * 86_400);

/// Reads a job, and records its errors in `job`. `None` without a valid name or trigger; `Some` may still have errors.
pub(super) fn read(job: &Field<'_>, defaults: &Defaults, now: Time) -> Option<(JobName, Definition)> {
    if !job.expect_object() {
        return None;
    }

    let flag = |name| job.get(name).boolean().unwrap_or(false);
    let text = |name| job.get(name).loose_text().unwrap_or_default();
    refuse_unsupported(job);
    let (name, trigger) = (name(job), trigger(job, now));

    // Only periods are stored as the user wrote them; a plain number of seconds isn't one.
    let period = |name| {
        let text = job.get(name).loose_text().unwrap_or_default().trim().to_ascii_uppercase();
        if text.starts_with('P') { text } else { String::new() }
    };
    let mut spec = Spec {
        trigger: trigger?,
        epsilon: duration(&job.get("epsilon")),
        lost_after: duration(&job.get("lostAfter")),
        retries: job.get("retries").whole().unwrap_or(DEFAULT_RETRIES),
        concurrent: flag("concurrent"),
        high_priority: flag("highPriority"),
        soft_error: flag("softError"),
        group: group(job),
        is_qualified: false,
        role: None,
        task: task(job, defaults),
        about: About {
            owner: text("owner").trim().to_owned(),
            owner_name: text("ownerName"),
            description: text("description"),
            labels: job.get("labels").map(),
            data_processing: flag("dataProcessingJobType") || flag("dataJob"),
            epsilon: period("epsilon"),
            lost_after: period("lostAfter"),
        },
    };

    scheduling::check_port_variables(job, &spec.about.labels);
    if let Some(name) = &name {
        spec.task.secrets =
            super::secrets::read(&job.get("secrets"), &spec.path(name), spec.task.container.as_ref());
        ExternalVolume::check_paths(&job.get("container"), &spec.path(name));
    }

    let counters = GivenCounters {
        successes: job.get("successCount").whole(),
        errors: job.get("errorCount").whole(),
        errors_since_success: job.get("errorsSinceLastSuccess").whole(),
        last_success: time(&job.get("lastSuccess")),
        last_error: time(&job.get("lastError")),
    };
    Some((name?, Definition { spec, disabled: flag("disabled"), resumes: false, counters }))
}

fn refuse_unsupported(job: &Field<'_>) {
    let filled = |name| job.get(name).loose_text().is_some_and(|text| !text.trim().is_empty());
    if filled("executor") {
        job.refuse_at("/executor", "custom executors are not supported; use 'command'");
    }
    if job.get("async").boolean() == Some(true) {
        job.refuse_at("/async", "asynchronous jobs are not supported: a run finishes when its command exits");
    }
}

pub(super) fn name(job: &Field<'_>) -> Option<JobName> {
    let field = job.get("name");
    JobName::new(&field.loose_text().unwrap_or_default()).map_err(|why| field.refuse(&why.to_string())).ok()
}

/// The group as a path without a slash at its end.
fn group(job: &Field<'_>) -> String {
    let field = job.get("group");
    match Path::parse(field.loose_text().unwrap_or_default().trim()) {
        Ok(path) if path.as_str().len() <= MAX_GROUP => {
            return path.as_str().trim_end_matches('/').to_owned();
        }
        Ok(_) => field.refuse(&format!("a group has at most {MAX_GROUP} bytes")),
        Err(why) => field.refuse(&why),
    }
    String::new()
}

/// A schedule or parents. Chronos shows a dependent job with an empty list or string for the other one.
fn trigger(job: &Field<'_>, now: Time) -> Option<Trigger> {
    let (field, parents) = (job.get("schedule"), job.get("parents"));
    if !field.is_given() && !parents.is_given() {
        // Chronos: the job runs once, immediately.
        return Interval::new("R1//PT24H", None, now).map(Schedule::Interval).map(Trigger::Schedule).ok();
    }

    let schedule = field.loose_text().unwrap_or_default();
    let parents = parents.texts().unwrap_or_default();
    let parents = parents.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
    let parents: Vec<&str> = parents.collect();
    match (schedule.trim(), parents.is_empty()) {
        ("", false) => {
            let read = |parent: &str| {
                JobName::new(parent).map_err(|why| job.refuse_at("/parents", &why.to_string())).ok()
            };
            Some(Trigger::Parents(parents.into_iter().filter_map(read).collect()))
        }
        (_, false) => {
            job.refuse("a job can have a 'schedule' or 'parents', not both");
            None
        }
        ("", true) => {
            job.refuse("a job needs a 'schedule', such as R/2026-03-01T12:00:00Z/PT24H, or 'parents'");
            None
        }
        (schedule, true) => {
            let zone = job.get("scheduleTimeZone").loose_text().filter(|zone| !zone.trim().is_empty());
            let zone = zone.map(|name| Zone::named(&name)).transpose();
            let zone = zone.map_err(|why| job.refuse_at("/scheduleTimeZone", &why)).ok()?;
            read_schedule(schedule, zone, now).map(Trigger::Schedule).map_err(|why| field.refuse(&why)).ok()
        }
    }
}

/// Intervals begin with `R`, cron lines never do.
fn read_schedule(text: &str, zone: Option<Zone>, now: Time) -> Result<Schedule, String> {
    let has_interval_form = text.contains('/') && text.starts_with(['R', 'r']);
    let may_be_cron = text.contains(|c: char| c == '@' || c.is_whitespace());
    if has_interval_form || !may_be_cron {
        return Interval::new(text, zone, now).map(Schedule::Interval);
    }
    CronLine::new(text, zone.unwrap_or_else(Zone::utc)).map(Schedule::Cron)
}

/// Reads the fields that describe the job's task. Missing or zero resources get the `defaults`.
fn task(job: &Field<'_>, defaults: &Defaults) -> TaskSpec {
    let amount = |name: &str, default: Milli| {
        let field = job.get(name);
        let number = field.number()?;
        // Chronos: 0 means the default.
        let amount = Milli::from_f64(number).filter(|amount| *amount >= Milli::ZERO);
        if amount.is_none() {
            field.refuse("must be a non-negative number");
        }
        amount.map(|amount| if amount == Milli::ZERO { default } else { amount })
    };
    let amount = |name, default| amount(name, default).unwrap_or(default);

    let command = job.get("command").loose_text().unwrap_or_default();
    let container = container::read(&job.get("container"));
    if command.trim().is_empty() && container.as_ref().is_none_or(|container| container.image.is_empty()) {
        job.refuse_at("/command", "a job without a container needs a command");
    }

    let seconds = job.get("maxCompletionTime").whole::<u32>().filter(|seconds| *seconds > 0);
    let cpus = amount("cpus", defaults.cpus);
    let mem = amount("mem", defaults.mem);
    let mut task = TaskSpec {
        command,
        uses_entrypoint: false,
        shell: job.get("shell").boolean().unwrap_or(true),
        arguments: job.get("arguments").texts().unwrap_or_default(),
        cpus,
        mem,
        resource_limits: ResourceLimits::read(job, cpus, mem),
        disk: amount("disk", defaults.disk),
        user: job.get("runAsUser").loose_text().filter(|user| !user.trim().is_empty()),
        env: env(&job.get("environmentVariables")),
        secrets: Vec::new(),
        fetch: fetch(job),
        constraints: constraints(&job.get("constraints")),
        container,
        max_completion_time: seconds.map(|seconds| Duration::from_secs(seconds.into())),
    };

    // `tepui job create -- PROGRAM` sends no type, and Chronos' own jobs always have one.
    task.uses_entrypoint = task.is_docker_program() && job.get("container").get("type").is_given();
    task
}

/// Names with values, as a list or an object.
fn env(field: &Field<'_>) -> BTreeMap<String, String> {
    let is_name = |name: &String| !name.is_empty() && !name.contains('=');
    let expected = "a variable needs a name without '='";
    if !field.is_list() {
        let variables = field.map();
        if !variables.keys().all(is_name) {
            field.refuse(expected);
        }
        return variables;
    }
    let variable = |item: &Field<'_>| {
        let name = item.get("name");
        let text = name.loose_text().filter(is_name);
        if text.is_none() {
            name.refuse(expected);
        }
        Some((text?, item.get("value").loose_text().unwrap_or_default()))
    };
    field.objects().iter().filter_map(variable).collect()
}

/// `fetch`, or `uris` of older versions. Responses have both.
fn fetch(job: &Field<'_>) -> Vec<Fetch> {
    let uris = job.get("uris").texts().unwrap_or_default();
    let uris: Vec<String> =
        uris.into_iter().map(|uri| uri.trim().to_owned()).filter(|uri| !uri.is_empty()).collect();

    let file = |item: &Field<'_>| {
        let flag = |name, default| item.get(name).boolean().unwrap_or(default);
        let uri = item.get("uri").filled_text();
        if uri.is_none() {
            item.refuse("a file needs a 'uri'");
        }
        Some(Fetch {
            uri: uri?.trim().to_owned(),
            executable: flag("executable", false),
            cache: flag("cache", false),
            extract: flag("extract", true),
            dest_path: item.get("output_file").loose_text().filter(|name| !name.is_empty()),
        })
    };
    let files: Vec<Fetch> = job.get("fetch").objects().iter().filter_map(file).collect();

    if files.is_empty() {
        let plain = |uri| Fetch { uri, executable: false, cache: false, extract: true, dest_path: None };
        return uris.into_iter().map(plain).collect();
    }
    if !uris.is_empty() && !files.iter().map(|file| &file.uri).eq(&uris) {
        job.refuse_at("/uris", "give 'fetch' or 'uris', not both");
    }
    files
}

/// Reads `[attribute, operator, value]` lists. One with an unknown operator is ignored; other mistakes are errors.
fn constraints(field: &Field<'_>) -> Vec<Constraint> {
    let constraint = |item: &Field<'_>| {
        let items: Vec<String> = item.items().iter().filter_map(Field::loose_text).collect();
        let parsed = match &items[..] {
            // Chronos: other operators have no effect.
            [_, operator, ..] if !Constraint::has_operator(operator) => {
                item.ignore(&format!(
                    "'{}' is not a valid operator; expected one of EQUALS, LIKE and UNLIKE",
                    shortened(operator)
                ));
                return None;
            }
            [field, operator, value] => Constraint::new(field, operator, value),
            _ => Err("a constraint is [attribute, operator, value]".to_owned()),
        };
        parsed.map_err(|why| item.refuse(&why)).ok()
    };
    field.items().iter().filter_map(constraint).collect()
}

/// A period such as `PT15M`, or a number of seconds.
fn duration(field: &Field<'_>) -> Option<Duration> {
    let text = field.loose_text().filter(|text| !text.trim().is_empty())?;
    if let Ok(seconds) = text.trim().parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let period = Period::new(&text).map_err(|why| field.refuse(&why)).ok()?;
    Some(period.length().min(MAX_DURATION))
}

/// A time in the API's format; `None` if empty.
fn time(field: &Field<'_>) -> Option<Time> {
    let text = field.loose_text().filter(|text| !text.trim().is_empty())?;
    let time = scheduling::time::parse_millis(text.trim());
    if time.is_none() {
        field.refuse("is not a valid time, such as 2026-03-01T12:00:00Z");
    }
    time.map(Time::from_millis)
}
