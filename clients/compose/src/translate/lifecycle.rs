//! Translates restart policies and `update_config` into Marathon's option labels.

use api::definition::AppDefinition;
use api::labels::DEPLOYMENT_FAILURES_LABEL;
use api::labels::HEALTH_RETRIES_LABEL;
use api::labels::READY_DELAY_LABEL;
use api::labels::RESTART_LABEL;
use api::labels::RESTART_WINDOW_LABEL;
use api::labels::STARTED_LABEL;
use api::labels::UPDATE_ORDER_LABEL;
use api::labels::UPDATE_PARALLELISM_LABEL;
use api::labels::{START_FIRST, STOP_FIRST};

use super::health::seconds;
use super::service::{Service, quoted};
use crate::Node;

/// Adds the labels. `must_stop_first`: an instance stops before its replacement starts, however many there are.
pub(super) fn add_to(app: &mut AppDefinition, service: &Service<'_>, must_stop_first: bool) {
    add_update_config(app, service, must_stop_first);
    add_restart_policy(app, service);
    add_label(app, STARTED_LABEL, started_dependencies(service));
    add_label(app, HEALTH_RETRIES_LABEL, health_retries(service));
}

/// Adds a label that has a value. A label that the user has set takes precedence.
fn add_label(app: &mut AppDefinition, name: &str, value: Option<String>) {
    if let Some(value) = value {
        app.labels.edit().entry(name.to_owned()).or_insert(value.into());
    }
}

fn add_update_config(app: &mut AppDefinition, service: &Service<'_>, must_stop_first: bool) {
    let setting = |key| service.node.find(&["deploy", "update_config", key]);
    let parallelism = setting("parallelism").and_then(Node::as_i64).unwrap_or(1).max(0);
    add_label(app, UPDATE_PARALLELISM_LABEL, Some(parallelism.to_string()));
    if must_stop_first {
        add_label(app, UPDATE_ORDER_LABEL, Some(STOP_FIRST.to_owned()));
    } else if setting("order").is_some() {
        add_label(app, UPDATE_ORDER_LABEL, Some(START_FIRST.to_owned()));
    }
    let mut ready_delay = setting("monitor").and_then(Node::duration).map(seconds);
    if let Some(action) = setting("failure_action") {
        match action.as_str() {
            // Without a limit, Marathon pauses: old instances stay until new ones work.
            Some("pause") => {}
            Some("rollback") => add_label(app, DEPLOYMENT_FAILURES_LABEL, Some("0".to_owned())),
            Some("continue") => ready_delay = Some(0),
            _ => service.refuse(action, "failure_action must be pause, rollback or continue"),
        }
    }
    add_label(app, READY_DELAY_LABEL, ready_delay.map(|delay| delay.to_string()));
}

fn add_restart_policy(app: &mut AppDefinition, service: &Service<'_>) {
    let positive_seconds = |key: &str| {
        let duration = service.node.find(&["deploy", "restart_policy", key])?.duration()?;
        (!duration.is_zero()).then(|| seconds(duration))
    };
    add_label(app, RESTART_LABEL, restart(service));
    add_label(app, RESTART_WINDOW_LABEL, positive_seconds("window").map(|window| window.to_string()));
    if let Some(delay) = positive_seconds("delay") {
        app.backoff = delay.into();
        app.max_launch_delay = delay.into();
    }
}

/// The ids of the dependencies that only have to be started, separated by commas.
fn started_dependencies(service: &Service<'_>) -> Option<String> {
    let mut apps = Vec::new();
    for (name, dependency) in service.node.map("depends_on") {
        if dependency.text("condition") == Some("service_started") {
            let [app, _job] = super::ids(&service.context.stack, name);
            apps.push(app);
        }
    }
    (!apps.is_empty()).then(|| apps.join(","))
}

/// `healthcheck.retries`, or else that of the image; `None` if neither is above 0.
fn health_retries(service: &Service<'_>) -> Option<String> {
    let configured =
        service.node.find(&["healthcheck", "retries"]).and_then(Node::as_i64).filter(|retries| *retries > 0);
    configured.map(|retries| retries.to_string()).or_else(|| {
        let check = service.context.options.images.get(service.name)?.healthcheck.as_ref()?;
        (check.retries > 0).then(|| check.retries.to_string())
    })
}

/// The value of the restart label, from `deploy.restart_policy` or `restart`. `None` leaves the label out, as for an app that
/// is deployed without it and has no policy in the file.
fn restart(service: &Service<'_>) -> Option<String> {
    let policy = service.node.find(&["deploy", "restart_policy"]);
    let policy_node = policy.and_then(|policy| policy.get("condition")).or(service.node.get("restart"));
    let text = policy_node.map(super::service::scalar).unwrap_or_default().trim().to_ascii_lowercase();
    let (name, attempts) = text.split_once(':').unwrap_or((&text, "0"));
    let has_always_restarted =
        || service.deployed().is_some_and(|app| app.app().is_some() && app.label(RESTART_LABEL).is_none());
    let attempts = attempts.trim().parse::<u32>().ok();

    // An empty name means that the file sets no condition. Without a `restart_policy`, the default is `on-failure`.
    let condition = match name {
        "" if policy.is_some() => "always",
        "" if has_always_restarted() => return None,
        "" | "on-failure" if attempts.is_some() => "on-failure",
        "always" | "unless-stopped" | "any" => "always",
        "no" | "none" | "false" => return Some("no".to_owned()),
        _ => {
            let expected = "use no, always, unless-stopped, on-failure or on-failure:ATTEMPTS";
            service.refuse(policy_node?, &format!("{} is not a restart policy; {expected}", quoted(&text)));
            return None;
        }
    };

    let max_attempts =
        policy.and_then(|policy| policy.get("max_attempts")?.as_i64()).or(attempts.map(i64::from));
    match max_attempts {
        Some(max_attempts) if max_attempts > 0 => Some(format!("{condition}:{max_attempts}")),
        _ => Some(condition.to_owned()),
    }
}
