//! The flags of `tepui app create` and `update` that define a health check. They have the names of Docker's.

use std::time::Duration;

use api::definition::{AppDefinition, CheckCommand, HealthCheck, Network};
use model::flags::{BadFlag, Setting, invalid_flag};

model::flags! {
    /// Flags that set the health check of an app.
    pub struct HealthFlags {
        /// Health check: a shell command that runs in each instance and must exit with 0. 'none' removes all checks.
        health_cmd: Option<String>,
        /// Health check: a path for HTTP requests, such as /healthz. The status must be between 200 and 399.
        health_path: Option<String>,
        /// Port in the container for --health_path; alone, a health check by TCP connections. Default: the app's first
        /// port.
        health_port: Option<u16>,
        /// Time between two health checks, in whole seconds. Default: 5secs.
        health_interval: Option<Duration>,
        /// Timeout of a health check, in whole seconds. Default: 20secs.
        health_timeout: Option<Duration>,
        /// Number of failed health checks in a row after which an instance is replaced; 0 means never. Default: 3.
        health_retries: Option<u32>,
        /// Time after an instance's start in which failed health checks don't count, until one has passed. Default:
        /// 5mins.
        health_start_period: Option<Duration>,
    }
}

/// Changes of an app's first health check.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct HealthChange {
    removes_all: bool,
    /// The fields that flags set. It has a protocol if they say what to probe.
    check: HealthCheck,
}

impl HealthChange {
    pub fn read(flags: &HealthFlags) -> Result<HealthChange, BadFlag> {
        let mut change = HealthChange::default();
        let path = flags.health_path.text().map(str::trim);
        let port = flags.health_port.get()?;
        match flags.health_cmd.text().map(str::trim) {
            Some(_) if path.is_some() || port.is_some() => {
                return Err(flags
                    .health_cmd
                    .invalid("use either this flag, or --health_path and --health_port"));
            }
            Some("") => return Err(flags.health_cmd.invalid("expected a command, or none")),
            Some(line) if line.eq_ignore_ascii_case("none") => change.removes_all = true,
            Some(line) => {
                change.check.protocol = "COMMAND".into();
                change.check.command = CheckCommand::new(line).into();
            }
            None if path.is_some_and(|path| !path.starts_with('/')) => {
                return Err(flags
                    .health_path
                    .invalid("expected a path that begins with /, such as /healthz"));
            }
            None if port == Some(0) => {
                return Err(flags.health_port.invalid("expected a port from 1 to 65535"));
            }
            None if path.is_some() || port.is_some() => {
                // The agent checks from within the container's network, which works in every kind of network.
                change.check.protocol = if path.is_some() { "MESOS_HTTP" } else { "MESOS_TCP" }.into();
                change.check.path = path.into();
                change.check.port = port.into();
            }
            None => {}
        }

        change.check.interval = seconds(&flags.health_interval, 1)?.into();
        change.check.timeout = seconds(&flags.health_timeout, 1)?.into();
        change.check.grace_period = seconds(&flags.health_start_period, 0)?.into();
        change.check.max_failures = flags.health_retries.get()?.into();
        Ok(change)
    }

    /// Writes the check into a definition. `current` is the deployed app. Fails if there is no check to change.
    pub fn apply(&self, definition: &mut AppDefinition, current: &AppDefinition) -> Result<(), BadFlag> {
        if *self == HealthChange::default() {
            return Ok(());
        }
        if self.check.path.is_set() && !self.check.port.is_set() && lacks_port(definition, current) {
            let why = "the app has no port in its overlay network; give --health_port as well";
            return Err(invalid_flag("health_path", self.check.path.as_str(), why));
        }

        let checks = definition.health_checks.edit_from(&current.health_checks);
        if self.removes_all {
            checks.clear();
        }
        if self.check.protocol.is_set() {
            match checks.first_mut() {
                Some(check) => check.clear_probe(),
                // Marathon's defaults of 60 and 15 seconds would make each deployment wait for a minute.
                None => {
                    checks.push(HealthCheck {
                        interval: 5.into(),
                        delay: 0.into(),
                        ..HealthCheck::default()
                    });
                }
            }
        }

        match checks.first_mut() {
            Some(check) => check.overwrite(&self.check),
            // Only `--health_cmd=none` was given.
            None if self.check == HealthCheck::default() => {}
            None => {
                let why = "the app has no health check to modify; create one with this flag, --health_path \
                           or --health_port";
                return Err(invalid_flag("health_cmd", "", why));
            }
        }
        Ok(())
    }
}

/// Whether an app is in an overlay network without a first port. Elsewhere Marathon assigns one.
fn lacks_port(definition: &AppDefinition, current: &AppDefinition) -> bool {
    let container = definition.container.or(&current.container).get();
    let first_mapping = container.and_then(|container| container.port_mappings.items().first());
    let has_port =
        first_mapping.is_some_and(|port| port.container_port.get() > Some(&0) || port.host_port.is_set());
    definition.networks.or(&current.networks).items().first().is_some_and(Network::is_overlay) && !has_port
}

fn seconds(flag: &Setting<Option<Duration>>, min_seconds: u64) -> Result<Option<u64>, BadFlag> {
    match flag.get()? {
        Some(time) if time.subsec_nanos() > 0 || time.as_secs() < min_seconds => {
            Err(flag.invalid(format!("expected whole seconds, at least {min_seconds}")))
        }
        time => Ok(time.map(|time| time.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use command_line::flags::Flags;
    use model::flags::FlagValues;
    use serde_json::{Value, json};

    use super::*;

    fn checks(pairs: &[(&str, &str)], current: &Value) -> Result<Value, BadFlag> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, text)| values.set(name, *text));
        let change = HealthChange::read(&Flags { values, ..Flags::default() }.typed())?;
        let mut definition = AppDefinition::default();
        change.apply(&mut definition, &AppDefinition::from_json(&json!({ "healthChecks": current })))?;
        Ok(definition.health_checks.to_json().unwrap_or_default())
    }

    #[test]
    fn flags_change_only_their_part_of_a_check() {
        let http = checks(&[("health_path", "/up"), ("health_retries", "1")], &Value::Null).unwrap();
        let expected = json!([{
            "protocol": "MESOS_HTTP", "path": "/up", "intervalSeconds": 5, "delaySeconds": 0, "maxConsecutiveFailures": 1,
        }]);
        assert_eq!(http, expected);
        let tcp = checks(&[("health_port", "5432"), ("health_interval", "1mins")], &http).unwrap();
        let expected = json!([{
            "protocol": "MESOS_TCP", "port": 5432, "intervalSeconds": 60, "delaySeconds": 0, "maxConsecutiveFailures": 1,
        }]);
        assert_eq!(tcp, expected);
        assert_eq!(checks(&[("health_timeout", "2secs")], &tcp).unwrap()[0]["port"], 5432);
        assert_eq!(checks(&[("health_cmd", "true")], &tcp).unwrap()[0]["command"]["value"], "true");
        assert_eq!(checks(&[("health_cmd", "NONE")], &tcp).unwrap(), json!([]));
        assert_eq!(checks(&[], &tcp).unwrap(), Value::Null);
    }

    #[test]
    fn incomplete_and_conflicting_flags_are_refused() {
        for pairs in [
            &[("health_interval", "5secs")][..],
            &[("health_cmd", "true"), ("health_port", "80")],
            &[("health_path", "up")],
            &[("health_port", "0")],
            &[("health_port", "80"), ("health_timeout", "500ms")],
        ] {
            assert!(checks(pairs, &Value::Null).is_err(), "{pairs:?}");
        }
        let mut app = json!({"networks": [{"mode": "container", "name": "shop"}]});
        assert!(lacks_port(&AppDefinition::default(), &AppDefinition::from_json(&app)));
        app["container"] = json!({"portMappings": [{"containerPort": 80}]});
        assert!(!lacks_port(&AppDefinition::default(), &AppDefinition::from_json(&app)));
    }
}
