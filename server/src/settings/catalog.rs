//! What `tepui server` does with each flag of its components. Lists are names separated by whitespace.
//!
//! A new flag must be added here, or a test fails. A flag that could weaken authentication or TLS is never accepted.

use model::flags::{Flag, FlagGroup as _};
use serving::audit::AuditFlags;
use serving::client_limits::RateLimitFlags;

model::flags! {
    /// Flags of the cluster service.
    pub struct ServiceFlags {
        audit: AuditFlags,
        rate_limit: RateLimitFlags,
    }
}

pub struct Part {
    /// As in `--chronos.slack_url`.
    pub prefix: &'static str,
    pub heading: &'static str,
    pub table: fn() -> &'static [Flag],
    /// Besides [`SHARED`].
    pub accepted: &'static str,
    /// Besides [`DERIVED`].
    pub derived: &'static [Derived],
}

/// Flags that the server refuses, and the reason.
pub struct Derived(pub &'static str, pub &'static str);

pub const PARTS: [&Part; 8] = [&AGENT, &MASTER, &MARATHON, &CHRONOS, &DNS, &GATEWAY, &ENSEMBLE, &CLUSTER];

/// Flags with the same meaning in several components. Without a prefix they apply to all of them.
pub const SHARED: &str = "audit_log_max_size cluster http_cors_allowed_origins http_rate_limit libmesos
    refused_rate_limit restricted_rate_limit";

/// Flags whose names say too little without a prefix.
pub const VAGUE: &str = "credentials timeout";

/// The flags in `--help`.
pub const IMPORTANT: &str =
    "acme_directory acme_dns_domains acme_dns_hook acme_email attributes certificates cluster
    container_network_mtu container_network_ranges docker_config host_path_volume_dirs ingress_access_log
    ingress_http_port ingress_https_port insecure_registries registry_mirrors resolvers resources slack_url
    trusted_proxies virtual_addresses vxlan_port";

/// The flags that `MESOS_*` variables have always set. Other such variables are meant for a Mesos daemon on this host.
pub const FROM_MESOS_VARIABLES: &str = "acme_ca_file acme_dir acme_directory acme_eab_key_file acme_eab_key_id
    acme_email agent allow_privileged attributes backup_dir backup_interval backup_keep backup_passphrase_file
    bounding_capabilities cdi_spec_dirs certificates cgroups_root cluster config_dir docker_config docker_registry
    gpu_scheduling_behavior host_path_volume_dirs image_blob_cache image_policy image_sharing image_user
    ingress_address ingress_drain_timeout ingress_group ingress_http_port ingress_https_port ingress_proxy_protocol
    ingress_tcp_ports insecure_registries install ip isolation isolation_strict java join local_image_dirs log_format
    nvidia_gpu_devices oidc_allow oidc_ca_file oidc_client_id oidc_client_secret_file oidc_device_client_id
    oidc_device_client_secret_file oidc_groups_claim oidc_issuer oidc_name_claim oidc_scopes oidc_token_lifetime
    registry_ca_file resources runtime_dir task_devices tls_names trusted_proxies trusted_services work_dir zk
    zookeeper";

/// Applies to each component that doesn't list the flag itself.
pub const DERIVED: &[Derived] = &[
    Derived(
        "advertise_ip client_address hostname hostname_lookup http_address ip ip_discovery_command listener
         quorum_listen_on_all_ips",
        "the server sets it from --ip; --tls_names adds host names",
    ),
    Derived("accept_empty_store", "a server can't run without its records; run `tepui restore` with a backup"),
    Derived("data_dir state_file work_dir", "the server sets it from --work_dir"),
    Derived(
        "chronos dns ensemble id marathon master masters servers",
        "the server sets it from the cluster's list of servers; to join a cluster, give --join",
    ),
    Derived(
        "registry zk zk_hosts zk_path zk_session_timeout zk_state",
        "the server sets it from the cluster's storage; --zk selects an existing ZooKeeper ensemble",
    ),
    Derived(
        "agent_credentials authenticate_agents authenticate_frameworks authenticate_http_executors
         authenticate_http_frameworks authenticate_http_readonly authenticate_http_readwrite credential credentials
         http_credentials insecure jwt_secret_key secrets_key_file token_file token_key",
        "the server always requires authentication, with the cluster's own keys; `tepui token create` adds users and hosts",
    ),
    Derived(
        "ssl_ca_dir ssl_ca_file ssl_cert_file ssl_dir ssl_enabled ssl_key_file ssl_keystore_path ssl_master_names
         ssl_require_agent_cert ssl_require_client_cert ssl_support_downgrade ssl_verify_server_cert",
        "the server always uses TLS with the cluster's CA; see --tls_names, and --certificates for ingress",
    ),
    Derived(
        "dns_on domain framework_name http_listener http_on",
        "the server sets it, because its gateway and service discovery depend on the value",
    ),
    Derived(
        "containerizer_path csi_plugin_config_dir default_container_image
         docker_local_archives_dir enforce_container_ports hooks
         master_contender master_detector modules modules_dir plugin_conf plugin_dir registry_strict
         resource_provider_config_dir secret_resolver xfs_kill_containers",
        "tepui doesn't support it; leave the flag out",
    ),
];

pub const AGENT: Part = Part {
    prefix: "agent",
    heading: "Agent (with --agent)",
    table: agent::Flags::table,
    accepted: "acls allow_privileged attributes audit_log bounding_capabilities cdi_spec_dirs
        cgroups_cpu_enable_pids_and_tids_count cgroups_enable_cfs cgroups_limit_swap cgroups_root container_cpuset_cpus
        container_cpuset_mems container_disk_watch_interval container_hugetlb container_io_max container_io_weight
        container_logger container_network_mtu container_network_ranges container_pids_max default_container_dns
        default_container_shm_size default_role disallow_sharing_agent_ipc_namespace
        disallow_sharing_agent_pid_namespace disk_watch_interval dns docker_config docker_ignore_runtime
        docker_registry docker_stop_timeout docker_store_dir domain effective_capabilities enforce_container_disk_quota
        enforce_min_free_disk enforce_team_disk_quota
        environment_variable_prefix executor_environment_variables executor_registration_timeout
        executor_reregistration_timeout executor_shutdown_grace_period external_log_file fetcher_cache_dir
        fetcher_cache_size fetcher_local_dirs fetcher_stall_timeout firewall_rules frameworks_home gc_delay
        gc_disk_headroom gc_non_executor_container_sandboxes host_path_volume_dirs host_path_volume_force_creation
        hostname hostname_lookup http_heartbeat_interval image_blob_cache image_gc_config image_policy image_user
        insecure_registries isolation isolation_strict local_image_dirs logrotate_stderr_options
        logrotate_stdout_options max_completed_executors_per_framework max_stderr_size max_stdout_size min_free_disk
        network_cni_config_dir network_cni_plugins_dir network_cni_root_dir_persist nvidia_gpu_devices
        pulls_keep_min_free_disk reconfiguration_policy registration_backoff_factor registry_ca_file registry_mirrors
        registry_token_services resources runtime_dir sandbox_directory strict switch_user task_devices task_overhead
        user_namespace_ids volume_trash_retention vxlan_port host_access host_check internal_port_clients
        allowed_devices default_container_info seccomp_config_dir seccomp_profile_name",
    derived: &[
        Derived("advertise_port port", "--agent_port sets the agent's port"),
        Derived("recover", "the server always reconnects to its tasks; `tepui agents drain` stops them"),
    ],
};

pub const MASTER: Part = Part {
    prefix: "master",
    heading: "Master (set these on all servers)",
    table: master::Flags::table,
    accepted: "acls agent_ping_timeout agent_removal_rate_limit agent_reregister_timeout allocation_interval audit_log
        backup_purge_delay credentials domain external_log_file fair_sharing_excluded_resource_names firewall_rules image_sharing
        max_agent_ping_timeouts max_completed_frameworks max_completed_tasks_per_framework
        max_operator_event_stream_subscribers max_unreachable_tasks_per_framework min_allocatable_resources
        offer_constraints_re2_max_program_size offer_timeout publish_per_framework_metrics quota_for_subroles
        rate_limits recovery_agent_removal_limit registry_fetch_timeout registry_gc_interval registry_max_agent_age
        registry_max_agent_count registry_store_timeout require_agent_domain roles root_submissions stand_ins
        virtual_addresses weights whitelist zk_session_timeout",
    derived: &[
        Derived("advertise_port port", "--master_port sets the master's port"),
        Derived("filter_gpu_resources", "the server sets it from --gpu_scheduling_behavior"),
    ],
};

pub const MARATHON: Part = Part {
    prefix: "marathon",
    heading: "Marathon (set these on all servers)",
    table: marathon::Flags::table,
    accepted: "accepted_resource_roles_default_behavior audit_log default_accepted_resource_roles default_network_name
        drain_delay draining_seconds env_vars_prefix failover_timeout gpu_scheduling_behavior local_port_max
        local_port_min max_concurrent_marathon_health_checks mesos_leader_ui_url mesos_role mesos_user
        new_group_enforce_role ready_delay task_launch_timeout task_reservation_timeout zk_session_timeout",
    derived: &[Derived("http_port webui_url", "--marathon_port sets Marathon's port")],
};

pub const CHRONOS: Part = Part {
    prefix: "chronos",
    heading: "Chronos (set these on all servers)",
    table: chronos::Flags::table,
    accepted: "audit_log cluster_name disable_after_failures failover_timeout failure_retry
        http_notification_credentials http_notification_url job_history_limit lost_after mattermost_url mesos_role
        mesos_task_cpu mesos_task_disk mesos_task_mem mesos_user slack_url zk_session_timeout",
    derived: &[Derived("http_port webui_url", "--chronos_port sets Chronos' port")],
};

pub const DNS: Part = Part {
    prefix: "dns",
    heading: "DNS",
    table: dns::Flags::table,
    accepted: "enforce_rfc952 enumeration_on external_on ip_sources recurse_on refresh_seconds resolvers
        set_truncate_bit soa_expire soa_minttl soa_mname soa_refresh soa_retry soa_rname srv_record_default_weight
        timeout ttl zone_resolvers",
    derived: &[
        Derived("port", "--dns_port sets the DNS port"),
        Derived("http_port", "--dns_http_port sets the port of the DNS server's API"),
        Derived("config", "the server reads no Mesos-DNS file; give flags such as --resolvers, or --config_dir"),
    ],
};

pub const GATEWAY: Part = Part {
    prefix: "gateway",
    heading: "Gateway and ingress",
    table: gateway::Flags::table,
    accepted: "acme_ca_file acme_dir acme_directory acme_dns_domains acme_dns_hook
        acme_eab_key_file acme_eab_key_id acme_email audit_log
        certificates ingress_access_log ingress_access_log_max_size ingress_address ingress_drain_timeout
        ingress_group ingress_http_port ingress_https_port ingress_proxy_protocol ingress_tcp_ports ingress_wait
        response_timeout token_lifetime trusted_proxies trusted_services",
    derived: &[Derived("http_port", "--gateway_port sets the gateway's port")],
};

pub const ENSEMBLE: Part = Part {
    prefix: "ensemble",
    heading: "ZooKeeper",
    table: ensemble::Flags::table,
    accepted: "heap_size java java_options snapshots tick_time zookeeper zookeeper_log_level zookeeper_settings",
    derived: &[
        Derived("client_port", "--zookeeper_port sets it"),
        Derived("quorum_port", "--zookeeper_quorum_port sets it"),
        Derived("election_port", "--zookeeper_election_port sets it"),
        Derived("http_address http_on http_port", "a server's ZooKeeper has no HTTP API"),
        Derived("backup_dir backups", "--backup_dir and --backup_keep back up the whole cluster"),
    ],
};

pub const CLUSTER: Part = Part {
    prefix: "cluster",
    heading: "Cluster service",
    table: ServiceFlags::table,
    accepted: "audit_log",
    derived: &[],
};
