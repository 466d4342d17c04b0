//! The flags of `tepui chronos`, under Chronos' names where it has them, and those of Chronos that have no effect here.

use model::flags::FlagType::{Duration, Number, Path, Text};
use model::flags::{Flag, option};
use model::shared_flags::MASTER;
use scheduling::flags::{
    FAILOVER_TIMEOUT, HOSTNAME, JWT_SECRET_KEY, SSL_KEYSTORE_PATH, WEBUI_URL, ZK_SESSION_TIMEOUT,
};

/// Flags of `tepui chronos`, without those of its HTTP server and of its connection to the master.
pub const FLAGS: &[Flag] = &[
    MASTER,
    option("work_dir", Path, "Directory for the jobs and what became of their runs. Required without --zk."),
    option(
        "zk",
        Text,
        "ZooKeeper URL, for several processes that elect their leader and keep the jobs there: \
         zk://[user:password@]host1:2181,host2:2181/chronos.",
    ),
    option("zk_hosts", Text, "The hosts of --zk alone, as Chronos has them: host1:2181,host2:2181."),
    Flag::new("zk_path", Text, Some("/chronos"), "The path that belongs to --zk_hosts."),
    ZK_SESSION_TIMEOUT.aliases(&["zk_timeout"]),
    HOSTNAME,
    JWT_SECRET_KEY,
    serving::audit::FILE_FLAG,
    serving::audit::SIZE_FLAG,
    serving::client_limits::FLAG,
    Flag::new("framework_name", Text, Some("chronos"), "Name of the framework.")
        .aliases(&["mesos_framework_name"]),
    Flag::new("mesos_role", Text, Some("*"), "Role whose resources the jobs get."),
    Flag::new("mesos_user", Text, Some("root"), "User of tasks whose job names none.").aliases(&["user"]),
    FAILOVER_TIMEOUT,
    WEBUI_URL,
    Flag::new("mesos_task_cpu", Text, Some("0.1"), "CPUs of tasks whose job doesn't say."),
    Flag::new("mesos_task_mem", Text, Some("128"), "Memory of tasks whose job doesn't say, in MB."),
    Flag::new("mesos_task_disk", Text, Some("256"), "Disk of tasks whose job doesn't say, in MB."),
    Flag::new(
        "failure_retry",
        Duration,
        Some("1mins"),
        "Time between a failed run and its next try. A number alone is in milliseconds.",
    ),
    Flag::new(
        "disable_after_failures",
        Number,
        Some("0"),
        "Disable a job after so many failed runs in a row; 0 means never.",
    ),
    Flag::new(
        "lost_after",
        Duration,
        Some("10mins"),
        "Give up a run if its agent has been unreachable for this long. Jobs change it with lostAfter.",
    ),
    Flag::new("job_history_limit", Number, Some("100"), "How many outcomes of each job are remembered."),
    option(
        "http_notification_url",
        Text,
        "URL that gets a POST when runs fail or are missed, and when a job is disabled or deleted.",
    ),
    option(
        "http_notification_credentials",
        Text,
        "Login for that URL: user:password. file:///path reads it from a file.",
    ),
    option("slack_url", Text, "Webhook of Slack that gets the same as a message."),
    option("mattermost_url", Text, "Webhook of Mattermost that gets it, too."),
    option("cluster_name", Text, "Name of the cluster, which these messages begin with."),
    // Security settings must not be ignored silently.
    SSL_KEYSTORE_PATH,
];

pub const HTTP_FLAGS: &[Flag] = &serving::http_flags("4400");

/// Flags of Chronos that are accepted with a warning and have no effect.
pub const IGNORED: &[&str] = &[
    "assets_path",
    "cassandra_consistency",
    "cassandra_contact_points",
    "cassandra_keyspace",
    "cassandra_password",
    "cassandra_port",
    "cassandra_stat_count_table",
    "cassandra_table",
    "cassandra_ttl",
    "cassandra_user",
    "checkpoint",
    "decline_offer_duration",
    "default_job_owner",
    "disable_http",
    "disable_http_compression",
    "ganglia_group_prefix",
    "ganglia_host_port",
    "ganglia_reporting_interval",
    "graphite_group_prefix",
    "graphite_host_port",
    "graphite_reporting_interval",
    "http_compression",
    "http_realm",
    "https_address",
    "https_port",
    "leader_max_idle_time",
    "mail_from",
    "mail_password",
    "mail_server",
    "mail_ssl",
    "mail_user",
    "mesos_checkpoint",
    "min_revive_offers_interval",
    "raven_dsn",
    "reconciliation_interval",
    "revive_offers_for_new_jobs",
    "schedule_horizon",
    "slack_channel",
    "slack_token",
    "ssl_keystore_password",
    "task_epsilon",
    "zk_auth",
];
