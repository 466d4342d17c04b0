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
pub(super) const PRODUCTION: [(&str, &str); 6] = [
    ("container_logger", "rotate"),
    ("enforce_team_disk_quota", "true"),
    (
        "image_gc_config",
        r#"{"image_disk_headroom":0.15,"image_disk_watch_interval":{"nanoseconds":60000000000}}"#,
    ),
    ("pulls_keep_min_free_disk", "true"),
    ("refused_rate_limit", "100/10mins"),
    ("restricted_rate_limit", "6000/1mins"),
];

pub(super) fn find(defaults: &[(&str, &'static str)], flag: &Flag) -> Option<&'static str> {
    defaults.iter().find(|(name, _)| *name == flag.name).map(|(_, value)| *value)
}

/// Sets the flags of a component's `table` that the operator has not given.
pub fn apply(defaults: Defaults, table: &[Flag], values: &mut FlagValues) {
    for flag in table {
        let given = values.given(flag.name);
        let server = find(&SERVER, flag).filter(|_| given.is_none_or(str::is_empty));
        let production =
            find(&PRODUCTION, flag).filter(|_| defaults == Defaults::Production && given.is_none());
        if let Some(value) = server.or(production) {
            values.set(flag.name, value);
        }
    }
}
