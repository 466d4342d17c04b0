//! Configuration of the Chronos scheduler, parsed from flags.

use std::time::Duration;

use model::Milli;
use model::flags::BadFlag;
use scheduling::{ServiceConfig, ServiceDefaults, duration_flag};
use sdk::http::HttpClient;

use super::Flags;
use super::notifier::Webhooks;
use crate::api::schema::Defaults;
use crate::logic::Settings;

const DEFAULTS: ServiceDefaults = ServiceDefaults { realm: "Chronos", records: "jobs" };

#[derive(Clone, Debug)]
pub struct Config {
    pub service: ServiceConfig,
    pub defaults: Defaults,
    pub settings: Settings,
    /// Webhooks for notifications about failures.
    pub webhooks: Webhooks,
}

impl Config {
    /// Reads the flags. `client` connects to the masters, with the credentials of `principal` if there is one. The
    /// error names the invalid flag.
    pub fn from_flags(
        flags: &Flags,
        client: HttpClient,
        principal: Option<String>,
    ) -> Result<Config, BadFlag> {
        let service = ServiceConfig::from_flags(&flags.service(), client, principal, DEFAULTS)?;
        let settings = Settings {
            role: service.role.clone(),
            user: service.user.clone(),
            retry_delay: duration_flag(&flags.failure_retry, Duration::from_millis(1))?,
            disable_after_failures: flags.disable_after_failures.get()?,
            lost_after: duration_flag(&flags.lost_after, Duration::from_secs(1))?,
            history_limit: flags.job_history_limit.get()?,
            is_rehearsal: false,
        };
        let defaults = Defaults {
            cpus: flags.mesos_task_cpu.parse(amount)?,
            mem: flags.mesos_task_mem.parse(amount)?,
            disk: flags.mesos_task_disk.parse(amount)?,
        };
        Ok(Config { webhooks: Webhooks::from_flags(flags)?, service, defaults, settings })
    }

    /// Turns off schedules, dependencies and notifications, for a rehearsal of a restore.
    pub fn make_rehearsal(&mut self) {
        self.settings.is_rehearsal = true;
        self.webhooks = Webhooks::default();
    }
}

fn amount(text: &str) -> Result<Milli, &'static str> {
    let amount = text.trim().parse().ok().and_then(Milli::from_f64).filter(|amount| *amount >= Milli::ZERO);
    amount.ok_or("expected a number, such as 0.5")
}

#[cfg(test)]
mod tests {
    use model::flags::{FlagGroup as _, FlagValues};

    use super::*;
    use crate::service::flags::IGNORED;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, BadFlag> {
        let mut values = FlagValues::default();
        values.set("work_dir", "/var/lib/chronos");
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&Flags::from(&values), HttpClient::new(), None)
    }

    #[test]
    fn defaults_match_chronos() {
        let config = with(&[]).unwrap();
        assert_eq!((config.service.http.port, config.service.framework_name.as_str()), (4400, "chronos"));
        assert_eq!(config.defaults, Defaults::default());
        assert_eq!(config.settings.retry_delay, Duration::from_secs(60));
        let old = with(&[("failure_retry", "5000"), ("mesos_task_mem", "64")]).unwrap();
        assert_eq!(old.settings.retry_delay, Duration::from_secs(5));
        assert_eq!(old.defaults.mem, Milli::from_millis(64_000));
    }

    #[test]
    fn zookeeper_is_configured_in_either_form() {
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
    fn a_rehearsal_has_no_webhooks() {
        let mut config = with(&[("slack_url", "https://chat.example/hook")]).unwrap();
        let has_webhook = |config: &Config| format!("{:?}", config.webhooks).contains("chat.example");
        assert!(has_webhook(&config));
        config.make_rehearsal();
        assert!(config.settings.is_rehearsal && !has_webhook(&config));
    }

    #[test]
    fn flag_names_are_unique() {
        let all = Flags::table().iter();
        let mut names: Vec<&str> =
            all.flat_map(|flag| std::iter::once(flag.name).chain(flag.aliases.iter().copied())).collect();
        names.extend(IGNORED);
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
    }
}
