//! Form fields of a job, and their conversion from and to its definition.

use api::definition::{self, JobDefinition};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use serde_json::Value;

use super::fields::{Field, Kind, Section};
use super::values::{self, Typed, Values, env_text};
use super::{secrets, volumes};

pub const SECTIONS: &[Section] = &[
    Section {
        legend: "What to run",
        hint: "",
        rows: &[
            &[Field::new("name", "Name", Kind::Name)],
            &[Field::line("image", "Image").hint("Leave empty to run the command without an image.")],
            &[Field::new("command", "Command", Kind::Lines(2))],
        ],
        list: None,
    },
    Section {
        legend: "When",
        hint: "",
        rows: &[&[
            Field::line("starts", "Starts").hint(
                "A cron line such as 30 3 * * *, an interval such as R/2026-03-01T12:00:00Z/PT1H, or \
                 the jobs that it follows: after extract, clean. Leave empty to start it only by hand.",
            ),
            Field::line("scheduleTimeZone", "Time zone").hint("Such as Europe/Berlin; empty for UTC."),
        ]],
        list: None,
    },
    Section {
        legend: "Size",
        hint: "",
        rows: &[&[
            Field::line("cpus", "CPUs"),
            Field::line("mem", "Memory, MiB"),
            Field::line("retries", "Retries"),
        ]],
        list: None,
    },
    volumes::NAMED,
    volumes::HOST,
    values::ENVIRONMENT,
    secrets::SECTION,
];

/// The values that the form shows for a job.
pub fn read(job: &JobDefinition) -> Values {
    let mut values = Values::default();
    values.set("name", job.name.text());
    values.set("command", job.command.text());
    values.set("scheduleTimeZone", job.time_zone.text());
    values.set("cpus", job.cpus.text());
    values.set("mem", job.mem.text());
    values.set("retries", job.retries.text());
    let parents = job.parents.items().join(", ");
    values.set("starts", if parents.is_empty() { job.schedule.text() } else { format!("after {parents}") });
    values.set("image", job.image());
    volumes::read(job.container.volumes(), &mut values);
    secrets::read_job(job, &mut values);
    values.set("env", env_text(variables(job)));
    values
}

fn variables(job: &JobDefinition) -> impl Iterator<Item = (&str, &Value)> {
    job.env
        .items()
        .iter()
        .map(|variable| (variable.name.as_str(), variable.value.get().unwrap_or(&Value::Null)))
}

/// Gives an interval without a start the end of its first period. Chronos: it would run at once.
fn with_start(schedule: &str, now: Timestamp) -> String {
    let start_of = |period: &str| now.to_zoned(TimeZone::UTC).checked_add(period.parse::<Span>().ok()?).ok();
    match schedule.split_once("//").and_then(|(count, period)| Some((count, start_of(period)?, period))) {
        Some((count, start, period)) => format!("{count}/{:.0}/{period}", start.timestamp()),
        None => schedule.to_owned(),
    }
}

/// Chronos: a job without a schedule and parents runs once, when it is saved. One from the form waits instead.
pub fn keep_idle(job: &mut Value) {
    if job.get("schedule").is_none() && job.get("parents").is_none() {
        job["schedule"] = "R0//PT24H".into();
    }
}

/// Applies the form's changes to a job. Adds an error message for each invalid input.
pub fn write(mut job: JobDefinition, typed: &Typed<'_>, errors: &mut Vec<String>) -> JobDefinition {
    typed.write_text("name", &mut job.name);
    typed.write_text("command", &mut job.command);
    typed.write_text("scheduleTimeZone", &mut job.time_zone);
    for (name, field) in [("cpus", &mut job.cpus), ("mem", &mut job.mem), ("retries", &mut job.retries)] {
        errors.extend(typed.write_number(name, field, SECTIONS).err());
    }

    // Chronos: a job has either a schedule or parents, and a dependent job has no time zone.
    if let Some(names) = typed.changed("starts").and_then(|starts| starts.strip_prefix("after ")) {
        job.parents =
            names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        job.schedule.clear();
        job.time_zone.clear();
    } else if let Some(schedule) = typed.changed("starts") {
        job.parents.clear();
        job.schedule = definition::Field::non_empty(&with_start(schedule, Timestamp::now()));
    }

    if let Some(image) = typed.changed("image") {
        job.container.edit().image = definition::Field::non_empty(image);
    }
    errors.extend(volumes::write(&mut job.container, typed).err());
    errors.extend(secrets::write_job(&mut job, typed).err().map(|why| format!("Secrets: {why}")));

    if let Some(text) = typed.changed("env") {
        let old = variables(&job).map(|(name, value)| (name.to_owned(), value.clone())).collect();
        match values::read_env(text, old) {
            Ok(env) => job.set_env(env),
            Err(why) => errors.push(format!("Variables: {why}")),
        }
    }

    // Only containers of type MESOS need no image.
    if let Some(container) = job.container.get_mut().filter(|container| container.image.text().is_empty()) {
        container.kind = "MESOS".into();
    }
    job
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wire::query::Query;

    use super::*;
    use crate::forms::Subject;

    #[test]
    fn form_converts_to_a_job_definition() {
        let write = |job: &Value, form: &str| Subject::Job.write(job, &Query::parse(form));
        let new = Subject::Job.new_definition();
        let job = write(
            &new,
            "name=+night+&command=true&image=busybox&starts=30+2+*+*+*&cpus=0,5&mem=64&retries=3&env=A=1",
        );
        let job = job.unwrap();
        let expected = json!({
            "name": "night", "command": "true", "container": {"image": "busybox"}, "schedule": "30 2 * * *",
            "cpus": 0.5, "mem": 64, "retries": 3, "environmentVariables": [{"name": "A", "value": "1"}],
        });
        assert_eq!(job, expected);
        // Submitting an unchanged form changes nothing.
        assert_eq!(write(&job, "name=night&starts=30+2+*+*+*&env=A=1%0D%0A&cpus=0.5").unwrap(), job);
        let dependent = write(&job, "starts=after+a,+c&env=").unwrap();
        assert_eq!((&dependent["parents"], dependent.get("schedule")), (&json!(["a", "c"]), None));
        assert_eq!(write(&dependent, "starts=@daily").unwrap().get("parents"), None);
        let errors = write(&new, "mem=y&env=x").unwrap_err();
        assert!(errors.len() == 2 && errors[0].starts_with("Memory, MiB: "), "{errors:?}");
    }

    #[test]
    fn an_interval_without_a_start_begins_after_its_first_period() {
        assert_eq!(with_start("R//P1M", Timestamp::UNIX_EPOCH), "R/1970-02-01T00:00:00Z/P1M");
        assert_eq!(with_start("@daily", Timestamp::UNIX_EPOCH), "@daily");
    }

    #[test]
    fn secret_fields_missing_from_the_form_are_preserved() {
        let job = json!({"name": "a", "secrets": [{"source": "/key", "file": "key", "fileMode": "0400"}]});
        let form = "secrets.0.source=/new&secrets.1.source=/pull&secrets.1.kind=pullConfig";
        let expected = json!([{"source": "/new", "file": "key", "fileMode": "0400"}, {"source": "/pull", "pullConfig": true}]);
        assert_eq!(Subject::Job.write(&job, &Query::parse(form)).unwrap()["secrets"], expected);
    }
}
