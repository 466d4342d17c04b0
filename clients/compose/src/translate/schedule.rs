//! Translates a service's `x-tepui-schedule` into the schedule of its job. Chronos validates the line and the time zone.

use api::definition::JobDefinition;
use api::labels::SCHEDULED_LABEL;

use super::deploy::Replicas;
use super::ports::Labels;
use super::service::Service;
use crate::Node;

const KEY: &str = "x-tepui-schedule";

pub(super) fn is_scheduled(service: &Node) -> bool {
    service.get(KEY).is_some()
}

/// Schedulers for Docker read labels, so users put the key there. The service would then start at once.
pub(super) fn refuse_label(service: &Service<'_>, labels: &Labels<'_>) {
    if let Some(label) = labels.get(KEY) {
        service.refuse(label, &format!("{KEY} is a key of the service; move it out of labels"));
    }
}

/// Gives a job the schedule of its service, unless that is scaled to 0.
pub(super) fn add_to(job: &mut JobDefinition, service: &Service<'_>, replicas: Replicas) {
    let Some(schedule) = service.node.get(KEY) else { return };
    let cron = schedule.text("cron").unwrap_or_default().trim();
    // Chronos would take other texts for an ISO 8601 interval, which can start a run whenever the job is created.
    if cron.starts_with(['R', 'r']) || !cron.contains(['@', ' ', '\t']) {
        let message = format!("{KEY} needs a cron line, such as '30 2 * * *' or '@daily'");
        return service.refuse(schedule, &message);
    }

    if replicas.count() > 0 {
        job.schedule = cron.into();
        job.time_zone = schedule.text("time_zone").into();
        job.labels.edit().insert(SCHEDULED_LABEL.to_owned(), "true".into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::translate::Options;
    use crate::translate::tests::{Shop, stack, web};

    #[test]
    fn a_scheduled_service_differs_from_a_one_shot_job_only_in_its_schedule() {
        let job = |keys: &str| {
            stack(&web(&format!("environment: [A=1], volumes: ['data:/data'], {keys}"))).objects.remove(0)
        };
        let scheduled = job("x-tepui-schedule: {cron: 30 2 * * *, time_zone: Europe/Berlin}");
        assert!(scheduled.definition.is_scheduled_service() && !scheduled.one_shot);

        let mut expected = job("deploy: {mode: replicated-job}").definition.to_json();
        expected["schedule"] = json!("30 2 * * *");
        expected["scheduleTimeZone"] = json!("Europe/Berlin");
        expected["labels"][SCHEDULED_LABEL] = json!("true");
        assert_eq!(scheduled.definition.to_json(), expected);
    }

    #[test]
    fn a_service_that_is_scaled_to_zero_never_runs() {
        let job = stack(&web("x-tepui-schedule: '@daily', scale: 0")).objects.remove(0);
        assert!(!job.one_shot && job.definition.job().unwrap().schedule.as_str().starts_with("R0/"));
    }

    #[test]
    fn unusable_schedules_and_dependents_are_refused() {
        let error =
            |yaml: &str| Shop::with(&[]).translate(yaml, &Options::default()).unwrap_err().0.remove(0);
        for schedule in
            ["null", "!override null", "''", "'${UNSET}'", "daily", "R1//PT1H", "{time_zone: UTC}"]
        {
            let message = error(&web(&format!("{KEY}: {schedule}"))).message;
            assert!(message.contains("needs a cron line"), "{schedule}: {message}");
        }

        for keys in ["labels: [x-tepui-schedule=@daily]", "deploy: {labels: {x-tepui-schedule: '@daily'}}"] {
            assert!(error(&web(keys)).message.contains("out of labels"), "{keys}");
        }

        let yaml = "services: {a: {image: a, x-tepui-schedule: '@daily'}, b: {image: b, depends_on: [a]}}";
        assert!(error(yaml).message.contains("can't depend on a"));
    }

    #[test]
    fn only_a_reset_removes_an_inherited_schedule() {
        for (value, is_scheduled) in [("null", true), ("!reset null", false)] {
            let yaml =
                format!("services: {{a: {{image: a, {KEY}: '@daily'}}, b: {{extends: a, {KEY}: {value}}}}}");
            let objects = stack(&yaml).objects;
            let extending = objects.iter().find(|object| object.id.ends_with('b')).unwrap();
            assert_eq!(extending.definition.is_scheduled_service(), is_scheduled, "{value}");
        }
    }

    #[test]
    fn a_misspelt_or_misplaced_key_gets_a_note() {
        for (keys, count) in [("x-tepui-cron: a", 1), ("deploy: {x-tepui-schedule: a}", 1), ("x-other: a", 0)]
        {
            assert_eq!(stack(&web(keys)).notes.len(), count, "{keys}");
        }
    }
}
