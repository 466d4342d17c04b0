//! Configuration of the Chronos scheduler, parsed from flags.

use std::time::Duration;

use model::Milli;
use model::flags::{BadFlag, FlagValues, invalid_flag};
use scheduling::{ServiceConfig, ServiceDefaults, duration_flag};
use sdk::http::HttpClient;

use super::notifier::Webhooks;
use crate::api::schema::Defaults;
use crate::logic::Settings;

const DEFAULTS: ServiceDefaults = ServiceDefaults {
    realm: "Chronos",
    framework_name: "chronos",
    records: "jobs",
    path_flag: "zk_path",
    refused: &[],
};

#[derive(Clone, Debug)]
pub struct Config {
    /// Settings that all schedulers have.
    pub service: ServiceConfig,
    pub defaults: Defaults,
    /// Settings of the logic.
    pub settings: Settings,
    /// Webhooks for notifications about failures.
    pub webhooks: Webhooks,
}

impl Config {
    /// Reads [`FLAGS`](super::FLAGS) and [`HTTP_FLAGS`](super::HTTP_FLAGS). `client` connects to the masters, with the
    /// credentials of `principal` if there is one. The error names the invalid flag.
    pub fn from_flags(
        values: &FlagValues,
        client: HttpClient,
        principal: Option<String>,
    ) -> Result<Config, BadFlag> {
        let service = ServiceConfig::from_flags(values, client, principal, DEFAULTS)?;
        let time = |name: &str, unit, default| -> Result<Duration, BadFlag> {
            Ok(duration_flag(values, name, unit)?.unwrap_or(default))
        };
        let settings = Settings {
            role: service.role.clone(),
            user: service.user.clone(),
            retry_delay: time("failure_retry", Duration::from_millis(1), Duration::from_secs(60))?,
            disable_after_failures: values.number("disable_after_failures")?.unwrap_or(0),
            lost_after: time("lost_after", Duration::from_secs(1), Duration::from_secs(600))?,
            history_limit: values.number("job_history_limit")?.unwrap_or(100),
        };
        let defaults = Defaults {
            cpus: amount(values, "mesos_task_cpu")?.unwrap_or(Defaults::default().cpus),
            mem: amount(values, "mesos_task_mem")?.unwrap_or(Defaults::default().mem),
            disk: amount(values, "mesos_task_disk")?.unwrap_or(Defaults::default().disk),
        };
        Ok(Config { webhooks: Webhooks::from_flags(values)?, service, defaults, settings })
    }
}

fn amount(values: &FlagValues, name: &str) -> Result<Option<Milli>, BadFlag> {
    let Some(text) = values.text(name) else { return Ok(None) };
    let amount = text.trim().parse().ok().and_then(Milli::from_f64).filter(|amount| *amount >= Milli::ZERO);
    amount.map(Some).ok_or_else(|| invalid_flag(name, text, "expected a number, such as 0.5"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::flags::{FLAGS, HTTP_FLAGS, IGNORED};

    fn with(pairs: &[(&str, &str)]) -> Result<Config, BadFlag> {
        let mut values = FlagValues::defaults(&[FLAGS, HTTP_FLAGS].concat());
        values.set("work_dir", "/var/lib/chronos");
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&values, HttpClient::new(), None)
    }

    #[test]
    fn defaults_are_those_of_chronos() {
        let config = with(&[]).unwrap();
        assert_eq!((config.service.http.port, config.service.framework_name.as_str()), (4400, "chronos"));
        assert_eq!(config.defaults, Defaults::default());
        assert_eq!(config.settings.retry_delay, Duration::from_secs(60));
        let old = with(&[("failure_retry", "5000"), ("mesos_task_mem", "64")]).unwrap();
        assert_eq!(old.settings.retry_delay, Duration::from_secs(5));
        assert_eq!(old.defaults.mem, Milli::from_millis(64_000));
    }

    #[test]
    fn the_ensemble_is_named_in_either_way() {
        let zk = |pairs: &[(&str, &str)]| with(pairs).unwrap().service.zk.map(|zk| zk.to_string());
        let expected = zk(&[("zk", "zk://localhost:2181/chronos/state")]);
        assert!(expected.is_some());
        assert_eq!(zk(&[("zk_hosts", "localhost:2181"), ("zk_path", "/chronos/state")]), expected);
        assert_eq!(zk(&[("zk_hosts", "zk://localhost:2181/mesos"), ("zk_path", "/chronos/state")]), expected);
        assert_eq!(zk(&[]), None);
    }

    #[test]
    fn unusable_values_name_the_flag() {
        for (name, value) in [
            ("failure_retry", "soon"),
            ("mesos_task_cpu", "many"),
            ("mesos_task_mem", "-1"),
            ("http_notification_url", "example.org"),
            ("http_notification_credentials", "me"),
            ("ssl_keystore_path", "/x"),
            ("work_dir", ""),
        ] {
            assert_eq!(with(&[(name, value)]).unwrap_err().flag, name, "{name}={value}");
        }
    }

    #[test]
    fn no_name_stands_twice() {
        let all = FLAGS.iter().chain(HTTP_FLAGS);
        let mut names: Vec<&str> =
            all.flat_map(|flag| std::iter::once(flag.name).chain(flag.aliases.iter().copied())).collect();
        names.extend(IGNORED);
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
    }
}
