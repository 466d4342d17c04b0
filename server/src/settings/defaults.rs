//! The defaults in which a cluster of `tepui server` differs from the separate daemons.

use cluster::Defaults;
use model::flags::{Flag, FlagValues};

/// The defaults of every server, which also replace an empty value.
pub(super) const SERVER: [(&str, &str); 5] = [
    ("gpu_scheduling_behavior", "restricted"),
    ("ingress_http_port", "80"),
    ("ingress_https_port", "443"),
    // ZooKeeper's load is light, so these trade peak throughput for a faster start and less memory.
    ("java_options", "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xms32m"),
    // The supervisor reports problems; ZooKeeper's warnings repeat them with stack traces.
    ("zookeeper_log_level", "error"),
];

/// `--defaults=production`, for each component that has the flag.
pub(super) const PRODUCTION: [(&str, &str); 10] = [
    ("container_logger", "rotate"),
    ("enforce_min_free_disk", "true"),
    ("enforce_team_disk_quota", "true"),
    ("host_access", "paths,capabilities,privileged,devices,namespaces"),
    (
        "image_gc_config",
        r#"{"image_disk_headroom":0.15,"image_disk_watch_interval":{"nanoseconds":60000000000}}"#,
    ),
    ("ingress_wait", INGRESS_WAIT),
    ("pulls_keep_min_free_disk", "true"),
    ("refused_rate_limit", "100/10mins"),
    ("restricted_rate_limit", "6000/1mins"),
    ("stand_ins", "true"),
];

/// The default of `--ingress_wait` in production and in `tepui dev`.
pub const INGRESS_WAIT: &str = "20secs";

/// The agent's flags that take the place of a word in the default of `--host_access`.
const HOST_LIMITS: [(&str, &str); 8] = [
    ("host_path_volume_dirs", "paths"),
    ("host_path_volume_force_creation", "paths"),
    ("bounding_capabilities", "capabilities"),
    ("effective_capabilities", "capabilities"),
    ("allow_privileged", "privileged"),
    ("task_devices", "devices"),
    ("disallow_sharing_agent_ipc_namespace", "namespaces"),
    ("disallow_sharing_agent_pid_namespace", "namespaces"),
];

/// Removes the words from the default of `--host_access` that a flag given by the operator already limits.
fn narrow_host_access(default: &str, values: &FlagValues) -> String {
    let is_kept = |word: &&str| {
        !HOST_LIMITS.iter().any(|(flag, limited)| limited == word && values.given(flag).is_some())
    };
    default.split(',').filter(is_kept).collect::<Vec<_>>().join(",")
}

pub(super) fn find(defaults: &[(&str, &'static str)], flag: &Flag) -> Option<&'static str> {
    defaults.iter().find(|(name, _)| *name == flag.name).map(|(_, value)| *value)
}

/// Sets the flags of a component's `table` that the operator has not given.
pub fn apply(defaults: Defaults, table: &[Flag], values: &mut FlagValues) {
    for flag in table {
        let operator_value = values.given(flag.name);
        let server_default =
            if operator_value.is_none_or(str::is_empty) { find(&SERVER, flag) } else { None };
        let production_default = if defaults == Defaults::Production && operator_value.is_none() {
            find(&PRODUCTION, flag)
        } else {
            None
        };
        if let Some(value) = server_default.or(production_default) {
            let value =
                if flag.name == "host_access" { narrow_host_access(value, values) } else { value.to_owned() };
            values.set(flag.name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagGroup as _;

    use super::*;

    #[test]
    fn production_stops_disk_writers_and_lets_requests_wait_whatever_else_is_stored() {
        let preset = |stored: &str, given: &[(&str, &str)]| {
            let settings: cluster::Settings = serde_json::from_str(stored).unwrap();
            let mut values = FlagValues::default();
            given.iter().for_each(|(name, value)| values.set(name, *value));
            apply(settings.defaults, agent::Flags::table(), &mut values);
            apply(settings.defaults, gateway::Flags::table(), &mut values);

            let stops_writers = agent::Flags::from(&values).enforce_min_free_disk.get().unwrap();
            (stops_writers, gateway::Flags::from(&values).ingress.ingress_wait.get().unwrap().as_secs())
        };

        let production = r#"{"defaults": "production"}"#;
        let given = [("enforce_min_free_disk", "false"), ("ingress_wait", "0secs")];
        assert_eq!(preset(production, &[]), (true, 20));
        assert_eq!(preset(production, &given), (false, 0));
        assert_eq!(preset(r#"{"stops_disk_writers": true, "lets_requests_wait": true}"#, &[]), (false, 0));
    }

    #[test]
    fn hosts_of_level_1_are_told_to_apply_the_whole_preset() {
        let settings: cluster::Settings = serde_json::from_str(r#"{"stops_disk_writers": false}"#).unwrap();
        let written = serde_json::to_value(settings).unwrap();
        assert_eq!([&written["stops_disk_writers"], &written["lets_requests_wait"]], [true, true]);
    }

    #[test]
    fn an_agents_own_flags_narrow_the_default_host_access() {
        let mut values = FlagValues::default();
        values.set("host_path_volume_dirs", "/srv");
        values.set("allow_privileged", "false");
        apply(Defaults::Legacy, agent::Flags::table(), &mut values);
        assert_eq!(values.given("host_access"), None);
        apply(Defaults::Production, agent::Flags::table(), &mut values);
        assert_eq!(values.given("host_access"), Some("capabilities,devices,namespaces"));
    }
}
