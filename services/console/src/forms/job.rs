//! Form fields of a job, and their conversion from and to Chronos' JSON.

use serde_json::{Value, json};

use super::fields::{Field, Kind, Section};
use super::values::{self, Reader, Typed, Values, env_text, list, number, object, set, text, word};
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
                 the jobs that it follows: after extract, clean.",
            ),
            Field::line("scheduleTimeZone", "Time zone").hint("Such as Europe/Berlin; empty for UTC."),
        ]],
        list: None,
    },
    Section {
        legend: "Size",
        hint: "",
        rows: &[&[
            Field::line("cpus", "Cpus"),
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

/// Inputs that each correspond to one field.
const SIMPLE: [(&str, Reader); 6] = [
    ("name", word),
    ("command", word),
    ("scheduleTimeZone", word),
    ("cpus", number),
    ("mem", number),
    ("retries", number),
];

pub fn read(job: &Value) -> Values {
    let mut values = values::read_fields(job, &SIMPLE);
    let parents: Vec<&str> = list(job, "/parents").iter().filter_map(Value::as_str).collect();
    let starts =
        if parents.is_empty() { text(job, "/schedule") } else { format!("after {}", parents.join(", ")) };
    values.set("starts", starts);
    values.set("image", text(job, "/container/image"));
    volumes::read(job, &mut values);
    secrets::read_job(job, &mut values);
    let env = list(job, "/environmentVariables").iter();
    values.set("env", env_text(env.map(|one| (one["name"].as_str().unwrap_or_default(), &one["value"]))));
    values
}

/// Applies the form's changes to a job. Returns an error message for each invalid input.
pub fn write(job: &mut Value, typed: &Typed<'_>) -> Vec<String> {
    let mut errors = values::write_fields(job, typed, &SIMPLE, SECTIONS);
    if text(job, "/name").is_empty() {
        errors.push("Name: give the job a name".to_owned());
    }
    if let Some(starts) = typed.changed("starts") {
        let parents = starts
            .strip_prefix("after ")
            .map(|names| names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect::<Value>());
        // Chronos: a job has either a schedule or parents, and a dependent job has no time zone.
        let schedule = if parents.is_none() { word(starts).unwrap_or_default() } else { None };
        if parents.is_some() {
            set(job, "scheduleTimeZone", None);
        }
        set(job, "parents", parents);
        set(job, "schedule", schedule);
    }
    if let Some(image) = typed.changed("image") {
        set(object(job, "container"), "image", word(image).unwrap_or_default());
    }
    errors.extend(volumes::write(job, typed).err());
    if let Err(why) = secrets::write_job(job, typed) {
        errors.push(format!("Secrets: {why}"));
    }
    if let Some(text) = typed.changed("env") {
        let old = list(job, "/environmentVariables").iter();
        let old = old.map(|one| (one["name"].as_str().unwrap_or_default().to_owned(), one["value"].clone()));
        match values::read_env(text, old.collect()) {
            Ok(env) => {
                let env = env.into_iter().map(|(name, value)| json!({"name": name, "value": value}));
                job["environmentVariables"] = env.collect();
            }
            Err(why) => errors.push(format!("Variables: {why}")),
        }
    }
    // Only containers of type MESOS need no image.
    if let Some(container) = job.get_mut("container").filter(|container| container.is_object())
        && text(container, "/image").is_empty()
    {
        container["type"] = "MESOS".into();
    }
    errors
}

#[cfg(test)]
mod tests {
    use wire::query::Query;

    use super::*;
    use crate::forms::Subject;

    #[test]
    fn a_form_is_a_definition() {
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
        assert_eq!(errors.len(), 3, "{errors:?}");
        assert!(errors[0].starts_with("Memory, MiB: ") && errors[1].starts_with("Name: "), "{errors:?}");
    }

    #[test]
    fn secrets_keep_what_the_form_does_not_show() {
        let job = json!({"name": "a", "secrets": [{"source": "/key", "file": "key", "fileMode": "0400"}]});
        let form = "secrets.0.source=/new&secrets.1.source=/pull&secrets.1.kind=pullConfig";
        let expected = json!([{"source": "/new", "file": "key", "fileMode": "0400"}, {"source": "/pull", "pullConfig": true}]);
        assert_eq!(Subject::Job.write(&job, &Query::parse(form)).unwrap()["secrets"], expected);
    }
}
