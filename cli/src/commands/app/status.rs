//! Describes the JSON of apps and tasks in words for people.

use serde_json::Value;

use super::pods::containers;
use crate::api::{list, text};

/// Limit of the addresses that are shown at the end of a change.
const MAX_ADDRESSES: usize = 5;

/// Values of variables are hidden if their names contain one of these words.
const SECRETS: [&str; 6] = ["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH"];

/// A whole number; 0 if missing.
pub fn number(of: &Value, name: &str) -> u64 {
    of.get(name).and_then(Value::as_u64).unwrap_or_default()
}

/// `1 instance runs`, `2 instances run`.
pub fn running_instances(count: u64) -> String {
    if count == 1 { "1 instance runs".to_owned() } else { format!("{count} instances run") }
}

/// The state of an app in one word.
pub fn state(app: &Value) -> &'static str {
    let [wanted, running, healthy, unhealthy] =
        ["instances", "tasksRunning", "tasksHealthy", "tasksUnhealthy"].map(|name| number(app, name));
    let has_checks = !list(app, "healthChecks").is_empty();
    if !list(app, "deployments").is_empty() {
        "deploying"
    } else if wanted == 0 {
        "suspended"
    } else if running < wanted {
        "waiting"
    } else if unhealthy > 0 {
        "unhealthy"
    } else if has_checks && healthy < wanted {
        "starting"
    } else {
        "running"
    }
}

/// The image of an app, or those of a pod's containers; empty without one.
pub fn image(app: &Value) -> String {
    let of_pod = containers(app).iter().filter_map(|container| container.pointer("/image/id"));
    let images = app.pointer("/container/docker/image").into_iter().chain(of_pod).filter_map(Value::as_str);
    images.collect::<Vec<_>>().join(", ")
}

/// The command of an app, or its arguments; empty if it runs the image's default. For a pod these are the names of its
/// containers.
pub fn command(app: &Value) -> String {
    let containers: Vec<&str> = containers(app).iter().map(|container| text(container, "name")).collect();
    match text(app, "cmd") {
        _ if !containers.is_empty() => format!("containers: {}", containers.join(", ")),
        "" => list(app, "args").iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "),
        command => command.to_owned(),
    }
}

/// The resources of each instance, such as `cpus:0.1 mem:32`.
pub fn resources(app: &Value) -> String {
    let named =
        ["cpus", "mem", "disk", "gpus"].iter().filter_map(|name| Some((*name, app.get(*name)?.clone())));
    crate::api::resources(Some(&named.collect()))
}

/// The constraints of an app, such as `hostname UNIQUE`.
pub fn constraints(app: &Value) -> Vec<String> {
    let one = |constraint: &Value| {
        let parts = constraint.as_array().into_iter().flatten();
        parts.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
    };
    list(app, "constraints").iter().map(one).collect()
}

/// The address of an app's task, such as `a1:31001,31002`. Without ports on the host it is the host alone, or the first
/// address in the app's overlay networks.
pub fn address(app: &Value, task: &Value) -> String {
    let ports: Vec<String> = list(task, "ports").iter().map(Value::to_string).collect();
    let is_named = list(app, "networks").iter().any(|network| !text(network, "name").is_empty());
    if let Some(own) = list(task, "ipAddresses").first().filter(|_| ports.is_empty() && is_named) {
        return text(own, "ipAddress").to_owned();
    }
    let host = text(task, "host");
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    if ports.is_empty() { host } else { format!("{host}:{}", ports.join(",")) }
}

/// Whether a task runs, according to its last known state.
pub fn runs(task: &Value) -> bool {
    text(task, "state") == "TASK_RUNNING"
}

/// Whether a task is being launched.
pub fn starts(task: &Value) -> bool {
    ["TASK_STAGING", "TASK_STARTING"].contains(&text(task, "state"))
}

/// Whether a task runs the current definition of the app, not one from before a change.
pub fn is_current(app: &Value, task: &Value) -> bool {
    let config = app.pointer("/versionInfo/lastConfigChangeAt").and_then(Value::as_str);
    config.is_none_or(|config| text(task, "version") == config)
}

/// The result of a task's health checks; none before the first one.
pub fn is_healthy(task: &Value) -> Option<bool> {
    let results = list(task, "healthCheckResults");
    let is_alive = |result: &Value| result.get("alive").and_then(Value::as_bool).unwrap_or_default();
    (!results.is_empty()).then(|| results.iter().all(is_alive))
}

/// Whether the app has fewer instances of its current definition than it should have.
pub fn lacks_instances(app: &Value) -> bool {
    let there = list(app, "tasks").iter().filter(|task| runs(task) && is_current(app, task)).count();
    (there as u64) < number(app, "instances")
}

/// Whether an app has instances without health checks.
pub fn runs_unchecked(app: &Value) -> bool {
    number(app, "instances") > 0 && list(app, "healthChecks").is_empty()
}

/// Progress of a change of an app.
pub fn progress(app: &Value) -> String {
    if number(app, "instances") == 0 {
        return "its instances end".to_owned();
    }
    let (new, old): (Vec<&Value>, Vec<&Value>) =
        list(app, "tasks").iter().partition(|task| is_current(app, task));
    let running = new.iter().filter(|task| runs(task)).count();
    let kind = if old.is_empty() { "" } else { "new " };
    let mut text = format!("{running} of {} {kind}instances run", number(app, "instances"));
    if !list(app, "healthChecks").is_empty() {
        let healthy = new.iter().filter(|task| is_healthy(task) == Some(true)).count();
        text.push_str(&format!(", {healthy} healthy"));
    }
    match old.len() {
        0 => {}
        1 => text.push_str(", 1 old one left"),
        count => text.push_str(&format!(", {count} old ones left")),
    }
    text
}

/// The cause of a new instance's failing health check.
pub fn failed_check(app: &Value) -> Option<&str> {
    let new = list(app, "tasks").iter().filter(|task| is_current(app, task));
    let failed = |result: &&Value| result.get("alive").and_then(Value::as_bool) == Some(false);
    let mut failed = new.flat_map(|task| list(task, "healthCheckResults")).filter(failed);
    failed.find_map(|result| result.get("lastFailureCause")?.as_str())
}

/// A change of one field, such as `mem: 32 -> 64`.
pub fn change(change: &Value) -> String {
    let field = text(change, "field");
    // The output may end up in the log of a build server.
    let variable = field.strip_prefix("env.").unwrap_or_default().to_ascii_uppercase();
    let is_secret = SECRETS.iter().any(|word| variable.contains(word));
    let value = |name: &str| match &change[name] {
        Value::Null => "(none)".to_owned(),
        value if is_secret || has_login(value) => "(not shown)".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    format!("{field}: {} -> {}", value("old"), value("new"))
}

/// Whether a value contains a URL with a login, such as `postgres://user:password@host/path`.
fn has_login(value: &Value) -> bool {
    let text = value.to_string();
    let mut hosts = text.split("://").skip(1).filter_map(|rest| rest.split(['/', '?', '#', ' ', '"']).next());
    hosts.any(|host| host.contains('@'))
}

/// The failure of the last instance, if it happened after `version`, the time of a change.
pub fn failure_since(app: &Value, version: &str) -> Option<String> {
    let failure = app.get("lastTaskFailure").filter(|failure| text(failure, "timestamp") > version)?;
    let [state, message, host] = ["state", "message", "host"].map(|name| text(failure, name));
    let message = if message.is_empty() { String::new() } else { format!(": {message}") };
    Some(format!("{state} on {host}{message}"))
}

/// Describes the state of an app after a change that was made at `version`. Returns an error if the app isn't as the
/// change defined it.
pub fn outcome(app: Option<&Value>, version: &str) -> Result<String, String> {
    let Some(app) = app else { return Err("it was deleted meanwhile".to_owned()) };
    if !version.is_empty() && text(app, "version") > version {
        let config = app.pointer("/versionInfo/lastConfigChangeAt").and_then(Value::as_str);
        if config.is_none_or(|config| config >= version) {
            return Err("it was changed again meanwhile".to_owned());
        }
        let why =
            failure_since(app, version).map(|failure| format!(", because new instances failed: {failure}"));
        return Err(format!("the change was rolled back{}", why.unwrap_or_default()));
    }
    let (wanted, running) = (number(app, "instances"), number(app, "tasksRunning"));
    if running < wanted {
        let why = failure_since(app, version).map(|failure| {
            format!(": {failure}; `tepui app logs {}` shows what it printed", text(app, "id"))
        });
        let why = why.unwrap_or_default();
        return Err(format!("the change has ended, but only {running} of {wanted} instances run{why}"));
    }
    if wanted == 0 {
        return Ok("suspended, no instance runs".to_owned());
    }
    let running = list(app, "tasks").iter().filter(|task| runs(task));
    let addresses: Vec<String> = running.map(|task| address(app, task)).collect();
    let shown = addresses[..addresses.len().min(MAX_ADDRESSES)].join(", ");
    let more = if addresses.len() > MAX_ADDRESSES { ", ..." } else { "" };
    Ok(format!("{} at {shown}{more}", running_instances(wanted)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn task(version: &str, state: &str, alive: Option<bool>) -> Value {
        let results: Vec<Value> = alive.map(|alive| json!({"alive": alive})).into_iter().collect();
        json!({"version": version, "state": state, "healthCheckResults": results, "host": "a1", "ports": [31001]})
    }

    #[test]
    fn states() {
        let mut app = json!({"instances": 2, "tasksRunning": 2, "tasksHealthy": 0, "deployments": []});
        assert_eq!(state(&app), "running");
        app["healthChecks"] = json!([{}]);
        assert_eq!(state(&app), "starting");
        app["tasksUnhealthy"] = json!(1);
        assert_eq!(state(&app), "unhealthy");
        app["tasksRunning"] = json!(1);
        assert_eq!(state(&app), "waiting");
        app["instances"] = json!(0);
        assert_eq!(state(&app), "suspended");
        app["deployments"] = json!([{"id": "d"}]);
        assert_eq!(state(&app), "deploying");
    }

    #[test]
    fn a_change_is_followed_to_its_end() {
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
        assert_eq!(progress(&app), "1 of 2 new instances run, 1 healthy, 1 old one left");
        assert!(lacks_instances(&app));
        assert_eq!(failure_since(&app, "2026-01-02"), None);
        app["lastTaskFailure"] =
            json!({"timestamp": "2026-01-03", "state": "TASK_FAILED", "message": "exit 1", "host": "a1"});
        assert_eq!(failure_since(&app, "2026-01-02").as_deref(), Some("TASK_FAILED on a1: exit 1"));
        assert_eq!(failure_since(&app, "2026-01-03"), None);
        app["tasksRunning"] = json!(1);
        let wrong = outcome(Some(&app), "2026-01-02").unwrap_err();
        assert!(wrong.contains("only 1 of 2") && wrong.contains("exit 1"), "{wrong}");
        app["tasksRunning"] = json!(2);
        assert_eq!(outcome(Some(&app), "2026-01-02").unwrap(), "2 instances run at a1:31001, a1:31001");
        assert!(outcome(Some(&app), "2026-01-01").unwrap_err().contains("changed again"));
        assert!(outcome(None, "").unwrap_err().contains("deleted"));
    }

    #[test]
    fn changes_show_no_secrets() {
        let check = |field: &str, old: Value, new: Value, expect: &str| {
            assert_eq!(change(&json!({"field": field, "old": old, "new": new})), expect);
        };
        check("mem", json!(32), json!(64), "mem: 32 -> 64");
        check("env.WORD", json!(null), json!("one"), "env.WORD: (none) -> one");
        check("env.db_password", json!("a"), json!("b"), "env.db_password: (not shown) -> (not shown)");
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
        let wrong = outcome(Some(&app), "2026-01-02").unwrap_err();
        assert!(wrong.contains("rolled back") && wrong.contains("exit 1"), "{wrong}");
    }

    #[test]
    fn parts_of_an_app() {
        let app = json!({
            "args": ["a", "b"],
            "cpus": 0.5,
            "mem": 32,
            "disk": 0,
            "constraints": [["hostname", "UNIQUE"], ["rack", "CLUSTER", "r1"]],
            "container": {"docker": {"image": "busybox"}},
        });
        assert_eq!((image(&app).as_str(), command(&app).as_str()), ("busybox", "a b"));
        let server = json!({"name": "server", "image": {"id": "nginx"}});
        let pod = json!({"pod": {"containers": [server, {"name": "writer"}]}});
        assert_eq!((image(&pod).as_str(), command(&pod).as_str()), ("nginx", "containers: server, writer"));
        assert_eq!(resources(&app), "cpus:0.5 mem:32");
        assert_eq!(constraints(&app), ["hostname UNIQUE", "rack CLUSTER r1"]);
        assert_eq!(address(&app, &json!({"host": "::1", "ports": [1, 2]})), "[::1]:1,2");
        let task = json!({"host": "a1", "ports": [], "ipAddresses": [{"ipAddress": "10.0.0.5"}]});
        let joined = json!({"networks": [{"mode": "container", "name": "vnet1"}]});
        assert_eq!([address(&app, &task), address(&joined, &task)], ["a1", "10.0.0.5"]);
    }
}
