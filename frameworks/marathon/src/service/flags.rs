//! The flags of `tepui marathon`, under Marathon's names, and those of Marathon that have no effect here.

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
    /// Flags of `tepui marathon`, without those for its authentication at the master.
    pub struct Flags {
        master: shared::Master,
        /// Directory for the apps and their instances. Required without --zk.
        work_dir: Option<PathBuf>,
        /// ZooKeeper URL for high availability, used for leader election and to store apps:
        /// zk://[user:password@]host1:2181,host2:2181/marathon.
        zk: Option<String>,
        /// ZooKeeper hosts, Marathon 0.8's alternative to --zk: host1:2181,host2:2181.
        zk_hosts: Option<String>,
        /// ZooKeeper path to use with --zk_hosts.
        zk_state: String = "/marathon",
        zk_session_timeout: ZkSessionTimeout,
        accept_empty_store: AcceptEmptyStore,
        host: HostFlags,
        audit: AuditFlags,
        rate_limit: RateLimitFlags,
        /// Name of the framework.
        framework_name: String = "marathon",
        /// Role in which apps run. With *, apps with persistent volumes use the role marathon.
        mesos_role: String = "*",
        /// With top, new top-level groups get enforceRole: their apps run in the role named after the group.
        new_group_enforce_role: String = "off",
        /// Comma-separated default for acceptedResourceRoles: *, the role in --mesos_role, or both. Default: both.
        default_accepted_resource_roles: Option<String>,
        /// Default for acceptedResourceRoles as a keyword: any (both roles), unreserved (*) or reserved.
        accepted_resource_roles_default_behavior: Option<String>,
        /// With restricted, agents that have GPUs run only apps with gpus; with unrestricted, all apps.
        gpu_scheduling_behavior: String = "restricted",
        /// Default user that runs tasks.
        mesos_user: String = "root",
        /// Prefix for the environment variables HOST, PORT, PORTS and PORT0 of tasks.
        env_vars_prefix: Option<String>,
        failover_timeout: FailoverTimeout,
        webui_url: WebuiUrl,
        /// URL of the master's web page, as /v2/info shows it. Default: the leading master's URL.
        mesos_leader_ui_url: Option<String>,
        /// How long instances with ports keep serving after they are removed from load balancers; 0 kills them
        /// immediately. Plain numbers are seconds. Apps override it with the label TEPUI_DRAIN_DELAY.
        drain_delay: Duration = "5secs",
        /// How long a new instance must run in a rolling update before an old one is stopped; at most 5 s for apps with
        /// health or readiness checks. Unless you give it, only the first instances on each host wait. Plain numbers are
        /// seconds. Apps override it with the label TEPUI_READY_DELAY.
        ready_delay: Duration = "10secs",
        /// Timeout for an instance to start, after which it is killed and replaced. The image pull doesn't count. Plain
        /// numbers are milliseconds.
        task_launch_timeout: Duration = "5mins",
        /// Timeout for new persistent volumes to appear in offers, after which they are requested again. Plain numbers
        /// are milliseconds.
        task_reservation_timeout: Duration = "20secs",
        /// How long before an agent's maintenance its instances are moved away. Plain numbers are seconds.
        draining_seconds: Duration = "0secs",
        /// Start of the range of automatically assigned service ports.
        local_port_min: u16 = "10000",
        /// End of the range of automatically assigned service ports (exclusive).
        local_port_max: u16 = "20000",
        /// Overlay network for apps that request a container network without naming it.
        default_network_name: Option<String>,
        /// Maximum number of health checks that this process runs in parallel.
        max_concurrent_marathon_health_checks: usize = "256",
        // Security settings must not be ignored silently.
        /// Not supported: there are no plugins.
        plugin_dir: Option<String>,
        /// Not supported: there are no plugins.
        plugin_conf: Option<String>,
        ssl_keystore_path: SslKeystorePath,
        address: HttpAddressFlag,
        /// Port to listen on; 0 picks a free port.
        http_port: u16 = "8080",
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
            zk_path: &self.zk_state,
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

/// Flags of Marathon that are accepted with a warning and have no effect.
pub const IGNORED: &[&str] = &[
    "access_control_allow_origin",
    "app_info_module_execution_context_size",
    "artifact_store",
    "assets_path",
    "backup_location",
    "checkpoint",
    "decline_offer_duration",
    "default_info_service_execution_context_size",
    "deployment_manager_request_timeout",
    "deprecated_features",
    "disable_checkpoint",
    "disable_ha",
    "disable_http",
    "disable_http_compression",
    "disable_internal_version_caching",
    "disable_maintenance_mode",
    "disable_mesos_authentication",
    "disable_mesos_offer_constraints",
    "disable_metrics",
    "disable_metrics_datadog",
    "disable_metrics_histogram_reservoir_reset_periodically",
    "disable_metrics_prometheus",
    "disable_metrics_statsd",
    "disable_revive_offers_for_new_apps",
    "disable_store_cache",
    "disable_suppress_offers",
    "disable_tracing",
    "disable_zk_compression",
    "enable_features",
    "enable_metrics",
    "enable_tracing",
    "event_stream_max_outstanding_messages",
    "event_subscriber",
    "executor",
    "executor_health_checks",
    "feature_akka_http_service_backend",
    "gc_actor_scan_batch_size",
    "graceful_shutdown_timeout",
    "group_manager_execution_context_size",
    "group_manager_request_timeout",
    "group_role_behavior",
    "group_versions_cache_size",
    "ha",
    "http_compression",
    "http_endpoints",
    "http_event_callback_slow_consumer_timeout",
    "http_event_request_timeout",
    "http_max_concurrent_requests",
    "http_realm",
    "https_address",
    "https_port",
    "instance_tracker_num_parallel_loads",
    "instance_tracker_num_parallel_updates",
    "instance_tracker_update_queue_size",
    "internal_store_backend",
    "internal_version_caching",
    "kill_chunk_size",
    "kill_retry_max",
    "kill_retry_timeout",
    "killBatchDuration",
    "killsPerBatch",
    "launch_queue_request_timeout",
    "launch_token",
    "launch_token_count",
    "launch_token_refresh_interval",
    "launch_tokens",
    "leader_election_backend",
    "leader_proxy_connection_timeout",
    "leader_proxy_max_open_connections",
    "leader_proxy_read_timeout",
    "leader_proxy_ssl_ignore_hostname",
    "logging_level",
    "logstash",
    "maintenance_mode",
    "marathon_store_timeout",
    "max_actor_startup_time",
    "max_apps",
    "max_instances_per_offer",
    "max_parallel_offers",
    "max_parallel_status_updates",
    "max_queued_offers",
    "max_queued_root_group_updates",
    "max_queued_status_updates",
    "max_running_deployments",
    "max_tasks_per_offer",
    "max_tasks_per_offer_cycle",
    "mesos_bridge_name",
    "mesos_heartbeat_failure_threshold",
    "mesos_heartbeat_interval",
    "mesos_offer_constraints",
    "metrics",
    "metrics_averaging_window",
    "metrics_datadog",
    "metrics_datadog_api_key",
    "metrics_datadog_host",
    "metrics_datadog_port",
    "metrics_datadog_protocol",
    "metrics_datadog_transmission_interval_ms",
    "metrics_histogram_reservoir_highest_trackable_value",
    "metrics_histogram_reservoir_reset_periodically",
    "metrics_histogram_reservoir_resetting_chunks",
    "metrics_histogram_reservoir_resetting_interval_ms",
    "metrics_histogram_reservoir_significant_digits",
    "metrics_name_prefix",
    "metrics_prometheus",
    "metrics_statsd",
    "metrics_statsd_host",
    "metrics_statsd_port",
    "metrics_statsd_transmission_interval_ms",
    "min_mesos_offer_constraints_update_interval",
    "min_revive_offers_interval",
    "minimum_viable_task_execution_duration",
    "offer_matching_timeout",
    "on_elected_prepare_timeout",
    "reconciliation_frequency",
    "reconciliation_initial_delay",
    "reconciliation_interval",
    "reporter_datadog",
    "reporter_graphite",
    "revive_offers_for_new_apps",
    "revive_offers_repetitions",
    "save_tasks_to_launch_timeout",
    "scale_apps_initial_delay",
    "scale_apps_interval",
    "scheduler_actions_execution_context_size",
    "sentry",
    "sentry_tags",
    "ssl_keystore_password",
    "storage_compaction_interval",
    "storage_compaction_scan_batch_size",
    "storage_execution_context_size",
    "store_cache",
    "suppress_offers",
    "task_launch_confirm_timeout",
    "task_launch_notification_timeout",
    "task_lost_expunge_gc",
    "task_lost_expunge_initial_delay",
    "task_lost_expunge_interval",
    "task_operation_notification_timeout",
    "task_rate_limit",
    "task_tracker_request_timeout",
    "task_update_request_timeout",
    "tracing",
    "zk_compression",
    "zk_compression_threshold",
    "zk_connection_timeout",
    "zk_max_concurrency",
    "zk_max_node_size",
    "zk_max_versions",
    "zk_operation_base_retry_sleep_ms",
    "zk_operation_max_retries",
    "zk_timeout",
];
