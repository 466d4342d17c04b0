//! Formats the state of apps and their instances.

use api::published::{PUBLISH_LABEL, Publication};
use client::masking::{MASK, has_credentials, is_secret_change};
use client::{App, Failure, Instance, ResourceSummary, view};
use model::overview::{AppRow, FieldChange, UNKNOWN_STATE};
use serde_json::{Value, json};

use super::verdict::{Demand, Evidence, Verdict, judge};

/// Maximum number of addresses that are shown at the end of a change.
const MAX_ADDRESSES: usize = 5;

/// The state of an app whose instances keep failing, which only Marathon's overview tells.
const CRASH_LOOP: &str = "crash-loop";

/// `1 instance runs`, `2 instances run`.
pub fn running_instances(count: u64) -> String {
    if count == 1 { "1 instance runs".to_owned() } else { format!("{count} instances run") }
}

/// The state and the number of running instances, corrected by what only Marathon's overview tells.
pub fn state_and_count(app: &App, row: Option<&AppRow>) -> (&'static str, u64) {
    match row {
        Some(row) if row.is_crash_looping => (CRASH_LOOP, app.tasks_running),
        Some(row) if row.state == UNKNOWN_STATE => (UNKNOWN_STATE, row.running as u64),
        _ => (state(app), app.tasks_running),
    }
}

pub fn state(app: &App) -> &'static str {
    if !app.deployments.is_empty() {
        "deploying"
    } else if app.instances == 0 {
        "suspended"
    } else if app.progress.failed > 0 {
        "failed"
    } else if app.progress.finished >= app.instances {
        "finished"
    } else if app.tasks_running + app.progress.finished < app.instances {
        "waiting"
    } else if app.tasks_unhealthy > 0 {
        "unhealthy"
    } else if !app.health_checks.is_empty() && app.tasks_healthy < app.instances {
        "starting"
    } else {
        "running"
    }
}

/// The image of an app, or those of a pod's containers; empty without one.
pub fn image(app: &App) -> String {
    let pod_images = app.pod_containers().filter_map(|container| Some(container.image.get()?.id.as_str()));
    app.image().into_iter().chain(pod_images).collect::<Vec<_>>().join(", ")
}

/// The command of an app, or its arguments; empty if it runs the image's default. For a pod these are the names of its
/// containers.
pub fn command(app: &App) -> String {
    let containers: Vec<&str> = app.pod_containers().map(|container| container.name.as_str()).collect();
    match app.cmd.as_str() {
        _ if !containers.is_empty() => format!("containers: {}", containers.join(", ")),
        "" => app.args.join(" "),
        command => command.to_owned(),
    }
}

/// The resources of each instance, such as `cpus:0.1 mem:32`.
pub fn resources(app: &App) -> String {
    let amounts = json!({"cpus": app.cpus, "mem": app.mem, "disk": app.disk, "gpus": app.gpus});
    view::<ResourceSummary>(&amounts).to_string()
}

/// The constraints of an app, such as `hostname UNIQUE`.
pub fn constraints(app: &App) -> Vec<String> {
    app.constraints.iter().map(|parts| parts.join(" ")).collect()
}

/// The address of an app's task, such as `a1:31001,31002`. Without ports on the host it is the host alone, or the first
/// address in the app's overlay networks.
pub fn address(app: &App, task: &Instance) -> String {
    let ports = describe_ports(app, task);
    let has_overlay_network = app.networks.iter().any(|network| !network.name.is_empty());
    if ports.is_empty()
        && has_overlay_network
        && let Some(address) = task.ip_addresses.first()
    {
        return address.ip_address.clone();
    }

    let host = &task.host;
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    if ports.is_empty() { host } else { format!("{host}:{}", ports.join(",")) }
}

/// The task's ports as clients see them. The host port behind a published port is internal.
fn describe_ports(app: &App, task: &Instance) -> Vec<String> {
    // Mappings are matched to the task's ports by index, so they are used only if both lists have the same length.
    let mappings = app.container.port_mappings.get().filter(|mappings| mappings.len() == task.ports.len());

    let mut ports = Vec::new();
    for (index, host_port) in task.ports.iter().enumerate() {
        let label = mappings.and_then(|mappings| mappings[index].labels.get()?.get(PUBLISH_LABEL)?.as_str());
        ports.push(match label.and_then(Publication::parse) {
            Some(Publication { port, address: Some(address) }) if !address.is_unspecified() => {
                format!("{port} (on {address})")
            }
            Some(Publication { port, .. }) => port.to_string(),
            None => host_port.to_string(),
        });
    }
    ports
}

/// Whether the app should have instances, but has no health check.
pub fn runs_unchecked(app: &App) -> bool {
    app.instances > 0 && app.health_checks.is_empty()
}

/// One line on a deployment's progress, such as `2 of 3 new instances run, 1 healthy, 1 old one left`.
pub fn progress(app: &App) -> String {
    if app.instances == 0 {
        return "stopping its instances".to_owned();
    }
    let running = app.new_instances().filter(|task| task.is_running()).count();
    let kind = if app.old_count() == 0 { "" } else { "new " };
    let mut text = format!("{running} of {} {kind}instances run", app.instances);
    if !app.health_checks.is_empty() {
        let healthy = app.new_instances().filter(|task| task.is_healthy() == Some(true)).count();
        text.push_str(&format!(", {healthy} healthy"));
    }
    if super::post_start::is_running(app) {
        text.push_str(", waiting for post_start");
    }
    match app.old_count() {
        0 => {}
        1 => text.push_str(", 1 old one left"),
        count => text.push_str(&format!(", {count} old ones left")),
    }
    text
}

/// The cause of a new instance's failing health check.
pub fn failed_check(app: &App) -> Option<&str> {
    let results = app.new_instances().flat_map(|task| &task.health_check_results);
    results
        .filter(|result| result.alive == Some(false))
        .find_map(|result| result.last_failure_cause.as_deref())
}

/// A change of one field, such as `mem: 32 -> 64`.
pub fn change(change: &FieldChange) -> String {
    let [old, new] = changed_values(change);
    format!("{}: {old} -> {new}", change.field)
}

/// The old and the new value of a field, as they are shown.
pub fn changed_values(change: &FieldChange) -> [String; 2] {
    let field = &change.field;
    // Secrets are masked, because the output may end up in the log of a build server.
    let is_hidden = is_secret_change(change);
    let show = |value: &Value| match value {
        Value::Null => "(none)".to_owned(),
        value if is_hidden || has_credentials(value) => MASK.to_owned(),
        Value::String(text) if field.starts_with("digest of ") => shorten_digests(text),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    [show(&change.old), show(&change.new)]
}

/// Cuts each digest in a text to 12 hex digits, as Docker shows ids.
pub fn shorten_digests(text: &str) -> String {
    const PREFIX: &str = "sha256:";
    let mut parts: Vec<String> = text.split(PREFIX).map(str::to_owned).collect();
    for part in parts.iter_mut().skip(1) {
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        part.replace_range(digits.min(12)..digits, "");
    }
    parts.join(PREFIX)
}

/// The last failure since `version` that counts against a change. A dropped task never ran, as after a rescinded offer,
/// and Marathon launches it again.
pub fn counted_failure<'a>(app: &'a App, version: &str) -> Option<&'a Failure> {
    app.failure_since(version).filter(|failure| failure.state != "TASK_DROPPED")
}

/// Describes the state of an app after a change that was made at `version`. Returns an error if the app isn't as the
/// change defined it.
pub fn outcome(app: Option<&App>, version: &str) -> Result<String, String> {
    let Some(app) = app else { return Err("it was deleted meanwhile".to_owned()) };
    // Versions are timestamps that sort as strings.
    if !version.is_empty() && app.version.as_str() > version {
        // A newer version whose configuration is older than the change is a rollback.
        let config_version = app.version_info.last_config_change_at.as_deref();
        if config_version.is_none_or(|config_version| config_version >= version) {
            return Err("it was changed again meanwhile".to_owned());
        }
        let why =
            app.failure_since(version).map(|failure| format!(", because new instances failed: {failure}"));
        return Err(format!("the change was rolled back{}", why.unwrap_or_default()));
    }

    match judge(app, Demand::Started, &Evidence::from_totals(app)) {
        Verdict::Working => {}
        Verdict::Failed(why) | Verdict::Unknown(why) => return Err(why),
        Verdict::Pending(shortfall) => {
            let explain = |failure| format!(": {failure}; `tepui app logs {}` shows what it printed", app.id);
            let why = app.failure_since(version).map(explain).unwrap_or_default();
            return Err(format!("the change has ended, but {shortfall}{why}"));
        }
    }

    let desired = app.instances.saturating_sub(app.progress.finished);
    if desired == 0 && app.progress.finished > 0 {
        return Ok("finished".to_owned());
    }
    if desired == 0 {
        return Ok("suspended, no instance runs".to_owned());
    }

    // Old instances may still run beside the new ones.
    let mut running = Vec::from_iter(app.tasks.iter().filter(|task| task.is_running()));
    running.sort_by_key(|task| !app.is_current(&task.version));
    let addresses: Vec<String> = (0..desired).zip(running).map(|(_, task)| address(app, task)).collect();
    let shown = addresses[..addresses.len().min(MAX_ADDRESSES)].join(", ");
    let more = if addresses.len() > MAX_ADDRESSES { ", ..." } else { "" };
    Ok(format!("{} at {shown}{more}", running_instances(desired)))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn task(version: &str, state: &str, alive: Option<bool>) -> Value {
        let results: Vec<Value> = alive.map(|alive| json!({"alive": alive})).into_iter().collect();
        json!({"version": version, "state": state, "healthCheckResults": results, "host": "a1", "ports": [31001]})
    }

    fn failure_since(app: &Value, version: &str) -> Option<String> {
        view::<App>(app).failure_since(version).map(ToString::to_string)
    }

    #[test]
    fn app_state_is_derived_from_tasks_and_deployments() {
        let mut app = json!({"instances": 2, "tasksRunning": 2, "tasksHealthy": 0, "deployments": []});
        assert_eq!(state(&view(&app)), "running");
        app["healthChecks"] = json!([{}]);
        assert_eq!(state(&view(&app)), "starting");
        app["tasksUnhealthy"] = json!(1);
        assert_eq!(state(&view(&app)), "unhealthy");
        app["tasksRunning"] = json!(1);
        assert_eq!(state(&view(&app)), "waiting");
        app["instances"] = json!(0);
        assert_eq!(state(&view(&app)), "suspended");
        app["deployments"] = json!([{"id": "d"}]);
        assert_eq!(state(&view(&app)), "deploying");
    }

    #[test]
    fn deployment_is_followed_until_it_finishes() {
        let mut app = json!({
            "instances": 2,
            "version": "2026-01-02",
            "versionInfo": {"lastConfigChangeAt": "2026-01-02"},
            "healthChecks": [{}],
            "tasks": [
                task("2026-01-02", "TASK_RUNNING", Some(true)),
                task("2026-01-02", "TASK_STAGING", None),
                task("2026-01-01", "TASK_RUNNING", Some(true)),
            ],
        });
        assert_eq!(progress(&view(&app)), "1 of 2 new instances run, 1 healthy, 1 old one left");
        assert!(view::<App>(&app).lacks_instances());
        assert_eq!(failure_since(&app, "2026-01-02"), None);
        app["lastTaskFailure"] =
            json!({"timestamp": "2026-01-03", "state": "TASK_FAILED", "message": "exit 1", "host": "a1"});
        assert_eq!(failure_since(&app, "2026-01-02").as_deref(), Some("TASK_FAILED on a1: exit 1"));
        assert_eq!(failure_since(&app, "2026-01-03"), None);
        app["tasksRunning"] = json!(1);
        let wrong = outcome(Some(&view(&app)), "2026-01-02").unwrap_err();
        assert!(wrong.contains("only 1 of 2") && wrong.contains("exit 1"), "{wrong}");
        app["tasksRunning"] = json!(2);
        assert_eq!(
            outcome(Some(&view(&app)), "2026-01-02").unwrap(),
            "2 instances run at a1:31001, a1:31001"
        );
        assert!(outcome(Some(&view(&app)), "2026-01-01").unwrap_err().contains("changed again"));
        assert!(outcome(None, "").unwrap_err().contains("deleted"));
    }

    #[test]
    fn digests_are_shortened_wherever_they_appear() {
        let text = format!("a@sha256:{} -> a@sha256:{}, sha256:é", "1".repeat(64), "f".repeat(64));
        assert_eq!(shorten_digests(&text), "a@sha256:111111111111 -> a@sha256:ffffffffffff, sha256:é");
    }

    #[test]
    fn printed_changes_hide_secrets() {
        let check = |field: &str, old: Value, new: Value, expect: &str| {
            assert_eq!(change(&FieldChange { field: field.to_owned(), old, new }), expect);
        };
        check("mem", json!(32), json!(64), "mem: 32 -> 64");
        check("env.WORD", json!(null), json!("one"), "env.WORD: (none) -> one");
        check("env.db_password", json!("a"), json!("b"), "env.db_password: (not shown) -> (not shown)");
        let job_field = "environmentVariables[0].value";
        check(job_field, json!(null), json!("b"), &format!("{job_field}: (none) -> (not shown)"));
        let (old, new) = (json!("http://db/me@home"), json!("http://me:secret@db/"));
        check("env.DB", old, new, "env.DB: http://db/me@home -> (not shown)");
    }

    #[test]
    fn a_change_that_was_rolled_back_says_why() {
        let failure =
            json!({"timestamp": "2026-01-03", "state": "TASK_FAILED", "message": "exit 1", "host": "a1"});
        let app = json!({
            "version": "2026-01-04",
            "versionInfo": {"lastConfigChangeAt": "2026-01-01"},
            "lastTaskFailure": failure,
        });
        let wrong = outcome(Some(&view(&app)), "2026-01-02").unwrap_err();
        assert!(wrong.contains("rolled back") && wrong.contains("exit 1"), "{wrong}");
    }

    #[test]
    fn image_command_resources_and_address_are_formatted() {
        let app = json!({
            "args": ["a", "b"],
            "cpus": 0.5,
            "mem": 32,
            "disk": 0,
            "constraints": [["hostname", "UNIQUE"], ["rack", "CLUSTER", "r1"]],
            "container": {"docker": {"image": "busybox"}},
        });
        assert_eq!((image(&view(&app)).as_str(), command(&view(&app)).as_str()), ("busybox", "a b"));
        let server = json!({"name": "server", "image": {"id": "nginx"}});
        let pod = json!({"pod": {"containers": [server, {"name": "writer"}]}});
        assert_eq!(
            (image(&view(&pod)).as_str(), command(&view(&pod)).as_str()),
            ("nginx", "containers: server, writer")
        );
        assert_eq!(resources(&view(&app)), "cpus:0.5 mem:32");
        assert_eq!(constraints(&view(&app)), ["hostname UNIQUE", "rack CLUSTER r1"]);
        assert_eq!(address(&view(&app), &view(&json!({"host": "::1", "ports": [1, 2]}))), "[::1]:1,2");
        let task = json!({"host": "a1", "ports": [], "ipAddresses": [{"ipAddress": "10.0.0.5"}]});
        let joined = json!({"networks": [{"mode": "container", "name": "vnet1"}]});
        assert_eq!(
            [address(&view(&app), &view(&task)), address(&view(&joined), &view(&task))],
            ["a1", "10.0.0.5"]
        );
    }
}
