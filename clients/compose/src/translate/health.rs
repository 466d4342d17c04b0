//! Translates `healthcheck` and the image's HEALTHCHECK.

use std::time::Duration;

use api::definition::{CheckCommand, HealthCheck};
use model::image_pull::ImageHealthcheck;

use super::deploy::is_for_swarm;
use super::service::{Service, texts};

/// Docker: the default of `interval` and `timeout`.
const DEFAULT_INTERVAL: u64 = 30;
/// Docker: the default of `start_interval`.
const DEFAULT_START_INTERVAL: u64 = 5;
/// Docker: the default of `retries`.
const DEFAULT_RETRIES: i64 = 3;

/// The image's HEALTHCHECK. Docker: each key of `healthcheck` overrides one of its settings.
fn of_image<'a>(service: &Service<'a>) -> Option<&'a ImageHealthcheck> {
    service.context.options.images.get(service.name)?.healthcheck.as_ref()
}

/// The words of `healthcheck.test`: `NONE` if the check is disabled, and empty if the file has no test.
fn own_test<'a>(service: &Service<'a>) -> Vec<&'a str> {
    match service.node.get("healthcheck") {
        Some(check) if check.flag("disable") => vec!["NONE"],
        Some(check) => texts(check, "test").map(|(word, _)| word).collect(),
        None => Vec::new(),
    }
}

/// Whether the check depends on an image about which nothing is known.
fn is_unknown(service: &Service<'_>) -> bool {
    own_test(service).is_empty() && !service.context.options.images.contains_key(service.name)
}

/// Whether a service certainly has no health check.
pub(super) fn is_missing(service: &Service<'_>) -> bool {
    !is_unknown(service) && test(service).is_none()
}

/// The command of a service's health check, if it has one.
fn test(service: &Service<'_>) -> Option<CheckCommand> {
    let mut words = own_test(service);
    if words.is_empty() {
        words.extend(of_image(service)?.test.iter().map(String::as_str));
    }
    // The first word is the form: `CMD` has a program with arguments, and `CMD-SHELL` a line for the shell.
    match words.split_first()? {
        (_, []) | (&"NONE", _) => None,
        (&"CMD", arguments) => Some(CheckCommand {
            arguments: arguments.iter().map(ToString::to_string).collect(),
            ..CheckCommand::new(arguments[0])
        }),
        (_, line) => Some(CheckCommand::new(&line.join(" "))),
    }
}

/// A duration of the health check, from the file or else the image. Docker: 0 means the default.
fn setting_seconds(service: &Service<'_>, key: &str, image_nanoseconds: u64) -> Option<u64> {
    let in_file = service.node.get("healthcheck").and_then(|check| check.get(key)?.duration());
    let in_image = Duration::from_nanos(image_nanoseconds);
    [in_file.unwrap_or_default(), in_image].into_iter().find(|duration| !duration.is_zero()).map(seconds)
}

/// The `start_period` in seconds; `None` if the service has no health check, or it is unknown.
pub(super) fn start_period(service: &Service<'_>) -> Option<u64> {
    test(service)?;
    let in_image = of_image(service).map_or(0, |image| image.start_period);
    Some(setting_seconds(service, "start_period", in_image).unwrap_or_default())
}

/// Marathon's health check for a service.
pub(super) fn check(service: &Service<'_>) -> Option<HealthCheck> {
    if is_unknown(service) {
        // Without information about the image, the deployed check stays as it is.
        return service.deployed()?.app()?.health_checks.items().first().cloned();
    }

    let check = service.node.get("healthcheck");
    if let Some(check) = check
        && own_test(service).is_empty()
        && is_missing(service)
    {
        service.warn(check, "healthcheck has no effect without a test, or a HEALTHCHECK in the image");
    }
    let command = test(service)?;

    let image = of_image(service).cloned().unwrap_or_default();
    let interval = setting_seconds(service, "interval", image.interval).unwrap_or(DEFAULT_INTERVAL);
    let timeout = setting_seconds(service, "timeout", image.timeout).unwrap_or(DEFAULT_INTERVAL);
    let start_interval =
        setting_seconds(service, "start_interval", image.start_interval).unwrap_or(DEFAULT_START_INTERVAL);
    let start_period = start_period(service).unwrap_or_default();

    let retries = match check.and_then(|check| check.get("retries")?.as_i64()) {
        Some(retries) if retries > 0 => retries,
        _ if image.retries > 0 => i64::from(image.retries),
        _ => DEFAULT_RETRIES,
    };
    // Compose never kills an unhealthy container, but Swarm does.
    let max_failures = if is_for_swarm(service.node) { retries } else { 0 };

    Some(HealthCheck {
        protocol: "COMMAND".into(),
        command: command.into(),
        interval: interval.into(),
        timeout: timeout.into(),
        // The first check is earlier than Docker's to speed up dependents, so its failure must not count.
        delay: start_interval.min(interval).into(),
        grace_period: start_period.max(interval).into(),
        max_failures: max_failures.into(),
        ..HealthCheck::default()
    })
}

/// Whole seconds, rounded up.
pub(super) fn seconds(duration: Duration) -> u64 {
    duration.as_secs().saturating_add(u64::from(duration.subsec_nanos() > 0))
}
