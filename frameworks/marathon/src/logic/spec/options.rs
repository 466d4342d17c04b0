//! Options that Marathon doesn't have. They are set by labels, because strict clients fail on unknown keys.

use std::collections::BTreeMap;
use std::time::Duration;

use api::labels::DEPLOYMENT_FAILURES_LABEL;
use api::labels::DEPLOYMENT_TIMEOUT_LABEL;
use api::labels::HEALTH_RETRIES_LABEL;
use api::labels::INSTANCES_LABEL;
use api::labels::READY_DELAY_LABEL;
use api::labels::RESTART_LABEL;
use api::labels::RESTART_WINDOW_LABEL;
use api::labels::STAND_IN_OPTION;
use api::labels::UPDATE_ORDER_LABEL;
use api::labels::UPDATE_PARALLELISM_LABEL;
use model::endpoints::PORT_VARIABLES_LABEL;
use model::image_pull::PIN_LABEL;
use model::time::{format_duration, parse_duration_or_number};
use routing::labels::RESPONSE_TIMEOUT;

const PREFIX: &str = "TEPUI_";
const DRAIN_DELAY: &str = "TEPUI_DRAIN_DELAY";
const ON_FAILURE: &str = "TEPUI_DEPLOYMENT_ON_FAILURE";
const PULL_FIRST: &str = "TEPUI_PULL_FIRST";
const NAMES: [&str; 16] = [
    INSTANCES_LABEL,
    DRAIN_DELAY,
    READY_DELAY_LABEL,
    DEPLOYMENT_TIMEOUT_LABEL,
    DEPLOYMENT_FAILURES_LABEL,
    ON_FAILURE,
    PULL_FIRST,
    PIN_LABEL,
    PORT_VARIABLES_LABEL,
    RESTART_LABEL,
    RESTART_WINDOW_LABEL,
    HEALTH_RETRIES_LABEL,
    UPDATE_PARALLELISM_LABEL,
    UPDATE_ORDER_LABEL,
    STAND_IN_OPTION,
    RESPONSE_TIMEOUT,
];

/// The longest time between the notice to load balancers and the KILL.
pub(crate) const MAX_DRAIN_DELAY: Duration = Duration::from_secs(86_400);

/// The longest time that a new instance must run before it replaces an old one.
pub(crate) const MAX_READY_DELAY: Duration = Duration::from_secs(86_400);

const MAX_DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(30 * 86_400);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// How long an instance keeps serving after load balancers were informed that it will be killed.
    pub drain_delay: Option<Duration>,
    /// How long a new instance must run before it replaces an old one.
    pub ready_delay: Option<Duration>,
    /// A deployment is aborted if the app takes longer.
    pub deployment_timeout: Option<Duration>,
    /// A deployment is aborted if more launches of the app fail.
    pub deployment_failures: Option<u32>,
    pub on_failure: OnFailure,
    pub restart: RestartPolicy,
    /// The restart attempts are counted anew after this time.
    pub restart_window: Option<Duration>,
    /// Failures in a row after which an instance is unhealthy, if its check never kills it.
    pub health_retries: Option<u32>,
    /// How many instances are replaced at a time; 0 means all. It overrides `upgradeStrategy`.
    pub update_parallelism: Option<u32>,
    /// Whether these stop before their replacements start. By default only a single instance does.
    pub stops_first: Option<bool>,
    /// Whether old instances stay until their agents have the new images; by default they do.
    pub pull_first: Option<bool>,
    /// Whether all instances of a version run one digest; by default they do.
    pub pin_images: Option<bool>,
    /// Whether it gets stand-ins while its hosts are dead; by default a stateless site does.
    pub stand_in: Option<bool>,
}

/// Which instances are launched again after they exit. By default all are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestartPolicy {
    pub is_success_final: bool,
    /// Restarts per instance.
    pub max_attempts: Option<u32>,
}

/// The action after a deployment was aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnFailure {
    /// Its apps return to their previous goals.
    #[default]
    RollBack,
    /// Its apps stay as they are.
    Pause,
}

impl Options {
    /// Reads an app's labels. The error has the first invalid label, and the reason.
    pub fn read(labels: &BTreeMap<String, String>) -> Result<Options, (String, String)> {
        let mut options = Options::default();
        for (name, value) in labels.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
            let read = match name.as_str() {
                DRAIN_DELAY => time(value, MAX_DRAIN_DELAY).map(|delay| options.drain_delay = Some(delay)),
                READY_DELAY_LABEL => {
                    time(value, MAX_READY_DELAY).map(|delay| options.ready_delay = Some(delay))
                }
                DEPLOYMENT_TIMEOUT_LABEL => time(value, MAX_DEPLOYMENT_TIMEOUT)
                    .map(|timeout| options.deployment_timeout = Some(timeout)),
                DEPLOYMENT_FAILURES_LABEL => {
                    number(value).map(|limit| options.deployment_failures = Some(limit))
                }
                ON_FAILURE => on_failure(value).map(|action| options.on_failure = action),
                PIN_LABEL => boolean(value).map(|is_on| options.pin_images = Some(is_on)),
                STAND_IN_OPTION => boolean(value).map(|is_on| options.stand_in = Some(is_on)),
                PULL_FIRST => boolean(value).map(|is_on| options.pull_first = Some(is_on)),
                RESTART_LABEL => restart(value).map(|policy| options.restart = policy),
                RESTART_WINDOW_LABEL => {
                    time(value, MAX_DEPLOYMENT_TIMEOUT).map(|window| options.restart_window = Some(window))
                }
                HEALTH_RETRIES_LABEL => number(value).map(|retries| options.health_retries = Some(retries)),
                UPDATE_PARALLELISM_LABEL => {
                    number(value).map(|batch| options.update_parallelism = Some(batch))
                }
                UPDATE_ORDER_LABEL => stops_first(value).map(|stops| options.stops_first = Some(stops)),
                // `scheduling` reads the first, which jobs have too, and `routing` the second.
                PORT_VARIABLES_LABEL | RESPONSE_TIMEOUT => Ok(()),
                _ => Err(format!("there is no such option; valid options are {}", NAMES.join(", "))),
            };
            read.map_err(|why| (name.clone(), why))?;
        }
        Ok(options)
    }
}

fn number(text: &str) -> Result<u32, String> {
    text.trim().parse().map_err(|_| format!("'{text}' is not a whole number"))
}

fn boolean(text: &str) -> Result<bool, String> {
    let parsed = text.trim().to_ascii_lowercase().parse();
    parsed.map_err(|_| format!("must be 'true' or 'false', not '{text}'"))
}

/// Parses a restart policy in Docker's notation, `CONDITION[:ATTEMPTS]`.
fn restart(text: &str) -> Result<RestartPolicy, String> {
    let mut parts = text.splitn(2, ':');
    let condition = parts.next().unwrap_or_default().trim().to_ascii_lowercase();
    // Docker: 0 means no limit.
    let max_attempts = parts.next().map(number).transpose()?.filter(|limit| *limit > 0);
    match condition.as_str() {
        "always" => Ok(RestartPolicy { is_success_final: false, max_attempts }),
        "on-failure" => Ok(RestartPolicy { is_success_final: true, max_attempts }),
        "no" => Ok(RestartPolicy { is_success_final: true, max_attempts: Some(0) }),
        _ => Err(format!("must be 'always', 'no', 'on-failure' or 'on-failure:ATTEMPTS', not '{text}'")),
    }
}

fn stops_first(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "stop-first" => Ok(true),
        "start-first" => Ok(false),
        _ => Err(format!("must be 'stop-first' or 'start-first', not '{text}'")),
    }
}

fn on_failure(text: &str) -> Result<OnFailure, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "rollback" => Ok(OnFailure::RollBack),
        "pause" => Ok(OnFailure::Pause),
        _ => Err(format!("must be 'rollback' or 'pause', not '{text}'")),
    }
}

/// Parses a number of seconds, or a duration such as `5mins`.
fn time(text: &str, max: Duration) -> Result<Duration, String> {
    let time = parse_duration_or_number(text, "secs")?;
    if time > max { Err(format!("'{text}' is more than {}", format_duration(max))) } else { Ok(time) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, value: &str) -> Result<Options, (String, String)> {
        Options::read(&[(name.to_owned(), value.to_owned()), ("tier".to_owned(), "1".to_owned())].into())
    }

    #[test]
    fn options_are_parsed_from_labels() {
        for (value, seconds) in [("0", 0), (" 30", 30), ("2mins", 120)] {
            let delay = Some(Duration::from_secs(seconds));
            assert_eq!(read(DRAIN_DELAY, value).unwrap().drain_delay, delay, "{value}");
        }
        assert_eq!(read(ON_FAILURE, "Pause").unwrap().on_failure, OnFailure::Pause);
        assert_eq!(read(DEPLOYMENT_FAILURES_LABEL, "3").unwrap().deployment_failures, Some(3));
        assert_eq!(read("TEPUI_RESPONSE_TIMEOUT", "10mins"), Ok(Options::default()));
        assert_eq!(read("tepui_drain", "x"), Ok(Options::default()));
    }

    #[test]
    fn invalid_option_labels_are_reported() {
        for (name, value, expect) in [
            (DRAIN_DELAY, "soon", "'soon' is not a duration"),
            (DRAIN_DELAY, "-1", "not a duration"),
            (DRAIN_DELAY, "2days", "'2days' is more than 1days"),
            (DEPLOYMENT_TIMEOUT_LABEL, "100days", "more than 30days"),
            (DEPLOYMENT_FAILURES_LABEL, "few", "not a whole number"),
            (ON_FAILURE, "stop", "must be 'rollback' or 'pause', not 'stop'"),
            (PULL_FIRST, "no", "must be 'true' or 'false', not 'no'"),
            (
                "TEPUI_DRAIN",
                "1",
                "there is no such option; valid options are TEPUI_INSTANCES, TEPUI_DRAIN_DELAY",
            ),
        ] {
            let (label, why) = read(name, value).unwrap_err();
            assert!(label == name && why.contains(expect), "{name}={value}: {why}");
        }
    }
}
