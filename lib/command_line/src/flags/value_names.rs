//! Names the values of text flags in the help. Flags are named by convention, so the end of a name gives its value.

/// Last words of flags that are also the name of the value, as in `--slack_url <URL>`.
const NOUNS: &[&str] = &[
    "ATTRIBUTES",
    "CLAIM",
    "COMMAND",
    "DEVICES",
    "DIR",
    "DIRS",
    "DOMAIN",
    "DOMAINS",
    "EMAIL",
    "FORMAT",
    "ID",
    "IMAGE",
    "INSTANCE",
    "IP",
    "LEVEL",
    "LOGGER",
    "MODULES",
    "NAME",
    "NAMES",
    "OPTIONS",
    "ORIGINS",
    "PATH",
    "POLICY",
    "PORTS",
    "PREFIX",
    "PRINCIPAL",
    "RESOURCES",
    "ROLE",
    "ROLES",
    "SCHEDULE",
    "SCOPES",
    "SECRET",
    "SETTINGS",
    "SIGNAL",
    "SIZE",
    "SOURCES",
    "TASK",
    "URL",
    "USER",
    "VERSION",
    "ZONE",
];

/// The name for the longest known end of the flag's name. A test of the binary refuses flags that get `TEXT`.
pub(super) fn of(flag: &str) -> &'static str {
    // `a.b_c` gives `a.b_c`, `b_c` and `c`.
    let mut ends = std::iter::successors(Some(flag), |name| Some(name.split_once(['_', '.'])?.1));
    ends.find_map(of_end).unwrap_or("TEXT")
}

fn of_end(end: &str) -> Option<&'static str> {
    Some(match end {
        "master" | "marathon" | "chronos" | "dns" | "ensemble" | "masters" | "servers" | "server"
        | "resolvers" | "zk_hosts" => "ADDRESSES",
        "listener" | "gateway" | "address" => "IP",
        "subnet" | "virtual_addresses" => "CIDR",
        "container_network_ranges" | "internal_port_clients" | "trusted_proxies" => "CIDR,…",
        "range" | "user_namespace_ids" => "RANGE",
        "zk" | "old_marathon" | "old_chronos" | "acme_directory" | "oidc_issuer" => "URL",
        "rate_limit" => "COUNT/DURATION",
        "mem" | "memory_limit" | "min_free_disk" | "image_blob_cache" => "SIZE",
        "cpus" | "cpu" | "gpus" | "weight" | "tail" | "instances" | "mesos_task_mem" | "mesos_task_disk" => {
            "NUMBER"
        }
        "accept" => "KIND:SUBJECT,…",
        "headroom" => "FRACTION",
        "recovery_agent_removal_limit" => "PERCENT",
        "cpuset_cpus" | "cpuset_mems" | "host_access" => "LIST",
        "container_hugetlb" | "container_io_max" => "LIMITS",
        "acls" | "docker_config" | "firewall_rules" => "JSON|PATH",
        "cgroups_root" | "group" | "plugin_conf" | "whitelist" | "zk_state" | "workdir" => "PATH",
        "trusted_services" => "PATHS",
        "host_path_volume_force_creation" | "network_cni_plugins_dir" => "DIRS",
        "cluster" | "context" | "object" | "ingress_group" | "soa_mname" => "NAME",
        "members" | "parents" | "network" | "networks" | "oidc_allow" => "NAMES",
        "hostname" | "docker_registry" => "HOST",
        "insecure_registries" => "HOSTS",
        "registry_mirrors" | "registry_token_services" => "REGISTRY=HOST,…",
        "zone_resolvers" => "DOMAIN=IP;…",
        "weights" => "ROLE=WEIGHT,…",
        "credentials" | "zk_auth" => "USER:PASSWORD",
        "soa_rname" => "EMAIL",
        "framework" | "backup" | "line" => "ID",
        "join" => "TOKEN",
        "master_state" | "marathon_state" | "chronos_state" => "DIR|URL",
        "cmd" => "COMMAND",
        "entrypoint" | "builder" => "PROGRAM",
        "builder_args" => "ARGUMENTS",
        "build_registry" => "HOST/PATH",
        "epsilon" => "DURATION",
        "since" | "until" => "TIME",
        "grep" => "STRING",
        "output" | "content_type" => "FORMAT",
        "behavior" | "defaults" | "image_sharing" | "recover" | "new_group_enforce_role" => "MODE",
        "restart" => "POLICY",
        "pull_secret" => "PATH",
        "registry" => "STORE",
        "isolation" => "ISOLATORS",
        "task_overhead" | "limits" => "RESOURCES",
        "hooks" | "master_contender" | "master_detector" | "secret_resolver" => "MODULE",
        _ => return NOUNS.iter().copied().find(|noun| noun.eq_ignore_ascii_case(end)),
    })
}
