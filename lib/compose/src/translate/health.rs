//! Translates `healthcheck`.

use std::time::Duration;

use api::definition::{CheckCommand, HealthCheck};

use super::service::{Service, texts};
use crate::Node;

/// Docker: the default of `interval` and `timeout`.
const DEFAULT_INTERVAL: u64 = 30;
/// Docker: the default of `start_interval`.
const DEFAULT_START_INTERVAL: u64 = 5;
/// Docker: the default of `retries`.
const DEFAULT_RETRIES: i64 = 3;

/// The command of a service's health check, if it has one.
pub(super) fn test(service: &Node) -> Option<CheckCommand> {
    let check = service.get("healthcheck").filter(|check| !check.flag("disable"))?;
    let words: Vec<&str> = texts(check, "test").map(|(word, _)| word).collect();
    match words.split_first()? {
        (_, []) | (&"NONE", _) => None,
        (&"CMD", arguments) => Some(CheckCommand {
            arguments: arguments.iter().map(ToString::to_string).collect(),
            ..CheckCommand::new(arguments[0])
        }),
        (_, line) => Some(CheckCommand::new(&line.join(" "))),
    }
}

/// Marathon's health check for a service.
pub(super) fn check(service: &Service<'_>) -> Option<HealthCheck> {
    let check = service.node.get("healthcheck")?;
    if check.get("test").is_none() && !check.flag("disable") {
        service
            .warn(check, "healthcheck has no effect without a test, since an image's HEALTHCHECK isn't used");
    }
    let command = test(service.node)?;
    // Docker: 0 means the default.
    let time = |key| check.get(key).and_then(Node::duration).map(seconds).filter(|seconds| *seconds > 0);
    let interval = time("interval").unwrap_or(DEFAULT_INTERVAL);
    let retries = check.get("retries").and_then(Node::as_i64).filter(|retries| *retries > 0);
    // Compose never kills an unhealthy container, but Swarm does.
    let is_swarm = service.node.get("deploy").is_some();
    Some(HealthCheck {
        protocol: "COMMAND".into(),
        command: command.into(),
        interval: interval.into(),
        timeout: time("timeout").unwrap_or(DEFAULT_INTERVAL).into(),
        // The first check is earlier than Docker's to speed up dependents, so its failure must not count.
        delay: time("start_interval").unwrap_or(DEFAULT_START_INTERVAL).min(interval).into(),
        grace_period: time("start_period").unwrap_or_default().max(interval).into(),
        max_failures: if is_swarm { retries.unwrap_or(DEFAULT_RETRIES) } else { 0 }.into(),
        ..HealthCheck::default()
    })
}

/// Whole seconds, rounded up.
pub(super) fn seconds(duration: Duration) -> u64 {
    duration.as_secs().saturating_add(u64::from(duration.subsec_nanos() > 0))
}
