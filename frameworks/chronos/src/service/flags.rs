//! The flags of `tepui chronos`, under Chronos' names where it has them, and those of Chronos that have no effect here.

use std::path::PathBuf;
use std::time::Duration;

use model::shared_flags as shared;
use scheduling::flags::{
    AcceptEmptyStore, FailoverTimeout, ServiceFlags, SslKeystorePath, WebuiUrl, ZkSessionTimeout,
};
use security::flags::ConnectionFlags;
use serving::audit::AuditFlags;
use serving::client_limits::RateLimitFlags;
use serving::{HostFlags, HttpAddressFlag, HttpFlags};

model::flags! {
    /// Flags of `tepui chronos`, without those for its authentication at the master.
    pub struct Flags {
        master: shared::Master,
        /// Directory for jobs and their run history. Required without --zk.
        work_dir: Option<PathBuf>,
        /// ZooKeeper URL for high availability, used for leader election and to store jobs:
        /// zk://[user:password@]host1:2181,host2:2181/chronos.
        zk: Option<String>,
        /// ZooKeeper hosts, Chronos' alternative to --zk: host1:2181,host2:2181.
        zk_hosts: Option<String>,
        /// ZooKeeper path to use with --zk_hosts.
        zk_path: String = "/chronos",
        zk_session_timeout | zk_timeout: ZkSessionTimeout,
        accept_empty_store: AcceptEmptyStore,
        host: HostFlags,
        audit: AuditFlags,
        rate_limit: RateLimitFlags,
        /// Name of the framework.
        framework_name | mesos_framework_name: String = "chronos",
        /// Role in which jobs run.
        mesos_role: String = "*",
        /// Default user that runs tasks.
        mesos_user | user: String = "root",
        failover_timeout: FailoverTimeout,
        webui_url: WebuiUrl,
        /// Default CPUs of a job.
        mesos_task_cpu: String = "0.1",
        /// Default memory of a job, in MB.
        mesos_task_mem: String = "128",
        /// Default disk space of a job, in MB.
        mesos_task_disk: String = "256",
        /// Delay before a failed run is retried. Plain numbers are milliseconds.
        failure_retry: Duration = "1mins",
        /// Disable a job after this many consecutive failed runs; 0 means never.
        disable_after_failures: u64 = "0",
        /// Mark a run as lost if its agent has been unreachable for this long. Jobs override it with lostAfter.
        lost_after: Duration = "10mins",
        /// Number of runs to keep in each job's history.
        job_history_limit: usize = "100",
        /// Webhook URL that receives a POST when runs fail or are missed, and when a job is disabled or deleted.
        http_notification_url: Option<String>,
        /// Credentials for --http_notification_url: user:password. file:///path reads them from a file.
        http_notification_credentials: Option<String>,
        /// Slack webhook URL for the same notifications.
        slack_url: Option<String>,
        /// Mattermost webhook URL for the same notifications.
        mattermost_url: Option<String>,
        /// Cluster name with which notifications are prefixed.
        cluster_name: Option<String>,
        // Security settings must not be ignored silently.
        ssl_keystore_path: SslKeystorePath,
        address: HttpAddressFlag,
        /// Port to listen on; 0 picks a free port.
        http_port: u16 = "4400",
        connection: ConnectionFlags,
        http: HttpFlags,
    }
}

impl Flags {
    pub fn service(&self) -> ServiceFlags<'_> {
        ServiceFlags {
            master: &self.master,
            work_dir: &self.work_dir,
            zk: &self.zk,
            zk_hosts: &self.zk_hosts,
            zk_path: &self.zk_path,
            zk_session_timeout: &self.zk_session_timeout,
            accept_empty_store: &self.accept_empty_store,
            framework_name: &self.framework_name,
            mesos_role: &self.mesos_role,
            mesos_user: &self.mesos_user,
            failover_timeout: &self.failover_timeout,
            webui_url: &self.webui_url,
            ssl_keystore_path: &self.ssl_keystore_path,
            audit: &self.audit,
            http: &self.http,
            http_port: &self.http_port,
        }
    }
}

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
];
