//! The master's flags, under Apache Mesos' names, and the Mesos flags that have no effect here.

use model::flags::FlagType::{Bool, Duration, Json, Number, Path, Text};
use model::flags::{Flag, option, switch};
use model::shared_flags::{
    ACLS, CLUSTER, FIREWALL_RULES, HOSTNAME_LOOKUP, IP, IP_DISCOVERY_COMMAND, JWT_SECRET_KEY, credentials,
    port, refused_module, zk_session_timeout,
};

/// Flags of `tepui master`.
pub const FLAGS: &[Flag] = &[
    IP,
    IP_DISCOVERY_COMMAND,
    port("5050"),
    option("advertise_ip", Text, "IP address to advertise to agents and schedulers, if not --ip."),
    option("advertise_port", Number, "Port to advertise to agents and schedulers, if not --port."),
    option("hostname", Text, "Host name to advertise to agents and schedulers."),
    HOSTNAME_LOOKUP,
    switch(
        "insecure",
        "Allow --ip without authentication: anyone who can connect can then run programs as root on every \
         agent.",
    ),
    option("work_dir", Path, "Directory for the registry. Required with --registry=file."),
    option(
        "secrets_key_file",
        Path,
        "File with the key that encrypts secrets; all masters need the same. A single master creates it. Default: \
         secrets.key in --work_dir.",
    ),
    option(
        "registry",
        Text,
        "Where to keep the master's persistent state: file (in --work_dir), zookeeper (in --zk) or in_memory. Mesos' \
         replicated_log means the default: zookeeper with --zk, else file.",
    ),
    Flag::new("registry_fetch_timeout", Duration, Some("1mins"), "Time limit for loading the registry."),
    Flag::new(
        "registry_store_timeout",
        Duration,
        Some("20secs"),
        "Time limit for one write to the registry.",
    ),
    option(
        "zk",
        Text,
        "ZooKeeper URL, for several masters that elect their leader and keep the registry there: \
         zk://[user:password@]host1:2181,host2:2181/path.",
    ),
    zk_session_timeout(
        "ZooKeeper session timeout. Another master takes over if the leader loses contact for this long.",
    ),
    CLUSTER,
    Flag::new(
        "agent_ping_timeout",
        Duration,
        Some("15secs"),
        "How long to wait for an agent's answer to a ping, 1secs to 15mins.",
    )
    .aliases(&["slave_ping_timeout"]),
    Flag::new(
        "max_agent_ping_timeouts",
        Number,
        Some("5"),
        "An agent that misses this many pings in a row is marked unreachable.",
    )
    .aliases(&["max_slave_ping_timeouts"]),
    Flag::new(
        "agent_reregister_timeout",
        Duration,
        Some("10mins"),
        "An agent that doesn't reregister within this time after a master failover or a lost connection is \
         marked unreachable. At least 10mins.",
    )
    .aliases(&["slave_reregister_timeout"]),
    Flag::new("allocation_interval", Duration, Some("1secs"), "Interval between two rounds of offers."),
    option(
        "offer_timeout",
        Duration,
        "Rescind offers that have not been accepted or declined after this time. Default: never.",
    ),
    Flag::new("max_completed_frameworks", Number, Some("50"), "Completed frameworks to keep in memory."),
    Flag::new(
        "max_completed_tasks_per_framework",
        Number,
        Some("1000"),
        "Completed tasks to keep in memory per framework.",
    ),
    Flag::new(
        "max_unreachable_tasks_per_framework",
        Number,
        Some("1000"),
        "Unreachable tasks to keep in memory per framework.",
    ),
    option(
        "agent_removal_rate_limit",
        Text,
        "Limit on how fast agents are marked unreachable: N/duration, such as 1/10mins. Default: no limit.",
    )
    .aliases(&["slave_removal_rate_limit"]),
    Flag::new(
        "recovery_agent_removal_limit",
        Text,
        Some("100%"),
        "After a failover, exit instead of marking agents unreachable if more than this share of them has \
         not reregistered.",
    )
    .aliases(&["recovery_slave_removal_limit"]),
    Flag::new(
        "max_operator_event_stream_subscribers",
        Number,
        Some("1000"),
        "Most connections to the operator event stream at a time. Beyond that the oldest is closed.",
    ),
    Flag::new(
        "registry_gc_interval",
        Duration,
        Some("15mins"),
        "Interval between removals of old unreachable and gone agents from the registry.",
    ),
    Flag::new(
        "registry_max_agent_age",
        Duration,
        Some("2weeks"),
        "Age at which unreachable and gone agents are removed from the registry.",
    ),
    Flag::new(
        "registry_max_agent_count",
        Number,
        Some("102400"),
        "Most unreachable and gone agents to keep in the registry. Beyond that the oldest are removed.",
    ),
    Flag::new(
        "virtual_addresses",
        Text,
        Some("11.0.0.0/8"),
        "Subnet of the virtual addresses for tasks whose ports have labels such as VIP_0=/web:80, or none to turn \
         virtual addresses off. Hosts can't reach other servers in it.",
    ),
    Flag::new("publish_per_framework_metrics", Bool, Some("true"), "Include metrics of each framework."),
    option(
        "external_log_file",
        Path,
        "Log file of this master, written by another program such as syslog; served as /master/log. tepui \
         only reads it.",
    ),
    option(
        "weights",
        Text,
        "Weights of roles, as role=weight,role=weight. Used only while the registry has no weights; change them \
         with `tepui quota set`.",
    ),
    option(
        "roles",
        Text,
        "The only roles besides * for frameworks, quota and weights, as a,b. Default: any role.",
    ),
    switch("quota_for_subroles", "Allow quota for roles such as eng/web, which Mesos refuses."),
    Flag::new(
        "min_allocatable_resources",
        Text,
        Some("cpus:0.01|mem:32"),
        "The least that an offer has, as alternatives such as cpus:1;mem:128|disk:1000. Empty: no minimum.",
    ),
    option(
        "fair_sharing_excluded_resource_names",
        Text,
        "Resources that don't count in the shares of roles and frameworks, such as gpus, separated by commas.",
    ),
    Flag::new(
        "filter_gpu_resources",
        Bool,
        Some("true"),
        "Offer agents with GPUs only to frameworks with the capability GPU_RESOURCES.",
    ),
    Flag::new(
        "offer_constraints_re2_max_program_size",
        Number,
        Some("100"),
        "Largest regular expression in offer constraints, in instructions of RE2: about one for each character.",
    ),
    Flag::new("root_submissions", Bool, Some("true"), "Accept frameworks whose user is root."),
    option(
        "domain",
        Json,
        "Region and zone of this host, as JSON: {\"fault_domain\":...}. Agents with a domain need a master \
         with one.",
    ),
    switch("require_agent_domain", "Refuse agents without a --domain."),
    switch(
        "authenticate_http_readwrite",
        "Require a login or token for HTTP requests that can change something. Needs --credentials or \
         --jwt_secret_key.",
    )
    .aliases(&["authenticate_http"]),
    switch(
        "authenticate_http_readonly",
        "Require a login or token for read-only HTTP requests. Needs --credentials or --jwt_secret_key.",
    ),
    switch(
        "authenticate_http_frameworks",
        "Require a login or token from schedulers. It sets the principal of their frameworks. Needs \
         --credentials or --jwt_secret_key.",
    ),
    switch(
        "authenticate_frameworks",
        "Require a login in --credentials from schedulers on libmesos. --authenticate_http_frameworks requires one from \
         all schedulers.",
    )
    .aliases(&["authenticate"]),
    libmesos::flag("Accept schedulers on libmesos, such as Spark. The master connects back to their hosts."),
    switch("authenticate_agents", "Accept only agents whose --credential is in --credentials.")
        .aliases(&["authenticate_slaves"]),
    credentials("credentials"),
    option(
        "agent_credentials",
        Path,
        "File with the logins of agents, which then open nothing else. Default: agents use those in --credentials.",
    ),
    option(
        "marathon",
        Text,
        "Marathon whose apps the web console shows, as host:port or http(s)://host:port.",
    ),
    option("chronos", Text, "Chronos whose jobs the web console shows, as host:port or http(s)://host:port."),
    JWT_SECRET_KEY,
    FIREWALL_RULES,
    option(
        "rate_limits",
        Json,
        "Calls a second that schedulers on libmesos may make, by principal, as JSON or a file: \
         {\"limits\":[{\"principal\":\"p\",\"qps\":10,\"capacity\":1000}],\"aggregate_default_qps\":50}.",
    ),
    serving::audit::FILE_FLAG,
    serving::audit::SIZE_FLAG,
    serving::client_limits::FLAG,
    // Unsupported protections are refused, so that no operator relies on them.
    switch("registry_strict", "Refused if true, as in Mesos."),
    ACLS,
    option("whitelist", Text, "Refused: not supported yet."),
    refused_module("modules"),
    refused_module("modules_dir"),
    refused_module("hooks"),
    refused_module("master_contender"),
    refused_module("master_detector"),
];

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
