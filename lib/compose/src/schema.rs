//! The keys of the Compose specification and the shape of their values, as a table for [`crate::check`].

use Shape::{
    After, Any, Before, Choice, Duration, Flag, Integer, List, Mode, Named, Number, OneOrList, Path, Record,
    Required, Size, Text,
};

use crate::check::Checker;
use crate::{Node, Problem, short, short_mounts, short_ports};

/// Rewrites a value in place.
pub(crate) type Rewrite = fn(&mut Checker<'_>, &mut Node) -> Result<(), Problem>;

/// What a value must look like. Scalars are also accepted as strings, because variables expand to strings.
pub(crate) enum Shape {
    /// Not checked, because it has no meaning here.
    Any,
    Text,
    /// A path, which is made absolute.
    Path,
    Flag,
    Integer,
    Number,
    Size,
    Duration,
    /// File permissions, which become an octal string.
    Mode,
    /// One of some words, separated by spaces.
    Choice(&'static str),
    List(&'static Shape),
    OneOrList(&'static Shape),
    /// A mapping with fixed keys. Those of the same shape are separated by spaces.
    Record(&'static [(&'static str, Shape)]),
    /// A key that a record must have.
    Required(&'static Shape),
    /// A mapping from names to values of one shape.
    Named(&'static Shape),
    /// A value that is rewritten, usually from its short syntax, and then checked.
    Before(Rewrite, &'static Shape),
    /// A value that is rewritten if it passes its check.
    After(&'static Shape, Rewrite),
}

const TEXTS: Shape = List(&Text);
const LABELS: Shape = Before(short::labels, &Any);
const COMMAND: Shape = Before(short::command, &TEXTS);
const HOSTS: Shape = Before(short::extra_hosts, &TEXTS);

/// A whole file.
pub(crate) const FILE: Shape = Record(&[
    ("version models", Any),
    ("name", Text),
    ("include", List(&Before(short::path, &INCLUDE))),
    ("services", Named(&SERVICE)),
    ("networks", Named(&Before(short::external, &NETWORK))),
    ("volumes", Named(&Before(short::external, &After(&VOLUME, short_mounts::bound_volume)))),
    ("secrets", Named(&Before(short::external, &SECRET))),
    ("configs", Named(&Before(short::external, &CONFIG))),
]);

const LOCAL_FILE: Shape = Before(short::refuse_url, &Path);
const INCLUDE: Shape = Record(&[
    ("path", Required(&OneOrList(&LOCAL_FILE))),
    ("env_file", OneOrList(&Path)),
    ("project_directory", Path),
]);

/// A service.
pub(crate) const SERVICE: Shape = Before(short::mesos_compose, &Record(SERVICE_KEYS));

const SERVICE_KEYS: &[(&str, Shape)] = &[
    (
        "image container_name hostname domainname user working_dir restart stop_signal network_mode platform",
        Text,
    ),
    (
        "cgroup cgroup_parent cpuset ipc isolation mac_address pid pull_refresh_after runtime userns_mode uts",
        Text,
    ),
    ("attach init oom_kill_disable privileged read_only stdin_open tty use_api_socket", Flag),
    ("scale cpu_count cpu_period cpu_quota cpu_shares mem_swappiness oom_score_adj pids_limit", Integer),
    ("cpus cpu_percent", Number),
    ("mem_limit mem_reservation memswap_limit shm_size", Size),
    ("stop_grace_period", Duration),
    ("cap_add cap_drop device_cgroup_rules dns_opt expose external_links group_add links profiles", TEXTS),
    ("security_opt volumes_from", TEXTS),
    ("dns dns_search tmpfs", OneOrList(&Text)),
    ("labels annotations sysctls", LABELS),
    ("environment", Before(short::environment, &Any)),
    ("command entrypoint", COMMAND),
    ("extra_hosts", HOSTS),
    ("pull_policy", After(&Text, short::pull_policy)),
    ("env_file label_file", OneOrList(&Before(short::path, &ENV_FILE))),
    ("extends", Before(short::extends, &Record(&[("service", Required(&Text)), ("file", LOCAL_FILE)]))),
    ("build", Before(short::build, &BUILD)),
    ("depends_on", Before(short::depends_on, &Named(&DEPENDENCY))),
    ("deploy", DEPLOY),
    ("devices", List(&Before(short_mounts::device, &DEVICE))),
    ("healthcheck", HEALTHCHECK),
    ("logging", Record(&[("driver", Text), ("options", LABELS)])),
    ("networks", Before(short::names, &Named(&ATTACHMENT))),
    ("ports", Before(short_ports::expand, &List(&PORT))),
    ("secrets", List(&Before(short_mounts::secret, &FILE_MOUNT))),
    ("configs", List(&Before(short_mounts::config, &FILE_MOUNT))),
    ("ulimits", Named(&Before(short::ulimit, &Any))),
    ("volumes", List(&Before(short_mounts::volume, &After(&MOUNT, short_mounts::resolve)))),
    (
        "blkio_config cpu_rt_period cpu_rt_runtime credential_spec develop gpus models provider storage_opt",
        Any,
    ),
    ("pre_start post_start pre_stop", Any),
];

/// Both limits of a ulimit.
pub(crate) const ULIMIT: Shape = Record(&[("soft hard", Required(&Integer))]);

const ENV_FILE: Shape = Record(&[("path", Required(&Path)), ("required", Flag), ("format", Choice("raw"))]);
const DEVICE: Shape = Record(&[("source", Required(&Text)), ("target permissions", Text)]);
const FILE_MOUNT: Shape = Record(&[("source", Required(&Text)), ("target uid gid", Text), ("mode", Mode)]);

const BUILD: Shape = Record(&[
    ("context", After(&Text, short::build_context)),
    ("dockerfile dockerfile_inline isolation network target", Text),
    ("args", Before(short::environment, &Any)),
    ("labels", LABELS),
    ("no_cache privileged pull", Flag),
    ("additional_contexts", Before(short::labels, &Named(&After(&Text, short::additional_context)))),
    ("entitlements no_cache_filter platforms", OneOrList(&Text)),
    ("extra_hosts", HOSTS),
    ("shm_size", Size),
    ("ulimits", Named(&Before(short::ulimit, &Any))),
    ("cache_from cache_to provenance sbom secrets ssh tags", Any),
]);

const DEPENDENCY: Shape = Record(&[
    ("condition", Choice("service_started service_healthy service_completed_successfully")),
    ("restart required", Flag),
]);

const HEALTHCHECK: Shape = Record(&[
    ("test", Before(short::health_test, &TEXTS)),
    ("interval timeout start_period start_interval", Duration),
    ("retries", Integer),
    ("disable", Flag),
]);

const ATTACHMENT: Shape = Record(&[
    ("aliases link_local_ips", TEXTS),
    ("interface_name ipv4_address ipv6_address mac_address", Text),
    ("priority gw_priority", Integer),
    ("driver_opts", LABELS),
]);

const PORT: Shape = After(
    &Record(&[("target", Required(&Integer)), ("name mode host_ip published protocol app_protocol", Text)]),
    short_ports::complete,
);

const MOUNT: Shape = Record(&[
    ("type", Required(&Choice("bind volume tmpfs cluster npipe image"))),
    ("target", Required(&Text)),
    ("source consistency", Text),
    ("read_only", Flag),
    (
        "bind",
        Record(&[("propagation recursive", Text), ("selinux", Choice("z Z")), ("create_host_path", Flag)]),
    ),
    ("volume", Record(&[("nocopy", Flag), ("subpath", Text), ("labels", LABELS)])),
    ("tmpfs", Record(&[("size", Size), ("mode", Integer)])),
    ("image", Record(&[("subpath", Text)])),
]);

const DEPLOY: Shape = Record(&[
    ("mode endpoint_mode", Text),
    ("replicas", Integer),
    ("labels", LABELS),
    ("update_config rollback_config", UPDATE),
    ("resources", Record(&[("limits reservations", RESOURCES)])),
    ("restart_policy", Record(&[("condition", Text), ("delay window", Duration), ("max_attempts", Integer)])),
    ("placement", PLACEMENT),
]);

const UPDATE: Shape = Record(&[
    ("parallelism", Integer),
    ("delay monitor", Duration),
    ("failure_action", Text),
    ("max_failure_ratio", Number),
    ("order", Choice("start-first stop-first")),
]);

const RESOURCES: Shape = Record(&[
    ("cpus", Number),
    ("memory", Before(short::megabytes, &Size)),
    ("pids", Integer),
    ("devices", List(&Before(short::device_count, &DEVICE_REQUEST))),
    ("generic_resources", Any),
]);

const DEVICE_REQUEST: Shape =
    Record(&[("capabilities device_ids", TEXTS), ("count", Integer), ("driver", Text), ("options", LABELS)]);

const PLACEMENT: Shape = Record(&[
    ("constraints", TEXTS),
    ("preferences", List(&Record(&[("spread", Text)]))),
    ("max_replicas_per_node", Integer),
]);

const NETWORK: Shape = Record(&[
    ("name driver", Text),
    ("external internal attachable enable_ipv4 enable_ipv6", Flag),
    ("labels driver_opts", LABELS),
    ("ipam", Record(&[("driver", Text), ("options", LABELS), ("config", List(&POOL))])),
]);

const POOL: Shape = Record(&[("subnet ip_range gateway", Text), ("aux_addresses", LABELS)]);
const VOLUME: Shape = Record(&[
    ("name driver", Text),
    ("external", Flag),
    ("labels driver_opts", LABELS),
    ("x-tepui-backup", Record(&[("every max_pause", Text), ("keep keep_daily", Integer)])),
]);

const SECRET: Shape = Record(&[
    ("name environment driver template_driver", Text),
    ("file", Path),
    ("external", Flag),
    ("labels driver_opts", LABELS),
]);

const CONFIG: Shape = Record(&[
    ("name environment content template_driver", Text),
    ("file", Path),
    ("external", Flag),
    ("labels", LABELS),
]);
