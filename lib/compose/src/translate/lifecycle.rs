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
    if service.is_legacy() {
        return;
    }
    let node = service.node;
    let update_setting = |key| node.find(&["deploy", "update_config", key]);
    let time = |node: Option<&Node>| node.and_then(Node::duration).map(|time| seconds(time).to_string());
    let action = update_setting("failure_action").and_then(Node::as_str);
    if let Some(action_node) = update_setting("failure_action")
        && !matches!(action, Some("pause" | "rollback" | "continue"))
    {
        service.refuse(action_node, "failure_action must be pause, rollback or continue");
    }
    let order = if must_stop_first { Some(STOP_FIRST) } else { update_setting("order").map(|_| START_FIRST) };
    let parallelism = update_setting("parallelism").and_then(Node::as_i64).unwrap_or(1).max(0);
    let started_dependencies = node
        .map("depends_on")
        .filter(|(_, dependency)| dependency.text("condition") == Some("service_started"));
    let started_dependencies: Vec<String> = started_dependencies
        .map(|(name, _)| super::ids(&service.context.stack, name))
        .map(|[app, _]| app)
        .collect();
    let labels = [
        (STARTED_LABEL, (!started_dependencies.is_empty()).then(|| started_dependencies.join(","))),
        (RESTART_LABEL, restart(service)),
        (
            RESTART_WINDOW_LABEL,
            time(node.find(&["deploy", "restart_policy", "window"])).filter(|time| time != "0"),
        ),
        (UPDATE_PARALLELISM_LABEL, Some(parallelism.to_string())),
        (UPDATE_ORDER_LABEL, order.map(str::to_owned)),
        (
            READY_DELAY_LABEL,
            if action == Some("continue") { Some("0".to_owned()) } else { time(update_setting("monitor")) },
        ),
        // Without a limit, Marathon pauses: old instances stay until new ones work.
        (DEPLOYMENT_FAILURES_LABEL, (action == Some("rollback")).then(|| "0".to_owned())),
        (HEALTH_RETRIES_LABEL, health_retries(service)),
    ];
    // A label that the user has set takes precedence.
    for (name, value) in labels {
        if let Some(value) = value {
            app.labels.edit().entry(name.to_owned()).or_insert(value.into());
        }
    }
    let delay = node.find(&["deploy", "restart_policy", "delay"]).and_then(Node::duration);
    if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
        app.backoff = seconds(delay).into();
        app.max_launch_delay = seconds(delay).into();
    }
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
    Some(
        max_attempts
            .filter(|max_attempts| *max_attempts > 0)
            .map_or_else(|| condition.to_owned(), |max_attempts| format!("{condition}:{max_attempts}")),
    )
}
