//! The agent's flags, under Apache Mesos' names, and the Mesos flags that have no effect here.

use model::flags::FlagType::{Bool, Duration, Json, Number, Path, Text};
use model::flags::{Flag, option, switch};
use model::shared_flags::{
    ACLS, DOCKER_CONFIG, DOCKER_REGISTRY, FIREWALL_RULES, HOSTNAME_LOOKUP, INSECURE_REGISTRIES, IP,
    IP_DISCOVERY_COMMAND, JWT_SECRET_KEY, REGISTRY_CA_FILE, REGISTRY_MIRRORS, REGISTRY_TOKEN_SERVICES,
    credentials, port, refused_module, zk_session_timeout,
};

mod unused;

pub use unused::IGNORED;
pub(crate) use unused::{REFUSED_SETTINGS, REFUSED_SWITCHES};

/// Flags of `tepui agent`.
pub const FLAGS: &[Flag] = &[
    option(
        "master",
        Text,
        "Master as host:port, or the ZooKeeper URL that the masters use: \
         zk://[user:password@]host1:2181,…/path. Required.",
    ),
    zk_session_timeout("ZooKeeper session timeout."),
    IP,
    IP_DISCOVERY_COMMAND,
    port("5051"),
    option("advertise_ip", Text, "IP address to advertise to the master, if not --ip."),
    option("advertise_port", Number, "Port to advertise to the master, if not --port."),
    option("hostname", Text, "Host name to advertise to the master and schedulers."),
    HOSTNAME_LOOKUP,
    switch(
        "insecure",
        "Allow --ip without authentication: anyone who can connect can then read the files of all tasks, \
         kill the tasks, and run commands in them.",
    ),
    option("work_dir", Path, "Directory for sandboxes, checkpoints and images. Required."),
    Flag::new(
        "runtime_dir",
        Path,
        Some("/run/tepui"),
        "Directory for the sockets and exit records of containers, best on a tmpfs. Each agent on a host \
         needs its own.",
    ),
    option(
        "resources",
        Text,
        "Resources to offer: name(role):value;... with values such as 4, [80-80, 31000-32000] and {a,b}, \
         or a JSON array. cpus, mem, disk and ports are detected if they are missing.",
    ),
    Flag::new("default_role", Text, Some("*"), "Role of the resources in --resources that name no role."),
    option(
        "attributes",
        Text,
        "Attributes that schedulers see in this agent's offers: name:value;... with values such as r1, 3, \
         [1-5] and {a,b}.",
    ),
    option("domain", Json, "Region and zone of this host, as JSON: {\"fault_domain\":...}."),
    Flag::new(
        "isolation",
        Text,
        Some("cgroups,namespaces"),
        "Comma-separated isolators: cgroups (cpu, memory, pids, devices, io, cpuset), namespaces (pid, \
         ipc, uts, mount, cgroup), namespaces/user, namespaces/net, or Mesos' single names such as \
         cgroups/cpu, cgroups/mem, namespaces/pid, linux/seccomp, disk/du.",
    ),
    switch(
        "isolation_strict",
        "Exit if the host lacks anything in --isolation, instead of running without it.",
    ),
    Flag::new(
        "user_namespace_ids",
        Text,
        Some("1879048192:65536"),
        "Host ids that users and groups in containers are mapped to (with namespaces/user or a workload \
         policy), as FIRST:COUNT. Nothing else on the host may use them.",
    ),
    option(
        "cgroups_root",
        Text,
        "Cgroup that contains the cgroups of all containers. Each agent on a host needs its own. Default: that of the unit \
         tepui-tasks.service if it runs, else mesos.",
    ),
    switch(
        "cgroups_enable_cfs",
        "Limit the CPU time of tasks without a CPU limit to what they requested (CFS quota).",
    ),
    switch(
        "cgroups_cpu_enable_pids_and_tids_count",
        "Include the number of processes and threads in container statistics.",
    ),
    option(
        "task_overhead",
        Text,
        "CPUs and memory that containers get beyond what their tasks request, such as cpus:0.1;mem:32, which Mesos \
         adds for the command executor. Default: none.",
    ),
    option("container_pids_max", Number, "Most processes and threads in each container. Default: 16384."),
    option("container_cpuset_cpus", Text, "CPUs that containers may run on, such as 0-3,5."),
    option("container_cpuset_mems", Text, "NUMA memory nodes that containers may use, such as 0."),
    option(
        "container_io_weight",
        Number,
        "Share of disk I/O for each container, 1 to 10000. Cgroups without a weight have 100.",
    ),
    option(
        "container_io_max",
        Text,
        "Disk I/O limits for each container: DEVICE LIMIT...;... where DEVICE is a whole disk such as \
         /dev/sda or 8:0, and LIMIT is rbps=10MB, wbps=10MB (bytes per second), riops=100 or wiops=100.",
    ),
    option(
        "container_hugetlb",
        Text,
        "Huge page limits for each container by page size, such as 2MB=64MB,1GB=0GB. Needs cgroups/hugetlb \
         in --isolation.",
    ),
    Flag::new(
        "container_network_ranges",
        Text,
        Some("10.215.0.0/16,172.29.0.0/16"),
        "IPv4 addresses for containers with a network of their own (docker.network BRIDGE or port mappings). \
         Each agent on a host takes a free part of them, a /20 at most.",
    ),
    option(
        "container_network_mtu",
        Number,
        "Longest packet of these containers in bytes. Default: that of the interface with the host's default \
         route; for overlay networks, that of the interface with the agent's address.",
    ),
    option(
        "dns",
        Text,
        "DNS servers for these containers, as ip or host:port, separated by commas, such as that of `tepui dns`. \
         The agent passes on what containers ask, so 127.0.0.1 will do. Default: the host's.",
    ),
    option(
        "default_container_dns",
        Json,
        "DNS of these containers, as JSON: {\"docker\":[{\"network_mode\":\"BRIDGE\",\"dns\":{\"nameservers\":\
         [...]}}]}, the same with \"mesos\" and \"CNI\" for the type MESOS. They ask these servers themselves, \
         and not those in --dns.",
    ),
    Flag::new(
        "vxlan_port",
        Number,
        Some("4789"),
        "UDP port at which the agents exchange the packets of named networks. Each agent on a host needs its own.",
    ),
    option(
        "network_cni_plugins_dir",
        Text,
        "Colon-separated directories of CNI plugins. Needs --network_cni_config_dir.",
    ),
    option(
        "network_cni_config_dir",
        Path,
        "Directory of the configuration files of CNI networks, which tasks join by name. Needs \
         --network_cni_plugins_dir.",
    ),
    switch(
        "network_cni_root_dir_persist",
        "Keep the records of containers in CNI networks in --work_dir, so that plugins clean up after a reboot, too.",
    ),
    DOCKER_REGISTRY,
    DOCKER_CONFIG,
    option("docker_store_dir", Path, "Directory for image layers. Default: images in --work_dir."),
    switch("docker_ignore_runtime", "Ignore ENV, CMD, ENTRYPOINT and WORKDIR of images."),
    INSECURE_REGISTRIES,
    REGISTRY_CA_FILE,
    REGISTRY_MIRRORS,
    REGISTRY_TOKEN_SERVICES,
    option(
        "local_image_dirs",
        Text,
        "Comma-separated directories from which tasks may use local images (oci:, docker-archive:). \
         Default: any directory; none under a workload policy.",
    ),
    option(
        "image_gc_config",
        Json,
        "Remove unused images when the disk fills up: JSON with image_disk_headroom, \
         image_disk_watch_interval and excluded_images.",
    ),
    switch("image_user", "Run a task as the USER of its image if its command names no user."),
    Flag::new(
        "fetcher_cache_size",
        Text,
        Some("2GB"),
        "Most disk space for files that tasks ask to fetch and cache. 0B: cache nothing.",
    ),
    option(
        "fetcher_cache_dir",
        Path,
        "Directory for the cached files, which have no names there and are gone when the agent ends. Default: \
         fetcher in --work_dir.",
    ),
    Flag::new(
        "fetcher_stall_timeout",
        Duration,
        Some("1mins"),
        "Give up a download that brings less than a byte per second for this long, after one more try.",
    ),
    option(
        "fetcher_local_dirs",
        Text,
        "Comma-separated directories from which tasks may fetch files of this host (file:///...). \
         Default: none. Default in Mesos: any directory.",
    ),
    option(
        "frameworks_home",
        Path,
        "Directory to which relative paths of files to fetch belong. Tasks may fetch all files in it.",
    ),
    option(
        "host_path_volume_dirs",
        Text,
        "Comma-separated directories of this host from which tasks may mount files and directories as volumes. \
         Default: none. Default in Mesos: any directory.",
    ),
    option(
        "host_path_volume_force_creation",
        Text,
        "Colon-separated directories in which missing directories are created when a task mounts them as \
         volumes. Tasks may mount everything in them.",
    ),
    Flag::new(
        "sandbox_directory",
        Path,
        Some("/mnt/mesos/sandbox"),
        "Path of the sandbox in containers that have an image.",
    ),
    Flag::new(
        "switch_user",
        Bool,
        Some("true"),
        "Run tasks as the user of their command or framework. If false, run them as the agent's user.",
    ),
    option(
        "executor_environment_variables",
        Json,
        "Environment variables for all tasks and executors, as a JSON object.",
    ),
    Flag::new(
        "executor_registration_timeout",
        Duration,
        Some("1mins"),
        "Kill an executor that has not subscribed this long after its launch, which includes downloads.",
    ),
    Flag::new(
        "executor_reregistration_timeout",
        Duration,
        Some("2secs"),
        "Kill executors that have not subscribed again this long after a restart of the agent. At most 15secs.",
    ),
    Flag::new(
        "registration_backoff_factor",
        Duration,
        Some("1secs"),
        "Wait a random time up to this before registering with a master. Doubles with each retry, up to \
         1mins. After a broken connection the same master is tried once without a wait.",
    ),
    Flag::new(
        "executor_shutdown_grace_period",
        Duration,
        Some("5secs"),
        "Time that tasks and executors get to exit when they, their framework or the agent are shut down.",
    ),
    Flag::new(
        "http_heartbeat_interval",
        Duration,
        Some("30secs"),
        "Interval between heartbeats to clients that read the output of containers.",
    ),
    Flag::new(
        "recover",
        Text,
        Some("reconnect"),
        "What to do with running tasks after a restart. reconnect: keep them; cleanup: kill them and exit.",
    ),
    Flag::new(
        "strict",
        Bool,
        Some("true"),
        "Exit if a checkpoint is damaged. If false, skip it with a warning; its tasks are lost.",
    ),
    Flag::new(
        "reconfiguration_policy",
        Text,
        Some("additive"),
        "What may change when an agent restarts and keeps its tasks. equal: nothing; additive: resources \
         and attributes may be added. Default in Mesos: equal.",
    ),
    Flag::new(
        "container_logger",
        Text,
        Some("sandbox"),
        "sandbox: stdout and stderr of tasks grow without limit; logrotate: they are rotated by size (the \
         program logrotate is not needed).",
    ),
    Flag::new(
        "max_stdout_size",
        Text,
        Some("10MB"),
        "Size at which --container_logger=logrotate rotates stdout.",
    ),
    Flag::new(
        "max_stderr_size",
        Text,
        Some("10MB"),
        "Size at which --container_logger=logrotate rotates stderr.",
    ),
    option(
        "logrotate_stdout_options",
        Text,
        "Options of logrotate. Only 'rotate N' has an effect: keep N old files of stdout, as stdout.1 and \
         so on. Default: keep none.",
    ),
    option("logrotate_stderr_options", Text, "The same for stderr."),
    Flag::new(
        "environment_variable_prefix",
        Text,
        Some("CONTAINER_LOGGER_"),
        "Prefix of the variables by which a task overrides its log rotation, such as \
         CONTAINER_LOGGER_MAX_STDOUT_SIZE=1MB.",
    ),
    switch(
        "enforce_container_disk_quota",
        "Kill tasks that use more disk space than they requested. Turns on the isolator disk/du.",
    ),
    Flag::new(
        "container_disk_watch_interval",
        Duration,
        Some("15secs"),
        "Interval between checks of the disk usage of tasks.",
    ),
    Flag::new(
        "disallow_sharing_agent_pid_namespace",
        Bool,
        Some("true"),
        "Refuse tasks with linux_info.share_pid_namespace, which can see and signal the host's processes. \
         Default in Mesos: false.",
    ),
    Flag::new(
        "disallow_sharing_agent_ipc_namespace",
        Bool,
        Some("true"),
        "Refuse tasks with linux_info.ipc_mode SHARE_PARENT, which can access the host's shared memory. \
         Default in Mesos: false.",
    ),
    option(
        "effective_capabilities",
        Json,
        "Capabilities of tasks that request none: {\"capabilities\":[\"CHOWN\",...]} or names separated by \
         commas. Default: those in the documentation, as far as --bounding_capabilities has them.",
    )
    .aliases(&["allowed_capabilities"]),
    option(
        "bounding_capabilities",
        Json,
        "Most capabilities that tasks may request, in the same form. Default: --effective_capabilities.",
    ),
    switch(
        "allow_privileged",
        "Run tasks with docker.privileged. They can do everything that root can do on this host.",
    ),
    switch(
        "gc_non_executor_container_sandboxes",
        "No effect: sandboxes of nested and standalone containers are always removed with the others.",
    ),
    option(
        "external_log_file",
        Path,
        "Log file of this agent, written by another program such as syslog; served as /slave/log. tepui \
         only reads it.",
    ),
    Flag::new(
        "gc_delay",
        Duration,
        Some("1weeks"),
        "Keep sandboxes of finished tasks for at most this long; shorter as the disk fills up.",
    ),
    Flag::new(
        "gc_disk_headroom",
        Text,
        Some("0.1"),
        "Fraction of the disk to keep free by deleting sandboxes of finished tasks before --gc_delay.",
    ),
    Flag::new(
        "volume_trash_retention",
        Duration,
        Some("1days"),
        "Keep the data of destroyed persistent volumes for this long, for `tepui volume restore`. The oldest is \
         deleted sooner when its disk gets close to --min_free_disk.",
    ),
    Flag::new(
        "min_free_disk",
        Text,
        Some("5%,1GB"),
        "Take no new tasks while a disk with --work_dir, --docker_store_dir or --runtime_dir has less free space: \
         a size, a percentage, or both, of which the lower one counts. 0 turns this off.",
    ),
    Flag::new(
        "disk_watch_interval",
        Duration,
        Some("1mins"),
        "Interval between checks of free disk space, for --gc_delay.",
    ),
    Flag::new(
        "max_completed_executors_per_framework",
        Number,
        Some("150"),
        "Finished tasks to keep in memory per framework.",
    ),
    option("default_container_shm_size", Text, "Size of /dev/shm in containers, such as 64MB."),
    option(
        "credential",
        Path,
        "File with this agent's login for the master: {\"principal\":...,\"secret\":...} or both words on \
         a line.",
    ),
    switch(
        "authenticate_http_readwrite",
        "Require a login or token for HTTP requests that can change something. Needs --http_credentials or \
         --jwt_secret_key.",
    )
    .aliases(&["authenticate_http"]),
    switch(
        "authenticate_http_readonly",
        "Require a login or token for read-only HTTP requests. Needs --http_credentials or --jwt_secret_key.",
    ),
    credentials("http_credentials"),
    JWT_SECRET_KEY.aliases(&["executor_secret_key"]),
    FIREWALL_RULES,
    serving::audit::FILE_FLAG,
    serving::audit::SIZE_FLAG,
    serving::client_limits::FLAG,
    switch(
        "authenticate_http_executors",
        "Require the token that each executor gets from the agent, signed with --jwt_secret_key. Without it, executors \
         need none, and the agent accepts them from its own host and containers only.",
    ),
    libmesos::flag(
        "Accept executors on libmesos. They have no token, so --authenticate_http_executors refuses them, too.",
    ),
    // Unsupported protections are refused, so that operators don't rely on them.
    switch("enforce_container_ports", "Refused if true: not supported yet."),
    switch("xfs_kill_containers", "Refused if true: not supported yet."),
    switch("cgroups_limit_swap", "Refused if true: not supported yet."),
    ACLS,
    option("seccomp_profile_name", Text, "Refused: tepui always uses its built-in profile."),
    option("allowed_devices", Text, "Refused: not supported yet."),
    option("default_container_info", Text, "Refused: not supported yet."),
    refused_module("secret_resolver"),
    refused_module("modules"),
    refused_module("modules_dir"),
    refused_module("hooks"),
    refused_module("master_detector"),
    option("resource_provider_config_dir", Text, "Refused: not supported yet."),
    option("csi_plugin_config_dir", Text, "Refused: not supported yet."),
    option("nvidia_gpu_devices", Text, "Refused: not supported yet."),
];
