//! Compose's `-t`: the grace period of the stops that one command causes. The schedulers get it with each change.

use std::time::Duration;

use anyhow::ensure;
use clap::{Arg, ArgMatches};
use client::{Chronos, Marathon};
use command_line::flags::Flags;
use model::overview::STOP_TIMEOUT_PARAMETER;
use serde_json::Value;

const NAME: &str = "stop_timeout";

pub(crate) fn stop_timeout_argument() -> Arg {
    Arg::new(NAME)
        .long("timeout")
        .short('t')
        .value_name("SECONDS")
        .value_parser(clap::value_parser!(i64))
        .allow_negative_numbers(true)
        .help("Time between the stop signal and SIGKILL. Default: each service's stop_grace_period")
}

/// Copies the argument to the flags, from which a command creates its clients.
pub(crate) fn add_to_flags(matches: &ArgMatches, flags: &mut Flags) {
    if let Ok(Some(seconds)) = matches.try_get_one::<i64>(NAME) {
        flags.values.set(NAME, seconds.to_string());
    }
}

/// Makes both clients send the timeout, if the command has one. Fails if the cluster would ignore it.
pub(super) async fn apply(
    flags: &Flags,
    marathon: &mut Marathon,
    chronos: &mut Chronos,
) -> anyhow::Result<()> {
    let Some(seconds) = flags.values.given(NAME) else { return Ok(()) };
    let timeout = grace_period(seconds.parse()?);

    let info: Value = marathon.get(&format!("/v2/info?embed={STOP_TIMEOUT_PARAMETER}")).await?;
    ensure!(
        info[STOP_TIMEOUT_PARAMETER] == true,
        "the servers are too old for --timeout; upgrade them, or leave it out and set the service's stop_grace_period"
    );

    marathon.0.set_stop_timeout(timeout);
    chronos.0.set_stop_timeout(timeout);
    Ok(())
}

/// Docker: a negative timeout is unlimited. 0 still runs the `pre_stop` hooks, which a kill without a grace period skips.
fn grace_period(seconds: i64) -> Duration {
    let millis = u32::try_from(seconds.saturating_mul(1000)).unwrap_or(u32::MAX);
    Duration::from_millis(millis.max(1).into())
}

#[cfg(test)]
mod tests {
    use model::overview::parse_stop_timeout;

    use super::*;

    #[test]
    fn schedulers_read_every_timeout() {
        let longest = u128::from(u32::MAX);
        for (seconds, millis) in [(60, 60_000), (0, 1), (-1, longest), (i64::MAX, longest)] {
            let sent = grace_period(seconds).as_millis().to_string();
            assert_eq!(parse_stop_timeout(&sent).unwrap().as_millis(), millis);
        }
    }
}
