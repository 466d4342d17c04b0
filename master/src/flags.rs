//! The master's flags, under Apache Mesos' names, and the Mesos flags that have no effect here.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::Json;
use model::shared_flags as shared;
use security::tls::flags::MasterTlsFlags;
use serving::audit::AuditFlags;
use serving::client_limits::RateLimitFlags;

model::flags! {
    /// Flags of `tepui master`.
    pub struct Flags {
        ip: shared::Ip,
        ip_discovery_command: shared::IpDiscoveryCommand,
        port: shared::Port = "5050",
        /// IP address to advertise to agents and schedulers, if not --ip.
        advertise_ip: Option<IpAddr>,
        /// Port to advertise to agents and schedulers, if not --port.
        advertise_port: Option<u16>,
        /// Host name to advertise to agents and schedulers.
        hostname: Option<String>,
        hostname_lookup: shared::HostnameLookup,
        /// Allow --ip without authentication: anyone who can connect can then run programs as root on every agent.
        insecure: bool,
        /// Directory for the master's registry. Required with --registry=file.
        work_dir: Option<PathBuf>,
        /// File with the key that encrypts secrets; all masters need the same. A single master creates it. Default:
        /// secrets.key in --work_dir.
        secrets_key_file: Option<PathBuf>,
        /// Where to keep the master's persistent state: file (in --work_dir), zookeeper (in --zk) or in_memory. Mesos'
        /// replicated_log means the default: zookeeper with --zk, else file.
        registry: Option<String>,
        /// Timeout for loading the master's registry.
        registry_fetch_timeout: Duration = "1mins",
        /// Timeout for one write to the master's registry.
        registry_store_timeout: Duration = "20secs",
        /// ZooKeeper URL for high availability (leader election and the master's registry):
        /// zk://[user:password@]host1:2181,host2:2181/path.
        zk: Option<String>,
        /// ZooKeeper session timeout. Another master takes over if the leader loses contact for this long.
        zk_session_timeout: Duration = "10secs",
        /// Go on without the records that ZooKeeper has lost. It applies once: remove it after that start.
        accept_empty_store: bool,
        cluster: shared::Cluster,
        /// How long to wait for an agent's answer to a ping, 1secs to 15mins.
        agent_ping_timeout | slave_ping_timeout: Duration = "15secs",
        /// An agent that misses this many pings in a row is marked unreachable.
        max_agent_ping_timeouts | max_slave_ping_timeouts: u32 = "5",
        /// An agent that doesn't reregister within this time after a master failover or a lost connection is marked
        /// unreachable. At least 10mins.
        agent_reregister_timeout | slave_reregister_timeout: Duration = "10mins",
        /// Interval between two rounds of offers.
        allocation_interval: Duration = "1secs",
        /// Rescind offers that have not been accepted or declined after this time. Default: never.
        offer_timeout: Option<Duration>,
        /// Completed frameworks to keep in memory.
        max_completed_frameworks: usize = "50",
        /// Completed tasks to keep in memory per framework.
        max_completed_tasks_per_framework: usize = "1000",
        /// Unreachable tasks to keep in memory per framework.
        max_unreachable_tasks_per_framework: usize = "1000",
        /// Limit on how fast agents are marked unreachable: N/duration, such as 1/10mins. Default: no limit.
        agent_removal_rate_limit | slave_removal_rate_limit: Option<String>,
        /// After a failover, exit instead of marking agents unreachable if more than this share of them has not
        /// reregistered.
        recovery_agent_removal_limit | recovery_slave_removal_limit: String = "100%",
        /// Maximum number of connections to the operator event stream at a time. Beyond that the oldest is closed.
        max_operator_event_stream_subscribers: usize = "1000",
        /// Interval between removals of old unreachable and gone agents from the master's registry.
        registry_gc_interval: Duration = "15mins",
        /// Age at which unreachable and gone agents are removed from the master's registry. Unreachable agents with named volumes stay.
        registry_max_agent_age: Duration = "2weeks",
        /// Maximum number of unreachable and gone agents to keep in the master's registry. Beyond that the oldest are removed.
        registry_max_agent_count: usize = "102400",
        /// Subnet of the virtual IPs (VIPs) for tasks whose ports have labels such as VIP_0=/web:80, or none to turn
        /// VIPs off. Hosts can't reach other servers in it.
        virtual_addresses: String = "11.0.0.0/8",
        /// Time until a purge of volume backups, or a weaker backup schedule, takes effect if its author is not an admin.
        backup_purge_delay: Duration = "7days",
        /// Peer-to-peer image distribution. all: agents get layers from each other, and resolve tags for each other while
        /// a registry is down; digests: only the registry resolves tags; none: agents use only registries.
        image_sharing: String = "all",
        /// Include metrics of each framework.
        publish_per_framework_metrics: bool = "true",
        /// Log file of this master, written by another program such as syslog; served as /master/log. tepui only reads
        /// it.
        external_log_file: Option<PathBuf>,
        /// Weights of roles, as role=weight,role=weight. Used only while the master's registry has no weights; change them with
        /// `tepui quota set`.
        weights: Option<String>,
        /// Roles that are allowed besides * for frameworks, quota and weights, as a,b. Default: any role.
        roles: Option<String>,
        /// File with the host names of the agents that are offered, one on each line. It is read again every 5 seconds.
        /// Default: all agents.
        whitelist: Option<PathBuf>,
        /// Probe the hosts of silent agents, so that Marathon starts a stand-in for a stateless site within seconds of its
        /// host's death.
        stand_ins: bool,
        /// Allow quota for roles such as eng/web, which Mesos refuses.
        quota_for_subroles: bool,
        /// Minimum size of an offer, as alternatives such as cpus:1;mem:128|disk:1000. Empty: no minimum.
        min_allocatable_resources: String = "cpus:0.01|mem:32",
        /// Resources that don't count in the shares of roles and frameworks, such as gpus, separated by commas.
        fair_sharing_excluded_resource_names: Option<String>,
        /// Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES.
        filter_gpu_resources: bool = "true",
        /// Maximum size of a regular expression in offer constraints, in instructions of RE2: about one for each
        /// character.
        offer_constraints_re2_max_program_size: usize = "100",
        /// Accept frameworks whose user is root.
        root_submissions: bool = "true",
        /// Region and zone of this host, as JSON: {"fault_domain":...}. Agents with a domain need a master with one.
        domain: Option<Json>,
        /// Refuse agents without a --domain.
        require_agent_domain: bool,
        /// Require authentication for HTTP requests that can make changes. Needs --credentials or
        /// --jwt_secret_key.
        authenticate_http_readwrite | authenticate_http: bool,
        /// Require authentication for read-only HTTP requests. Needs --credentials or --jwt_secret_key.
        authenticate_http_readonly: bool,
        /// Require authentication from schedulers. The user becomes their frameworks' principal. Needs --credentials or
        /// --jwt_secret_key.
        authenticate_http_frameworks: bool,
        /// Require schedulers on libmesos to authenticate against --credentials. --authenticate_http_frameworks
        /// requires that of all schedulers.
        authenticate_frameworks | authenticate: bool,
        /// Accept schedulers on libmesos, such as Spark. The master connects back to their hosts.
        libmesos: bool = "true",
        /// Accept only agents whose --credential is in --credentials.
        authenticate_agents | authenticate_slaves: bool,
        credentials: shared::Credentials,
        /// File with credentials that are valid only for registering agents. Default: agents use those in
        /// --credentials.
        agent_credentials: Option<PathBuf>,
        /// Marathon whose apps the web console shows, as host:port or http(s)://host:port.
        marathon: Option<String>,
        /// Chronos whose jobs the web console shows, as host:port or http(s)://host:port.
        chronos: Option<String>,
        jwt_secret_key: shared::JwtSecretKey,
        firewall_rules: shared::FirewallRules,
        http_cors_allowed_origins: shared::CorsOrigins,
        /// Rate limits in calls per second for schedulers on libmesos, by principal, as JSON or a file:
        /// {"limits":[{"principal":"p","qps":10,"capacity":1000}],"aggregate_default_qps":50}.
        rate_limits: Option<Json>,
        audit: AuditFlags,
        rate_limit: RateLimitFlags,
        unsupported_switches: UnsupportedSwitches,
        acls: shared::Acls,
        unsupported: UnsupportedFlags,
        tls: MasterTlsFlags,
    }

    /// Mesos' protections that are refused when they are turned on, so that no operator relies on them.
    pub struct UnsupportedSwitches {
        /// Refused if true, as in Mesos.
        registry_strict: bool,
    }

    /// Other flags of Mesos that would be unsafe to ignore, and are refused.
    pub struct UnsupportedFlags {
        modules: shared::RefusedModule,
        modules_dir: shared::RefusedModule,
        hooks: shared::RefusedModule,
        master_contender: shared::RefusedModule,
        master_detector: shared::RefusedModule,
    }
}

/// Flags of Mesos' master that are accepted with a warning and have no effect.
pub const IGNORED: &[&str] = &[
    "allocator",
    "allocator_agent_recovery_factor",
    "allocator_recovery_timeout",
    "authentication_v0_timeout",
    "authenticators",
    "authorizers",
    "framework_sorter",
    "http_authenticators",
    "http_framework_authenticators",
    "log_auto_initialize",
    "max_executors_per_agent",
    "max_executors_per_slave",
    "memory_profiling",
    "offer_constraints_re2_max_mem",
    "quorum",
    "role_sorter",
    "user_sorter",
    "webui_dir",
];
