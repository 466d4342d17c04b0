//! Definitions of jobs as JSON for the API, which also accepts them back.

use std::sync::Arc;
use std::time::Duration;

use model::overview::FieldChange;
use scheduling::json::field_changes;
use scheduling::milli;
use serde_json::{Value, json};

use crate::logic::spec::{Container, NetworkMode, Parameter, TaskSpec};
use crate::logic::{Definition, Job, JobName, JobState, Schedule, Spec, Time, Trigger, View, Zone};

/// A duration in ISO 8601.
fn period(time: Duration) -> String {
    match time.subsec_millis() {
        0 => format!("PT{}S", time.as_secs()),
        millis => format!("PT{}.{millis:03}S", time.as_secs()),
    }
}

impl JobState {
    /// The schedule from the next run on, and its time zone. Chronos: a dependent job has none.
    pub fn schedule_text(&self) -> Option<(String, String)> {
        let Trigger::Schedule(schedule) = &self.spec.trigger else { return None };
        let has_name = |zone: &Zone| zone.name().contains(|c: char| c.is_ascii_alphabetic());
        let zone = match schedule {
            // A zone that is only an offset isn't shown, since the start time has that offset already.
            Schedule::Interval(interval) => Some(interval.zone()).filter(|zone| has_name(zone)),
            Schedule::Cron(line) => Some(line.zone()),
        };
        let zone = zone.filter(|zone| !zone.is_utc()).map(|zone| zone.name().to_owned());
        Some((schedule.text(self.record.next), zone.unwrap_or_default()))
    }
}

impl View {
    /// A job in Chronos' format: its definition, with the counters and times of its runs.
    pub fn job_json(&self, name: &JobName, job: &JobState) -> Value {
        let (record, spec) = (&job.record, &job.spec);
        let mut shown = json!({
            "name": name.as_str(),
            "retries": spec.retries,
            "owner": spec.about.owner,
            "ownerName": spec.about.owner_name,
            "description": spec.about.description,
            "dataProcessingJobType": spec.about.data_processing,
            "successCount": record.successes,
            "errorCount": record.errors,
            "errorsSinceLastSuccess": record.errors_since_success,
            "lastSuccess": Time::text_or_empty(record.last_success),
            "lastError": Time::text_or_empty(record.last_error),
            // Chronos disables a job after its last run.
            "disabled": record.disabled || job.is_finished(),
            "softError": spec.soft_error,
            "highPriority": spec.high_priority,
            "concurrent": spec.concurrent,
        });
        if let (Value::Object(shown), Value::Object(task)) = (&mut shown, self.task_json(&spec.task)) {
            shown.extend(task);
        }

        if !spec.about.labels.is_empty() {
            shown["labels"] = json!(spec.about.labels);
        }
        if !spec.group.is_empty() {
            shown["group"] = spec.group.as_str().into();
        }

        let periods = [
            ("epsilon", spec.epsilon, &spec.about.epsilon),
            ("lostAfter", spec.lost_after, &spec.about.lost_after),
        ];
        for (name, length, written) in periods {
            if let Some(length) = length {
                shown[name] = if written.is_empty() { period(length) } else { written.clone() }.into();
            }
        }

        match (&spec.trigger, job.schedule_text()) {
            // chronos-sync recognizes dependent jobs by the missing key.
            (Trigger::Parents(parents), _) => {
                shown["parents"] = parents.iter().map(JobName::as_str).collect::<Vec<_>>().into();
            }
            (_, schedule) => {
                let (schedule, zone) = schedule.unwrap_or_default();
                shown["schedule"] = schedule.into();
                shown["scheduleTimeZone"] = zone.into();
            }
        }
        shown
    }

    /// The fields that a definition would change. Those of a new job are compared with empty values.
    pub fn job_changes(&self, name: &JobName, definition: Definition) -> Vec<FieldChange> {
        // Without counters and progress, which aren't part of a definition.
        let shown = |spec: Arc<Spec>, disabled| {
            let job = JobState { record: Job { disabled, ..Job::default() }, spec, older: Arc::default() };
            let mut shown = self.job_json(name, &job);
            // `job_json` also shows a job as disabled after its last run, so the defined value replaces that.
            shown["disabled"] = Value::Bool(disabled);
            shown
        };
        let Definition { mut spec, disabled, .. } = definition;
        let Some(old) = self.jobs.get(name) else {
            let mut changes = field_changes(&json!({}), &shown(spec.into(), disabled));
            let empty = [json!(""), json!([]), json!(0), json!(false)];
            changes.retain(|change| !empty.contains(&change.new));
            return changes;
        };
        spec.continue_schedule(&old.spec);
        let runs_when_sent = |spec: &Spec| matches!(&spec.trigger, Trigger::Schedule(Schedule::Interval(interval)) if interval.runs_when_sent());
        if runs_when_sent(&spec) && runs_when_sent(&old.spec) {
            // It would run again, but its definition is the same.
            spec.trigger = old.spec.trigger.clone();
        }
        field_changes(&shown(old.spec.clone(), old.record.disabled), &shown(spec.into(), disabled))
    }

    /// The fields of a job's JSON that describe its task: command, resources, environment, files and container.
    fn task_json(&self, task: &TaskSpec) -> Value {
        let env = task.env.iter().map(|(name, value)| json!({"name": name, "value": value}));
        let fetch = task.fetch.iter().map(|file| {
            let mut shown = json!({
                "uri": file.uri,
                "executable": file.executable,
                "cache": file.cache,
                "extract": file.extract,
            });
            if let Some(name) = &file.dest_path {
                shown["output_file"] = name.as_str().into();
            }
            shown
        });

        // If a client sent the job back, the scheduler's user would replace the image's.
        let is_docker = task.container.as_ref().is_some_and(|container| container.docker);
        let default_user = if is_docker { "" } else { self.settings.user.as_str() };

        let seconds = task.max_completion_time.map_or(0, |time| time.as_secs());
        let mut shown = json!({
            "command": task.command,
            "shell": task.shell,
            "arguments": task.arguments,
            "cpus": milli::to_json(task.cpus),
            "mem": milli::to_json(task.mem),
            "disk": milli::to_json(task.disk),
            "runAsUser": task.user.as_deref().unwrap_or(default_user),
            "environmentVariables": env.collect::<Vec<_>>(),
            "fetch": fetch.collect::<Vec<_>>(),
            "uris": task.fetch.iter().map(|file| &file.uri).collect::<Vec<_>>(),
            "constraints": task.constraints.iter().map(|constraint| constraint.items()).collect::<Vec<_>>(),
            "maxCompletionTime": seconds,
            // Other executors are not supported.
            "executor": "",
            "executorFlags": "",
            "taskInfoData": "",
        });

        if let Some(limits) = task.resource_limits {
            shown["resourceLimits"] = json!(limits);
        }
        if !task.secrets.is_empty() {
            shown["secrets"] = json!(task.secrets);
        }
        if let Some(container) = &task.container {
            let mut container = container.clone();
            // Adds an empty entrypoint: if a client sent the job back, its type would pass the command to the ENTRYPOINT.
            if task.is_docker_program() && !task.uses_entrypoint && !task.has_entrypoint_option() {
                container.parameters.push(Parameter { key: "entrypoint".to_owned(), value: String::new() });
            }
            shown["container"] = container_json(&container);
        }
        shown
    }
}

/// A container in Chronos' format, which shows ports as strings.
fn container_json(container: &Container) -> Value {
    let networks = container.networks.iter().map(|network| {
        let labels = network.labels.iter().map(|(key, value)| json!({"key": key, "value": value}));
        let ports = network.port_mappings.iter().map(|port| {
            json!({
                "hostPort": port.host_port.unwrap_or(0).to_string(),
                "containerPort": port.container_port.to_string(),
                "protocol": port.protocol,
            })
        });
        json!({
            "name": network.name,
            "labels": labels.collect::<Vec<_>>(),
            "portMappings": ports.collect::<Vec<_>>(),
        })
    });

    let volumes = container.volumes.iter().map(|volume| {
        let mut shown =
            json!({"hostPath": volume.host_path, "containerPath": volume.container_path, "mode": volume.mode});
        if let Some(image) = &volume.image {
            shown["image"] = json!(image);
        }
        if let Some(external) = &volume.external {
            let options: Vec<_> =
                external.options.iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
            shown["external"] =
                json!({"name": external.name, "provider": external.provider, "options": options});
        }
        shown
    });

    let network = match container.network {
        NetworkMode::Host => "HOST",
        NetworkMode::Bridge => "BRIDGE",
        NetworkMode::Container => "USER",
    };
    json!({
        "type": if container.docker { "DOCKER" } else { "MESOS" },
        "image": container.image,
        "network": network,
        "networkInfos": networks.collect::<Vec<_>>(),
        "volumes": volumes.collect::<Vec<_>>(),
        "parameters": container.parameters,
        "forcePullImage": container.force_pull_image,
    })
}
