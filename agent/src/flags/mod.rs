//! The agent's flags, under Apache Mesos' names, and the Mesos flags that have no effect here.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::flags::Json;
use model::shared_flags as shared;
use security::tls::flags::AgentTlsFlags;
use serving::audit::AuditFlags;
use serving::client_limits::RateLimitFlags;

mod unused;

pub use unused::IGNORED;

model::flags! {
    /// Flags of `tepui agent`.
    pub struct Flags {
        /// Master as host:port, or the ZooKeeper URL that the masters use: zk://[user:password@]host1:2181,…/path.
        /// Required without --join.
        master: Option<String>,
        /// ZooKeeper session timeout.
        zk_session_timeout: Duration = "10secs",
        ip: shared::Ip,
        ip_discovery_command: shared::IpDiscoveryCommand,
        port: shared::Port = "5051",
        /// IP address to advertise to the master, if not --ip.
        advertise_ip: Option<IpAddr>,
        /// Port to advertise to the master, if not --port.
        advertise_port: Option<u16>,
        /// Host name to advertise to the master and schedulers. On a Mesos configuration, the default is Mesos': the name
        /// that the address resolves to.
        hostname: Option<String>,
        hostname_lookup: shared::HostnameLookup,
        /// Allow --ip without authentication: anyone who can connect can then read the files of all tasks, kill the
        /// tasks, and run commands in them.
        insecure: bool,
        /// Directory for sandboxes, checkpoints and images. Required without --join, else /var/lib/tepui/agent by default.
        work_dir: Option<PathBuf>,
        /// Directory for the sockets and exit records of containers, best on a tmpfs. Each agent on a host needs its
        /// own.
        runtime_dir: PathBuf = "/run/tepui",
        /// Resources to offer: name(role):value;... with values such as 4, [80-80, 31000-32000] and {a,b}, or a JSON
        /// array. cpus, mem, disk and ports are detected if they are missing.
        resources: Option<String>,
        /// Role of the resources in --resources that name no role.
        default_role: String = "*",
        /// Attributes that schedulers see in this agent's offers: name:value;... with values such as r1, 3, [1-5] and
        /// {a,b}.
        attributes: Option<String>,
        /// Region and zone of this host, as JSON: {"fault_domain":...}.
        domain: Option<Json>,
        /// Comma-separated isolators: cgroups (cpu, memory, pids, devices, io, cpuset), namespaces (pid, ipc, uts,
        /// mount, cgroup), namespaces/user, namespaces/net, or Mesos' single names such as cgroups/cpu, cgroups/mem,
        /// namespaces/pid, linux/seccomp, disk/du. With gpu/cdi the agent offers its GPUs.
        isolation: String = "cgroups,namespaces",
        /// Exit if the host lacks anything in --isolation, instead of running without it.
        isolation_strict: bool,
        /// Host ids that users and groups in containers are mapped to (with namespaces/user or a workload policy), as
        /// FIRST:COUNT. Nothing else on the host may use them.
        user_namespace_ids: String = "1879048192:65536",
        /// Parent cgroup of all containers. Each agent on a host needs its own. Default: the cgroup of
        /// tepui-tasks.service if that unit is running, else mesos.
        cgroups_root: Option<String>,
        /// Limit the CPU time of tasks without a CPU limit to what they requested (CFS quota).
        cgroups_enable_cfs: bool,
        /// Accepted for compatibility with Mesos: the memory limit always includes swap.
        cgroups_limit_swap: bool,
        /// Include the number of processes and threads in container statistics.
        cgroups_cpu_enable_pids_and_tids_count: bool,
        /// CPUs and memory that containers get beyond what their tasks request, such as cpus:0.1;mem:32, which Mesos
        /// adds for the command executor. Default: none.
        task_overhead: Option<String>,
        /// Maximum number of processes and threads in each container. Default: a quarter of the host's, at most 16384.
        container_pids_max: Option<u64>,
        /// CPUs that containers may run on, such as 0-3,5.
        container_cpuset_cpus: Option<String>,
        /// NUMA memory nodes that containers may use, such as 0.
        container_cpuset_mems: Option<String>,
        /// Share of disk I/O for each container, 1 to 10000. Cgroups without a weight have 100.
        container_io_weight: Option<u16>,
        /// Disk I/O limits for each container: DEVICE LIMIT...;... where DEVICE is a whole disk such as /dev/sda or
        /// 8:0, and LIMIT is rbps=10MB, wbps=10MB (bytes per second), riops=100 or wiops=100.
        container_io_max: Option<String>,
        /// Huge page limits for each container by page size, such as 2MB=64MB,1GB=0GB. Needs cgroups/hugetlb in
        /// --isolation.
        container_hugetlb: Option<String>,
        /// IPv4 addresses for containers with their own network (docker.network BRIDGE or port mappings). Each agent on
        /// a host takes a free part of them, a /20 at most.
        container_network_ranges: String = "10.215.0.0/16,172.29.0.0/16",
        /// MTU of container networks in bytes. Default: the MTU of the interface with the host's default route; for
        /// overlay networks, of the interface with the agent's address.
        container_network_mtu: Option<u32>,
        /// Comma-separated DNS servers (ip or host:port) for containers with their own network, such as `tepui dns`.
        /// The agent forwards their queries, so 127.0.0.1 works. Default: the host's.
        dns: Option<String>,
        /// DNS settings for containers with their own network, as JSON:
        /// {"docker":[{"network_mode":"BRIDGE","dns":{"nameservers":[...]}}]}, or with "mesos" and "CNI" for the type
        /// MESOS. Containers query these servers directly, instead of --dns.
        default_container_dns: Option<Json>,
        /// UDP port for the VXLAN traffic of overlay networks. Each agent on a host needs its own.
        vxlan_port: u16 = "4789",
        /// Who reaches ports that exist only for ingress or VIPs, or are behind a restricted route: `any`, `cluster` for its
        /// hosts, or IPv4 ranges in addition to these. Default: `cluster` on servers and joined agents; otherwise also the
        /// private ranges, or `any` if the agent's address is public.
        internal_port_clients: Option<String>,
        /// Try a container, its limits, DNS and the network at startup, and report failures as problems. On by default
        /// on servers and joined agents.
        host_check: bool = "false",
        /// Colon-separated directories of CNI plugins. Needs --network_cni_config_dir.
        network_cni_plugins_dir: Option<String>,
        /// Directory of the configuration files of CNI networks, which tasks join by name. Needs
        /// --network_cni_plugins_dir.
        network_cni_config_dir: Option<PathBuf>,
        /// Keep the records of containers in CNI networks in --work_dir, so that plugins clean up after a reboot, too.
        network_cni_root_dir_persist: bool,
        docker_registry: shared::DockerRegistry,
        docker_config: shared::DockerConfig,
        /// Directory for image layers. Default: images in --work_dir.
        docker_store_dir: Option<PathBuf>,
        /// Ignore ENV, CMD, ENTRYPOINT and WORKDIR of images.
        docker_ignore_runtime: bool,
        insecure_registries: shared::InsecureRegistries,
        registry_ca_file: shared::RegistryCaFile,
        registry_mirrors: shared::RegistryMirrors,
        registry_token_services: shared::RegistryTokenServices,
        image_policy: shared::ImagePolicy,
        /// Comma-separated directories from which tasks may use local images (oci:, docker-archive:). Default: any
        /// directory; none under a workload policy.
        local_image_dirs: Option<String>,
        /// Remove unused images when the disk fills up: JSON with image_disk_headroom, image_disk_watch_interval and
        /// excluded_images.
        image_gc_config: Option<Json>,
        /// Size limit of the compressed layers that are kept for other agents, at most a tenth of the disk. With 0 the
        /// agent gets images from others, but serves none.
        image_blob_cache: String = "10GB",
        /// Run a task as the USER of its image if its command names no user.
        image_user: bool,
        /// Size limit of the fetcher's cache. 0B disables the cache.
        fetcher_cache_size: String = "2GB",
        /// Directory for the fetcher's cache. Its files are unlinked, so they disappear when the agent stops. Default:
        /// fetcher in --work_dir.
        fetcher_cache_dir: Option<PathBuf>,
        /// Abort a download that receives less than a byte per second for this long, after one retry.
        fetcher_stall_timeout: Duration = "1mins",
        /// Comma-separated directories from which tasks may fetch files of this host (file:///...). Default: none.
        /// Default in Mesos: any directory.
        fetcher_local_dirs: Option<String>,
        /// Base directory for relative paths of files to fetch. Tasks may fetch all files in it.
        frameworks_home: Option<PathBuf>,
        /// Comma-separated directories of this host from which tasks may mount files and directories as volumes.
        /// Default: none. Default in Mesos: any directory.
        host_path_volume_dirs: Option<String>,
        /// Colon-separated directories in which missing directories are created when a task mounts them as volumes.
        /// Tasks may mount everything in them.
        host_path_volume_force_creation: Option<String>,
        /// Comma-separated directories with the CDI specs of GPUs and other devices. A later one takes precedence.
        cdi_spec_dirs: String = "/etc/cdi,/var/run/cdi",
        /// Comma-separated names of the GPUs to offer, as their CDI spec has them, such as 0,2. Default: all.
        nvidia_gpu_devices: Option<String>,
        /// Comma-separated devices that tasks may request: nodes such as /dev/fuse, directories with nodes, or CDI names
        /// such as vendor.com/fpga=0. Default: none.
        task_devices: Option<String>,
        /// Devices that all containers get, except those of the type DOCKER, as JSON:
        /// {"allowed_devices":[{"device":{"path":"/dev/fuse"},"access":{"read":true,"write":true}}]}.
        allowed_devices: Option<Json>,
        /// The container of command tasks and executors that have none, as the JSON of a ContainerInfo.
        default_container_info: Option<Json>,
        /// Path of the sandbox in containers that have an image.
        sandbox_directory: PathBuf = "/mnt/mesos/sandbox",
        /// Run tasks as the user of their command or framework. If false, run them as the agent's user.
        switch_user: bool = "true",
        /// Environment variables for all tasks and executors, as a JSON object.
        executor_environment_variables: Option<Json>,
        /// Kill an executor that has not subscribed this long after its launch, which includes downloads.
        executor_registration_timeout: Duration = "1mins",
        /// Kill executors that have not subscribed again this long after a restart of the agent. At most 15secs.
        executor_reregistration_timeout: Duration = "2secs",
        /// Wait a random time up to this before registering with a master. Doubles with each retry, up to 1mins. After
        /// a broken connection the same master is tried once without a wait.
        registration_backoff_factor: Duration = "1secs",
        /// Time that tasks and executors get to exit when they, their framework or the agent are shut down.
        executor_shutdown_grace_period: Duration = "5secs",
        /// Time that DOCKER tasks without a kill policy get to exit, if longer than --executor_shutdown_grace_period.
        docker_stop_timeout: Duration = "0secs",
        /// Interval between heartbeats to clients that read the output of containers.
        http_heartbeat_interval: Duration = "30secs",
        /// Handling of running tasks after a restart. reconnect: keep them; cleanup: kill them and exit.
        recover: String = "reconnect",
        /// Exit if a checkpoint is damaged. If false, skip it with a warning; its tasks are lost.
        strict: bool = "true",
        /// Changes allowed when an agent restarts and keeps its tasks. equal: nothing; additive: resources and
        /// attributes may be added. Default in Mesos: equal.
        reconfiguration_policy: String = "additive",
        /// sandbox: stdout and stderr of tasks grow without limit. rotate: they are rotated by size, and keep their
        /// timestamps and offsets. logrotate: they are rotated as in Mesos, to stdout.1 and so on, without timestamps.
        container_logger: String = "sandbox",
        /// Size at which --container_logger rotates stdout.
        max_stdout_size: String = "10MB",
        /// Size at which --container_logger rotates stderr.
        max_stderr_size: String = "10MB",
        /// Options of logrotate. Only 'rotate N' has an effect: keep N old files of stdout. Default: 4 with
        /// --container_logger=rotate, which keeps at least 1; none with logrotate.
        logrotate_stdout_options: Option<String>,
        /// Like --logrotate_stdout_options, for stderr.
        logrotate_stderr_options: Option<String>,
        /// Prefix of the variables by which a task overrides its log rotation, such as
        /// CONTAINER_LOGGER_MAX_STDOUT_SIZE=1MB.
        environment_variable_prefix: String = "CONTAINER_LOGGER_",
        /// Kill tasks that use more disk space than they requested. Turns on the isolator disk/du.
        enforce_container_disk_quota: bool,
        /// Kill a task that takes its team's sandboxes, logs, volumes and trash above the team's disk quota. Implied by
        /// --enforce_container_disk_quota.
        enforce_team_disk_quota: bool,
        /// Interval between checks of the disk usage of tasks.
        container_disk_watch_interval: Duration = "15secs",
        /// Refuse tasks with linux_info.share_pid_namespace, which can see and signal the host's processes. Default in
        /// Mesos: false.
        disallow_sharing_agent_pid_namespace: bool = "true",
        /// Refuse tasks with linux_info.ipc_mode SHARE_PARENT, which can access the host's shared memory. Default in
        /// Mesos: false.
        disallow_sharing_agent_ipc_namespace: bool = "true",
        /// Capabilities of tasks that request none: {"capabilities":["CHOWN",...]} or names separated by commas.
        /// Default: those in the documentation, limited to --bounding_capabilities.
        effective_capabilities | allowed_capabilities: Option<Json>,
        /// Capabilities that tasks may request, in the same form. Default: --effective_capabilities.
        bounding_capabilities: Option<Json>,
        /// Directory of the seccomp profiles that --seccomp_profile_name and tasks can name. They are in Docker's format.
        seccomp_config_dir: Option<PathBuf>,
        /// File in --seccomp_config_dir with the profile of tasks that name none. Default: the built-in filter.
        seccomp_profile_name: Option<String>,
        /// Run tasks with docker.privileged. They can do everything that root can do on this host.
        allow_privileged: bool,
        /// What tasks may use without further flags if their owner may run commands as root on this host anyway: none,
        /// or some of paths, capabilities, privileged, devices and namespaces, separated by commas.
        host_access: Option<String>,
        /// No effect: sandboxes of nested and standalone containers are always removed with the others.
        gc_non_executor_container_sandboxes: bool,
        /// Log file of this agent, written by another program such as syslog; served as /slave/log. tepui only reads
        /// it.
        external_log_file: Option<PathBuf>,
        /// Keep sandboxes of finished tasks for at most this long; shorter as the disk fills up.
        gc_delay: Duration = "1weeks",
        /// Fraction of the disk's bytes and inodes to keep free by deleting sandboxes of finished tasks before --gc_delay.
        gc_disk_headroom: String = "0.1",
        /// Keep the data of destroyed persistent volumes for this long, for `tepui volume restore`. The oldest is
        /// deleted sooner when its disk gets close to --min_free_disk.
        volume_trash_retention: Duration = "1days",
        /// Take no new tasks while a disk with --work_dir, --docker_store_dir or --runtime_dir has less free space: a
        /// size, a percentage, or both (the lower one applies). 0 turns this off.
        min_free_disk: String = "5%,1GB",
        /// Below --min_free_disk, stop a workload that fills the disk, unless it has a writable volume or host path.
        enforce_min_free_disk: bool,
        /// Fail an image pull before it takes the disk below --min_free_disk. Unused images are removed first.
        pulls_keep_min_free_disk: bool,
        /// Interval between checks of free disk space, for --gc_delay.
        disk_watch_interval: Duration = "1mins",
        /// Finished tasks to keep in memory per framework.
        max_completed_executors_per_framework: usize = "150",
        /// Size of /dev/shm in containers, such as 64MB.
        default_container_shm_size: Option<String>,
        /// File with this agent's credentials for the master: {"principal":...,"secret":...} or principal and secret on
        /// one line.
        credential: Option<PathBuf>,
        /// Require credentials or a token for HTTP requests that can change something. Needs --http_credentials or
        /// --jwt_secret_key.
        authenticate_http_readwrite | authenticate_http: bool,
        /// Require credentials or a token for read-only HTTP requests. Needs --http_credentials or --jwt_secret_key.
        authenticate_http_readonly: bool,
        http_credentials: shared::Credentials,
        jwt_secret_key | executor_secret_key: shared::JwtSecretKey,
        firewall_rules: shared::FirewallRules,
        http_cors_allowed_origins: shared::CorsOrigins,
        audit: AuditFlags,
        rate_limit: RateLimitFlags,
        /// Require the token that each executor gets from the agent, signed with --jwt_secret_key. Without it,
        /// executors need none, and the agent accepts them from its own host and containers only.
        authenticate_http_executors: bool,
        /// Accept executors on libmesos. They have no token, so --authenticate_http_executors refuses them, too.
        libmesos: bool = "true",
        unsupported_switches: UnsupportedSwitches,
        acls: shared::Acls,
        unsupported: UnsupportedFlags,
        tls: AgentTlsFlags,
    }

    /// Mesos' protections that are refused when they are turned on, so that no operator relies on them.
    pub struct UnsupportedSwitches {
        /// Refused if true: not supported yet.
        enforce_container_ports: bool,
        /// Refused if true: not supported yet.
        xfs_kill_containers: bool,
    }

    /// Other flags of Mesos that would be unsafe to ignore, and are refused.
    pub struct UnsupportedFlags {
        /// Refused: tepui runs images without an external containerizer such as Deimos.
        containerizer_path: Option<String>,
        /// Refused: each task names its own image.
        default_container_image: Option<String>,
        /// Refused: give the directory as --docker_registry.
        docker_local_archives_dir: Option<String>,
        secret_resolver: shared::RefusedModule,
        modules: shared::RefusedModule,
        modules_dir: shared::RefusedModule,
        hooks: shared::RefusedModule,
        master_detector: shared::RefusedModule,
        /// Refused: not supported yet.
        resource_provider_config_dir: Option<String>,
        /// Refused: not supported yet.
        csi_plugin_config_dir: Option<String>,
    }
}
