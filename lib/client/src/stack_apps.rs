//! The apps of a stack as the commands and the console see them: their names and ports, and how they stop and start.

use api::definition::{Definition, JOB_STATUS_KEYS};
pub use api::labels::STOPPED_LABEL;
use api::labels::{INSTANCES_LABEL, STOPPED_FOR_VOLUME_LABEL};
use api::published::{Published, of_mapping};
use api::responses::{App, Instance, WithJson};
use model::overview::STACK_LABEL;
use model::stacks::{StackRecord, StackResult};
use serde_json::{Value, json};

api::responses! {
    struct StackApps { apps: Vec<WithJson<App>> }
}

impl StackApps {
    /// Lists the apps of all stacks with their instances.
    pub const PATH: &str = "/v2/apps?embed=apps.failures&embed=apps.counts&label=tepui.stack";

    /// Lists those of one stack.
    pub fn path_of(stack: &str) -> String {
        // Marathon: in a selector, any character may follow a backslash.
        let value: String = stack.chars().flat_map(|character| ['\\', character]).collect();
        format!("{}{}", StackApps::PATH, crate::escape(&format!("=={value}")))
    }
}

fn label<'a>(app: &'a App, key: &str) -> Option<&'a str> {
    app.labels.get(key)?.as_str()
}

/// The service that an app id or job name stands for, without the project's files.
pub fn service_name<'a>(stack: &str, id: &'a str) -> &'a str {
    let prefixes = [format!("/{stack}/"), format!("{}-", stack.replace('/', "-"))];
    prefixes.iter().find_map(|prefix| id.strip_prefix(prefix)).unwrap_or(id)
}

/// The instances of an app in the order in which they are numbered, from 1.
pub fn replicas(app: &App) -> Vec<&Instance> {
    let mut instances: Vec<&Instance> = app.tasks.iter().collect();
    instances.sort_by(|a, b| a.id.cmp(&b.id));
    instances
}

pub fn replica_name(service: &str, number: usize) -> String {
    format!("{service}-{number}")
}

/// The published ports of an app, with the host ports that an instance was given.
pub fn ports_of(app: &WithJson<App>, instance: Option<&Instance>) -> Vec<Published> {
    let mut assigned_ports = instance.into_iter().flat_map(|instance| &instance.ports);
    let mappings = app.container.port_mappings.items().iter().cloned();
    // Published and ingress ports have an internal host port, too.
    let has_port_for_each_mapping = assigned_ports.clone().count() == mappings.clone().count();
    let ports = mappings.flat_map(|mut mapping| {
        // Consume one assigned port for each mapping that has one, but replace only host ports that the mapping declares.
        if (has_port_for_each_mapping || mapping.host_port.is_set())
            && let Some(port) = assigned_ports.next()
            && mapping.host_port.is_set()
        {
            mapping.host_port = u16::try_from(*port).ok().into();
        }
        of_mapping(&mapping)
    });
    ports.collect()
}

/// The number of instances, or `all`, that a stopped app had.
pub fn stopped_count(app: &App) -> Option<&str> {
    if app.instances == 0 { label(app, STOPPED_LABEL) } else { None }
}

/// The one-shot jobs for which a deploy has [stopped](api::job_stop) an app.
pub fn stopped_for(app: &App) -> Option<Vec<&str>> {
    stopped_count(app)?;
    api::job_stop::jobs(label(app, STOPPED_FOR_VOLUME_LABEL)?)
}

/// Why a start leaves an app alone: its old version must not run beside these jobs, nor unasked on their result.
pub fn refuse_start(app: &App) -> Option<String> {
    Some(format!(
        "{}: a deploy has stopped it for {}; finish that deploy with `up` or `apply`, or undo it with `tepui rollback -p {}`",
        app.id,
        stopped_for(app)?.join(", "),
        label(app, STACK_LABEL).unwrap_or("STACK")
    ))
}

/// The body of the PUT that stops an app; none if it is scaled to 0. So one that a deploy has stopped keeps that mark,
/// which alone keeps its old version from starting beside the migration.
pub fn stop_change(app: &App) -> Option<Value> {
    let count = label(app, INSTANCES_LABEL).map_or_else(|| app.instances.to_string(), str::to_owned);
    (count != "0").then(|| scale_change(app, json!(0), Some(count)))
}

/// The body of the PUT that starts a stopped app again; none if the app wasn't stopped.
pub fn start_change(app: &App) -> Option<Value> {
    let count = stopped_count(app)?;
    // A count that is not a number, such as `all`, is sent as a string.
    Some(scale_change(app, count.parse::<u32>().map_or_else(|_| json!(count), Value::from), None))
}

/// Whether a job of native definitions starts by itself, now and then. Chronos: one without a schedule has `R1/`.
fn repeats(job: &Value) -> bool {
    let schedule = job["schedule"].as_str().unwrap_or_default();
    !["R0/", "R1/"].iter().any(|count| schedule.starts_with(count))
}

/// The body of the POST that stops or starts a job's schedule; none if it is in that state, or doesn't start by itself. A
/// native job gets a label, so that a start leaves one off that its definition disables.
pub fn schedule_change(job: &Value, is_stopped: bool) -> Option<Value> {
    let definition = Definition::of_job(job);
    let mut fields = job.as_object()?.clone();
    if definition.is_scheduled_service() {
        if definition.is_stopped() == is_stopped {
            return None;
        }
    } else if is_stopped && repeats(job) && job["disabled"] != true {
        fields.get_mut("labels")?[STOPPED_LABEL] = "true".into();
    } else if !is_stopped {
        fields.get_mut("labels")?.as_object_mut()?.remove(STOPPED_LABEL)?;
    } else {
        return None;
    }

    // Chronos would take these counters, although a run may have ended since they were read.
    fields.retain(|key, _| !JOB_STATUS_KEYS.contains(&key.as_str()));
    fields.insert("disabled".to_owned(), is_stopped.into());
    Some(Value::Object(fields))
}

/// The body of the PUT that sets the number of instances, and the value of [`STOPPED_LABEL`].
pub fn scale_change(app: &App, instances: Value, stopped: Option<String>) -> Value {
    let mut labels = app.labels.clone();
    labels
        .retain(|key, _| ![INSTANCES_LABEL, STOPPED_LABEL, STOPPED_FOR_VOLUME_LABEL].contains(&key.as_str()));
    labels.extend(stopped.map(|count| (STOPPED_LABEL.to_owned(), count.into())));
    json!({"id": app.id, "instances": instances, "labels": labels})
}

/// Applies a [`scale_change`] to the definition of a pod, which can only be replaced as a whole.
pub fn change_pod(mut pod: Value, change: &Value) -> Value {
    pod["labels"] = change["labels"].clone();
    pod["scaling"]["instances"] = change["instances"].clone();
    pod
}

/// The last results of a stack, newest first. `compose up -d` records its result before the watch for failures is over,
/// so the newest one is corrected by the state of the stack's apps.
pub fn history(record: &StackRecord, apps: &[WithJson<App>]) -> Vec<StackResult> {
    let mut results: Vec<StackResult> = record.history().cloned().collect();
    if let Some(last) = results.first_mut().filter(|last| last.is_success && record.last_result.is_some())
        && let Some((id, why)) =
            apps.iter().find_map(|app| Some((&app.id, app.progress.rolled_back.as_ref()?)))
    {
        last.is_success = false;
        last.message = format!("{id}: the change was rolled back: {why}");
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view;

    #[test]
    fn a_stop_disables_the_jobs_that_start_by_themselves() {
        let labels = json!({api::labels::SCHEDULED_LABEL: "true"});
        let stopped = schedule_change(&json!({"labels": labels, "successCount": 3}), true).unwrap();
        assert_eq!(stopped, json!({"labels": labels, "disabled": true}));
        assert_eq!(schedule_change(&stopped, true), None);
        assert_eq!(schedule_change(&stopped, false).unwrap()["disabled"], false);

        let native = json!({"schedule": "@daily", "labels": {}, "disabled": false});
        assert_eq!(schedule_change(&schedule_change(&native, true).unwrap(), false), Some(native));
        let switched_off = json!({"schedule": "@daily", "labels": {}, "disabled": true});
        assert_eq!([true, false].map(|stops| schedule_change(&switched_off, stops)), [None, None]);
        assert_eq!(schedule_change(&json!({"schedule": "R0//P1D", "labels": {}}), true), None);
    }

    #[test]
    fn a_stop_by_a_deploy_refuses_a_start_and_outlasts_a_stop_by_the_user() {
        let labels = json!({STOPPED_LABEL: "2", STOPPED_FOR_VOLUME_LABEL: api::job_stop::mark(&["a", "b"])});
        let app: App = view(&json!({"id": "/web", "instances": 0, "labels": labels}));
        assert!(refuse_start(&app).unwrap().contains("has stopped it for a, b;"));
        assert_eq!(stop_change(&app), None);
    }

    #[test]
    fn a_stopped_app_starts_with_its_former_count() {
        for (labels, count) in
            [(json!({"a": "b"}), json!(3)), (json!({"a": "b", INSTANCES_LABEL: "all"}), json!("all"))]
        {
            let running: App = view(&json!({"id": "/web", "instances": 3, "labels": labels}));
            let stopped: App = view(&stop_change(&running).unwrap());
            assert_eq!((start_change(&running), stop_change(&stopped)), (None, None));
            assert_eq!(
                start_change(&stopped),
                Some(json!({"id": "/web", "instances": count, "labels": {"a": "b"}}))
            );
        }
    }
}
