//! The table of all keys of the Compose specification, each with the shape of its value and what tepui does with it.
//!
//! [`crate::check`] accepts only these keys, the translation reports those that don't work, and
//! `docs/reference/compose-keys.md` is generated from them. `tests/key_samples.txt` proves each outcome.

use crate::shape::Shape::{
    After, Any, Before, Choice, Duration, Flag, Integer, List, Mode, Named, Number, OneOrList, Path, Record,
    Required, Size, Text, Unchecked,
};
use crate::shape::{Row, Shape, covered, error, extension, note, silent, warning, works};
use crate::{harms, short, short_mounts, short_ports};

const TEXTS: Shape = List(&Text);
const LABELS: Shape = Before(short::labels, &Any);
const COMMAND: Shape = Before(short::command, &TEXTS);
const HOSTS: Shape = Before(short::extra_hosts, &TEXTS);
const ULIMITS: Shape = Named(&Before(short::ulimit, &Unchecked(&ULIMIT)));

const UNUSED: &str = "Docker Compose doesn't use it either";
const ONLY_WINDOWS: &str = "Docker uses it only on Windows";
const ONLY_METADATA: &str = "it is only metadata";
const NOT_FOR_JOBS: &str = "a note for a job";
const RESTART_OF_JOBS: &str =
    "a note for a scheduled service, and for a one-shot service that would restart after a success";
const NO_SWAP: &str = "containers with a memory limit never swap";
const NO_IPV6: &str = "networks have only IPv4";
const NO_GPU_OPTIONS: &str = "the agent's CDI spec decides what comes with a GPU";

/// A whole file.
pub(crate) const FILE: Shape = Record(&[
    silent("version", Any).remark(UNUSED),
    silent("models", Any).remark("only a service's `models` uses them"),
    works("name", Text),
    works("include", List(&Before(short::path, &INCLUDE))),
    works("services", Named(&SERVICE)),
    works("networks", Named(&Before(short::external, &NETWORK))),
    works("volumes", Named(&Before(short::external, &After(&VOLUME, short_mounts::bound_volume)))),
    works("secrets", Named(&Before(short::external, &SECRET))),
    works("configs", Named(&Before(short::external, &CONFIG))),
]);

const LOCAL_FILE: Shape = Before(short::refuse_url, &Path);
const INCLUDE: Shape = Record(&[
    works("path", Required(&OneOrList(&LOCAL_FILE))).remark("an error for a URL"),
    works("env_file", OneOrList(&Path)),
    works("project_directory", Path),
]);

/// A service.
pub(crate) const SERVICE: Shape = Before(short::mesos_compose, &Record(SERVICE_KEYS));

const SERVICE_KEYS: &[Row] = &[
    works("image domainname user working_dir stop_signal cpuset", Text),
    works("container_name", Text).remark("it is a DNS name; commands take the service's name"),
    works("hostname", Text).remark("a warning for Swarm's templates"),
    works("restart", Text).remark(RESTART_OF_JOBS),
    works("network_mode", Text)
        .remark("an error for `container:NAME`, unless a service has that `container_name`"),
    works("ipc pid", Text).remark("an error for another container's namespace"),
    works("volumes_from", TEXTS)
        .remark("an error for `container:NAME`, unless a service has that `container_name`"),
    works("runtime", Text).remark("an error for others than `runc`, `crun` and `nvidia`"),
    works("platform", Text).remark("a warning unless the image is built"),
    works("init privileged read_only stdin_open tty", Flag),
    works("scale cpu_period cpu_quota pids_limit", Integer),
    works("oom_score_adj", Integer).remark("0 or less protects the service with the score -800"),
    works("cpus", Number),
    works("mem_limit mem_reservation shm_size", Size),
    works("stop_grace_period", Duration),
    works("cap_add cap_drop dns_opt group_add links profiles", TEXTS),
    works("expose", TEXTS).remark("it opens nothing, and only tells the ingress a port"),
    works("security_opt", TEXTS)
        .remark("a loss for custom AppArmor and seccomp profiles, and a note for SELinux labels"),
    works("dns dns_search", OneOrList(&Text)),
    works("tmpfs", OneOrList(&Text)).remark("a warning for options such as `suid`"),
    works("labels sysctls", LABELS),
    works("environment", Before(short::environment, &Any))
        .remark("a warning for Swarm's templates, or a loss if the service is written for Swarm"),
    works("command entrypoint", COMMAND),
    works("post_start pre_stop", List(&HOOK))
        .remark("they also run when the cluster restarts or moves the service"),
    works("extra_hosts", HOSTS),
    works("pull_policy", After(&Text, short::pull_policy)).remark("a warning for `never` and for intervals"),
    works("env_file label_file", OneOrList(&Before(short::path, &ENV_FILE))),
    works("extends", Before(short::extends, &EXTENDS)),
    works("build", Before(short::build, &BUILD)),
    works("depends_on", Before(short::depends_on, &Named(&DEPENDENCY))),
    works("deploy", DEPLOY),
    works("pre_start", List(&STEP)),
    works("devices", List(&Before(short_mounts::device, &DEVICE))),
    works("gpus", Unchecked(&List(&GPU_REQUEST))).remark("`all` gives one GPU, and a warning"),
    works("healthcheck", HEALTHCHECK).remark("a job has none"),
    works("networks", Before(short::names, &Named(&ATTACHMENT))),
    works("ports", Before(short_ports::expand, &List(&PORT))).remark("a warning for a job"),
    works("secrets", List(&Before(short_mounts::secret, &SECRET_MOUNT))),
    works("configs", List(&Before(short_mounts::config, &FILE_MOUNT))),
    works("ulimits", ULIMITS),
    works("volumes", List(&Before(short_mounts::volume, &After(&MOUNT, short_mounts::resolve)))),
    extension("x-tepui-schedule", Before(short::schedule, &SCHEDULE)),
    silent("isolation", Text).remark(ONLY_WINDOWS),
    silent("cpu_count", Integer).remark(ONLY_WINDOWS),
    silent("cpu_percent", Number).remark(ONLY_WINDOWS),
    silent("credential_spec", Any).remark(ONLY_WINDOWS),
    silent("develop", Any).remark("only `docker compose watch` uses it"),
    silent("annotations", LABELS).remark(ONLY_METADATA),
    note("attach", Flag).defaults("true").remark("`up` shows the output of all services"),
    warning("logging", LOGGING).remark("output is kept in the task's sandbox; see `tepui app logs`"),
    warning("memswap_limit", Size).remark(NO_SWAP),
    warning("mem_swappiness", Integer).defaults("0 -1").remark(NO_SWAP),
    warning("cpu_shares", Integer)
        .defaults("0 1024")
        .remark("CPU shares are derived from deploy.resources.reservations.cpus"),
    warning("cgroup", Text).defaults("private"),
    warning("cgroup_parent mac_address pull_refresh_after userns_mode uts", Text),
    warning("oom_kill_disable", Flag),
    warning("device_cgroup_rules external_links", TEXTS),
    warning("blkio_config cpu_rt_period cpu_rt_runtime models storage_opt", Any),
    error("use_api_socket", Flag).remark("agents run no Docker daemon"),
    error("provider", Any).remark("run the service from an image"),
];

/// Both limits of a ulimit.
pub(crate) const ULIMIT: Shape = Record(&[works("soft hard", Required(&Integer))]);

const EXTENDS: Shape =
    Record(&[works("service", Required(&Text)), works("file", LOCAL_FILE).remark("an error for a URL")]);
const ENV_FILE: Shape =
    Record(&[works("path", Required(&Path)), works("required", Flag), works("format", Choice("raw"))]);
const HOOK: Shape = Record(&[
    works("command", Required(&COMMAND)),
    works("user working_dir", Text),
    works("privileged", Flag),
    works("environment", Before(short::environment, &Any)),
]);
const DEVICE: Shape = Record(&[works("source", Required(&Text)), works("target permissions", Text)]);
const FILE_MOUNT: Shape =
    Record(&[works("source", Required(&Text)), works("target uid gid", Text), works("mode", Mode)]);
const SECRET_MOUNT: Shape = Record(&[
    works("source", Required(&Text)),
    works("target uid gid", Text),
    works("mode", Mode),
    extension("x-tepui-variable", OneOrList(&Text)).remark("an error unless the secret is external"),
]);
const SCHEDULE: Shape = Record(&[extension("cron time_zone", Text)]);
const LOGGING: Shape = Record(&[covered("driver", Text).defaults("json-file"), covered("options", LABELS)]);

const GPU_REQUEST: Shape = Record(&[
    works("count", Any),
    note("device_ids", Any).defaults("").remark("the agent chooses the GPUs, and only their number counts"),
    note("driver", Any).defaults("nvidia").remark(NO_GPU_OPTIONS),
    note("capabilities", Any).defaults("gpu compute utility").remark(NO_GPU_OPTIONS),
    note("options", Any).remark(NO_GPU_OPTIONS),
]);

const BUILD: Shape = Record(&[
    works("context", After(&Text, short::build_context)),
    works("dockerfile dockerfile_inline network target", Text),
    works("args", Before(short::environment, &Any)),
    works("labels", LABELS),
    works("no_cache privileged pull", Flag),
    works("additional_contexts", Before(short::labels, &Named(&After(&Text, short::additional_context))))
        .remark("an error for `service:NAME`"),
    works("entitlements no_cache_filter", OneOrList(&Text)),
    works("platforms", OneOrList(&Text)).remark("only the agents' platform is built"),
    works("extra_hosts", HOSTS),
    works("shm_size", Size),
    works("ulimits", ULIMITS),
    works("ssh", Any),
    works("secrets", Unchecked(&List(&BUILD_SECRET))),
    silent("isolation", Text).remark(ONLY_WINDOWS),
    warning("cache_from cache_to provenance sbom tags", Any),
]);

const BUILD_SECRET: Shape =
    Record(&[works("source target", Any), silent("uid gid mode", Any).remark(UNUSED)]);

const DEPENDENCY: Shape = Record(&[
    works("condition", Choice("service_started service_healthy service_completed_successfully")),
    works("restart", Flag),
    works("required", Flag),
]);

/// An item of `pre_start`.
const STEP: Shape = Record(&[
    works("command", COMMAND),
    works("image user working_dir", Text),
    works("environment", Before(short::environment, &Any)),
    works("privileged", Flag),
    error("per_replica", Flag).remark("Docker Compose refuses it too; a step runs once for all replicas"),
]);

const HEALTHCHECK: Shape = Record(&[
    works("test", Before(short::health_test, &TEXTS)),
    works("interval timeout start_period start_interval", Duration),
    works("retries", Integer),
    works("disable", Flag),
]);

/// An entry of a service's `networks`.
pub(crate) const ATTACHMENT: Shape = Record(&[
    works("aliases", TEXTS).remark(NOT_FOR_JOBS),
    works("ipv4_address", Text).remark("a warning without a subnet"),
    warning("ipv6_address", Text).remark(NO_IPV6),
    warning("link_local_ips", TEXTS),
    warning("interface_name mac_address", Text),
    warning("priority", Integer),
    warning("gw_priority", Integer)
        .remark("only chooses the network that gives ports their default host address"),
    warning("driver_opts", LABELS),
]);

const PORT: Shape = After(
    &Record(&[
        works("target", Required(&Integer)),
        works("mode", Text),
        works("published", Text).remark("a warning for a range with a single target"),
        works("host_ip", Text).remark("a warning for IPv6"),
        works("protocol", Text).remark("an error for `sctp`"),
        silent("name app_protocol", Text).remark(UNUSED),
    ]),
    short_ports::complete,
);

const MOUNT: Shape = Record(&[
    works("type", Required(&Choice("bind volume tmpfs cluster npipe image")))
        .remark("an error for `cluster` and `npipe`"),
    works("target", Required(&Text)),
    works("source", Text).remark("an error for the Docker socket"),
    works("read_only", Flag),
    silent("consistency", Text).remark("Docker doesn't use it on Linux"),
    works("bind", BIND_OPTIONS),
    works(
        "volume",
        Record(&[
            works("nocopy", Flag),
            works("subpath", Text),
            silent("labels", LABELS).remark(ONLY_METADATA),
        ]),
    ),
    works("tmpfs", Record(&[works("size", Size), works("mode", Integer)])),
    works("image", Record(&[error("subpath", Text).defaults("").remark("mount the whole image")])),
]);

const BIND_OPTIONS: Shape = Record(&[
    works("create_host_path", Flag),
    works("propagation", Text)
        .remark("`shared` and `rshared` act as `rslave`, which is a loss if the service may mount; a writable host path is always `rslave`"),
    note("recursive", Text).defaults("enabled").remark("the mounts below the source are always included").harm(harms::recursive),
    silent("selinux", Choice("z Z")).remark("containers have no SELinux labels, so :z and :Z relabel nothing"),
]);

const DEPLOY: Shape = Record(&[
    works("mode", Text).remark("an error for `global-job`, and for `global` with a named volume"),
    works("endpoint_mode", Text),
    works("replicas", Integer),
    works("labels", LABELS),
    works("update_config", UPDATE),
    works("resources", Record(&[works("limits", LIMITS), works("reservations", RESERVATIONS)])),
    works("restart_policy", RESTART_POLICY),
    works("placement", PLACEMENT),
    warning("rollback_config", UPDATE),
]);

const UPDATE: Shape = Record(&[
    works("parallelism", Integer),
    works("monitor", Duration),
    works("failure_action", Text),
    works("order", Choice("start-first stop-first")),
    warning("delay", Duration),
    warning("max_failure_ratio", Number),
]);

const RESTART_POLICY: Shape = Record(&[
    works("condition", Text).remark(RESTART_OF_JOBS),
    works("delay window", Duration),
    works("max_attempts", Integer),
]);

const MEMORY: Shape = Before(short::megabytes, &Size);
const DEVICE_REQUESTS: Shape = List(&Before(short::device_count, &DEVICE_REQUEST));
const ONLY_RESERVED: &str = "it belongs under reservations";

const LIMITS: Shape = Record(&[
    works("cpus", Number),
    works("memory", MEMORY),
    works("pids", Integer),
    note("devices", DEVICE_REQUESTS).remark(ONLY_RESERVED),
    note("generic_resources", Any).remark(ONLY_RESERVED),
]);

const RESERVATIONS: Shape = Record(&[
    works("cpus", Number),
    works("memory", MEMORY),
    works("devices", DEVICE_REQUESTS),
    warning("pids", Integer),
    warning("generic_resources", Any),
]);

const DEVICE_REQUEST: Shape = Record(&[
    works("capabilities", TEXTS).remark("an error for other devices than GPUs and those of CDI"),
    works("device_ids", TEXTS).remark("a warning for GPUs, which the agent chooses"),
    works("count", Integer).remark("`all` gives one GPU, and a warning"),
    works("driver", Text),
    note("options", LABELS).remark(NO_GPU_OPTIONS),
]);

const PLACEMENT: Shape = Record(&[
    works("constraints", TEXTS).remark(
        "a warning for others than `node.hostname` and labels, or a loss if Swarm doesn't know it either",
    ),
    works("preferences", List(&Record(&[works("spread", Text)]))),
    works("max_replicas_per_node", Integer),
]);

/// An entry of the top-level `networks`.
pub(crate) const NETWORK: Shape = Record(&[
    works("name", Text).remark("a note in a team, or if the name is taken"),
    works("external", Flag).remark("a warning if the network doesn't exist"),
    works("internal", Flag),
    works("ipam", IPAM),
    silent("attachable", Flag).remark("containers can attach to Docker's bridge networks without it"),
    note("driver", Text)
        .defaults("bridge overlay")
        .remark("it is an overlay network; to be in the host's own network, use network_mode: host")
        .harm(harms::network_driver),
    note("enable_ipv4", Flag).defaults("true").remark(NO_IPV6),
    warning("enable_ipv6", Flag).remark(NO_IPV6),
    warning("driver_opts", LABELS).harm(harms::network_options),
    silent("labels", LABELS).remark(ONLY_METADATA),
]);

const IPAM: Shape = Record(&[
    works("config", List(&POOL)),
    note("driver", Text).defaults("default"),
    note("options", LABELS),
]);

const POOL: Shape = Record(&[
    works("subnet", Text).remark("a note for all but the first IPv4 subnet"),
    works("ip_range gateway", Text),
    note("aux_addresses", LABELS).remark("to keep addresses free, leave them out of ip_range"),
]);

/// An entry of the top-level `volumes`.
pub(crate) const VOLUME: Shape = Record(&[
    works("name", Text).remark("it is a name within the stack"),
    works("external", Flag),
    works("driver", Text).remark("an error for others than `local`"),
    works("driver_opts", LABELS)
        .remark("an error for anything but a bind mount or a tmpfs, and a note for their other options"),
    silent("labels", LABELS).remark(ONLY_METADATA),
    extension("x-tepui-backup", BACKUP),
]);

const BACKUP: Shape = Record(&[extension("every max_pause", Text), extension("keep keep_daily", Integer)]);

/// An entry of the top-level `secrets`.
pub(crate) const SECRET: Shape = Record(&[
    works("name environment", Text),
    works("file", Path),
    works("external", Flag),
    silent("labels", LABELS).remark(UNUSED),
    warning("driver", Text),
    warning("template_driver", Text).harm(harms::template_driver),
    warning("driver_opts", LABELS),
]);

/// An entry of the top-level `configs`.
pub(crate) const CONFIG: Shape = Record(&[
    works("name environment content", Text),
    works("file", Path),
    works("external", Flag),
    silent("labels", LABELS).remark(UNUSED),
    warning("template_driver", Text).harm(harms::template_driver),
]);
