//! Checks Mesos' messages against a workload policy. Master, agents and schedulers all use these functions.
//!
//! The check is an allow-list: a volume source or Docker parameter that it doesn't know is a violation. What messages
//! don't show, such as user namespaces and the target of a redirect, is enforced by the agent.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::Resources;
use model::docker::{DeviceOption, Parameters, RunOptions};
use model::mount_targets::{Mount, is_system_path};
use model::named_volumes::check_driver;
use model::networks::{BUILT_IN_NETWORK, wanted};
use model::services::{Publication, is_reserved_port};
use plain_text::{MAX_QUOTED, quoted};
use wire::v1;
use wire::v1::capability_info::Capability;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::container_info::docker_info::Network as DockerNetwork;
use wire::v1::executor_info::Type as ExecutorType;
use wire::v1::linux_info::IpcMode;
use wire::v1::r_limit_info::RLimit;
use wire::v1::r_limit_info::r_limit::Type as LimitType;
use wire::v1::volume::source::Type as SourceType;

use super::{Restrictions, Rule, Violation};

/// The capabilities that containers have by default.
const DEFAULT_CAPABILITIES: [Capability; 12] = [
    Capability::AuditWrite,
    Capability::Chown,
    Capability::DacOverride,
    Capability::Fowner,
    Capability::Fsetid,
    Capability::Kill,
    Capability::NetBindService,
    Capability::Setfcap,
    Capability::Setgid,
    Capability::Setpcap,
    Capability::Setuid,
    Capability::SysChroot,
];
/// Sysctls that neither affect other containers nor let one use memory beyond its limit.
const SAFE_SYSCTLS: [&str; 14] = [
    "kernel.domainname",
    "kernel.shm_rmid_forced",
    "kernel.shmall",
    "kernel.shmmax",
    "net.core.somaxconn",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_syncookies",
];
/// Linux: the highest RLIMIT_NICE that allows no negative nice value.
const MAX_NICE_LIMIT: u64 = 20;
/// Minimum memory request of a container, in MB.
const MIN_MEMORY: f64 = 1.0;
/// Maximum number of published ports of a task. Each is taken on every agent, and no quota counts it.
const MAX_PUBLISHED_PORTS: usize = 100;

/// The owner of the network and IPC namespaces that a container shares if it has none of its own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Host,
    Container,
}

impl Restrictions<'_> {
    /// Checks a task of a LAUNCH, with its executor if it has one.
    pub fn check_task(&self, task: &v1::TaskInfo) -> Result<(), Violation> {
        match &task.executor {
            Some(executor) => self.check_group(executor, std::slice::from_ref(task)),
            None => {
                self.check_container(task.container.as_ref(), task.command.as_ref())?;
                self.check_published_ports(task)
            }
        }
    }

    fn check_published_ports(&self, task: &v1::TaskInfo) -> Result<(), Violation> {
        let publications: BTreeSet<_> =
            Publication::of_task(task.discovery.as_ref()).map(|(publication, _)| publication).collect();
        if publications.len() > MAX_PUBLISHED_PORTS {
            self.require(
                Rule::BeyondQuota,
                format_args!("the container publishes more than {MAX_PUBLISHED_PORTS} ports"),
            )?;
        }
        for published in publications {
            if published.address.is_some() {
                self.require(
                    Rule::HostNetwork,
                    format_args!("the container publishes {published} on its own host"),
                )?;
            } else if is_reserved_port(published.port) {
                self.require(
                    Rule::HostNetwork,
                    format_args!("the container publishes the reserved port {published}"),
                )?;
            }
        }
        Ok(())
    }

    /// Checks an executor and the tasks that it is to run. The default executor has neither image nor command, and
    /// holds the network of its tasks. A custom executor is a container like any other.
    pub fn check_group(&self, executor: &v1::ExecutorInfo, tasks: &[v1::TaskInfo]) -> Result<(), Violation> {
        let is_custom = executor.r#type() != ExecutorType::Default || executor.command.is_some();
        if is_custom {
            self.check_image(executor.container.as_ref())?;
        }
        self.check_options(executor.container.as_ref(), executor.command.as_ref(), Parent::Host)?;
        for task in tasks {
            self.check_published_ports(task)?;
            // The agent starts no container for the task of a custom executor.
            if !is_custom {
                self.check_image(task.container.as_ref())?;
            }
            self.check_options(task.container.as_ref(), task.command.as_ref(), Parent::Container)?;
        }
        Ok(())
    }

    /// Requires that the memory which tasks can use is what they request, since only requests count against a quota.
    /// A container that requests none has no limit.
    pub fn check_memory(
        &self,
        executor: Option<&v1::ExecutorInfo>,
        tasks: &[v1::TaskInfo],
    ) -> Result<(), Violation> {
        let memory =
            |resources: &[v1::Resource]| Resources::from_wire(resources).map(|parsed| parsed.mem().as_f64());
        for task in tasks {
            // An executor outlives its tasks. Invalid resources are reported by the master's validation.
            let outer = executor.map_or(&task.resources, |executor| &executor.resources);
            let (Ok(outer_memory), Ok(requested)) = (memory(outer), memory(&task.resources)) else {
                continue;
            };

            if outer_memory < MIN_MEMORY {
                let violation = format_args!("the container requests less than {MIN_MEMORY} MB of memory");
                self.require(Rule::BeyondQuota, violation)?;
            }
            // Requests are rounded to thousandths.
            if task.limits.get("mem").is_some_and(|limit| limit.value > requested + 0.001) {
                let violation =
                    format_args!("the container has a memory limit above its request of {requested} MB");
                self.require(Rule::BeyondQuota, violation)?;
            }
        }
        Ok(())
    }

    /// Checks a top-level container, such as that of a command task.
    pub fn check_container(
        &self,
        container: Option<&v1::ContainerInfo>,
        command: Option<&v1::CommandInfo>,
    ) -> Result<(), Violation> {
        self.check_image(container)?;
        self.check_options(container, command, Parent::Host)
    }

    /// Checks a nested container, which has its own root filesystem and its parent's network.
    pub fn check_nested(
        &self,
        container: Option<&v1::ContainerInfo>,
        command: Option<&v1::CommandInfo>,
    ) -> Result<(), Violation> {
        self.check_image(container)?;
        self.check_exec(container, command)
    }

    /// Checks a command that joins a running container, and so needs no image.
    pub fn check_exec(
        &self,
        container: Option<&v1::ContainerInfo>,
        command: Option<&v1::CommandInfo>,
    ) -> Result<(), Violation> {
        self.check_options(container, command, Parent::Container)
    }

    /// Requires that the policy allows both `rule` and [`Rule::HostUsers`], for a feature that can't work in a user namespace.
    fn require_with_host_users(&self, rule: Rule, violation: &str) -> Result<(), Violation> {
        self.require(rule, violation)?;
        self.require(Rule::HostUsers, format_args!("{violation} and so needs the host's user ids"))
    }

    /// Requires that a container has an image, unless the policy allows running without one.
    fn check_image(&self, container: Option<&v1::ContainerInfo>) -> Result<(), Violation> {
        let has_image = container.is_some_and(|container| match container.r#type() {
            ContainerType::Docker => container.docker.as_ref().is_some_and(|docker| !docker.image.is_empty()),
            ContainerType::Mesos => container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some()),
        });
        if has_image {
            return Ok(());
        }
        self.require_with_host_users(Rule::NoImage, "the container has no image")
    }

    /// Checks everything but the image: Docker options, volumes, Linux settings, rlimits, fetched URIs and networks.
    fn check_options(
        &self,
        container: Option<&v1::ContainerInfo>,
        command: Option<&v1::CommandInfo>,
        parent: Parent,
    ) -> Result<(), Violation> {
        if let Some(container) = container {
            container.docker.iter().try_for_each(|docker| self.check_docker(docker, parent))?;
            container.volumes.iter().try_for_each(|volume| self.check_volume(volume))?;
            Mount::all_of(container).iter().try_for_each(|mount| self.check_mount_target(&mount.target))?;
            container.linux_info.iter().try_for_each(|linux| self.check_linux(linux, parent))?;
            let mut limits = container.rlimit_info.iter().flat_map(|info| &info.rlimits);
            limits.try_for_each(|limit| self.check_rlimit(limit))?;
        }
        let mut uris = command.iter().flat_map(|command| &command.uris);
        uris.try_for_each(|uri| self.check_uri(uri.value.trim()))?;
        self.check_networks(container.unwrap_or(&v1::ContainerInfo::default()), parent)
    }

    /// Checks each network that a container joins, including the bridge or host network that its settings only imply.
    fn check_networks(&self, container: &v1::ContainerInfo, parent: Parent) -> Result<(), Violation> {
        let interfaces = wanted(Some(container));
        for name in interfaces.iter().map(|interface| &interface.network) {
            if !self.policy.networks.contains(name) {
                let violation = format!("the container joins the network {}", quoted(name));
                self.require(Rule::OtherNetworks, self.with_own_networks(violation))?;
            }
        }

        let docker = container.docker.as_ref();
        let mode = docker.filter(|docker| docker.network.is_some()).map(|docker| docker.network());
        let has_docker_ports = docker.is_some_and(|docker| !docker.port_mappings.is_empty());
        let needs_bridge = |info: &v1::NetworkInfo| {
            !info.port_mappings.is_empty() || info.name.as_deref() == Some(BUILT_IN_NETWORK)
        };
        let implies_bridge = has_docker_ports || container.network_infos.iter().any(needs_bridge);

        // An explicit mode counts even if a network is named too, whichever of the two the agent prefers.
        if mode == Some(DockerNetwork::Bridge) || (interfaces.is_empty() && implies_bridge) {
            let violation = "the container joins the bridge network".to_owned();
            self.require(Rule::OtherNetworks, self.with_own_networks(violation))?;
        }

        let implies_host = mode.is_none() && interfaces.is_empty() && !implies_bridge;
        if parent == Parent::Host && (mode == Some(DockerNetwork::Host) || implies_host) {
            let violation = "the container uses the host's network".to_owned();
            self.require(Rule::HostNetwork, self.with_own_networks(violation))?;
        }
        Ok(())
    }

    /// Appends the networks that the policy allows, if any, to the description of a violation.
    fn with_own_networks(&self, violation: String) -> String {
        match self.policy.networks.as_slice() {
            [] => violation,
            allowed => format!("{violation} instead of the network {}", allowed.join(" or ")),
        }
    }

    fn check_docker(&self, docker: &v1::container_info::DockerInfo, parent: Parent) -> Result<(), Violation> {
        let mut options = Parameters::default();
        for parameter in &docker.parameters {
            if let Err(why) = options.add(&parameter.key, &parameter.value) {
                let key = quoted(&parameter.key);
                let why: String =
                    why.to_string().chars().filter(|c| !c.is_control()).take(MAX_QUOTED).collect();
                let violation =
                    format_args!("the container has the unknown or invalid Docker parameter {key} ({why})");
                self.require(Rule::Privileged, violation)?;
            }
        }

        // Parameters such as `privileged` and `pid` stand for fields of a container, and are checked in that form.
        let mut converted = v1::ContainerInfo::default();
        options.apply(&mut converted);
        if docker.privileged() || converted.docker.is_some_and(|docker| docker.privileged()) {
            self.require_with_host_users(Rule::Privileged, "the container is privileged")?;
        }
        converted.linux_info.iter().try_for_each(|linux| self.check_linux(linux, parent))?;

        // Without `..`, so that a new option doesn't compile until it is classified here.
        let Parameters {
            run,
            unconfined,
            socketcall,
            sysctls,
            devices,
            hooks,
            // Checked above, as fields of the container.
            fields: _,
            // The master converts these to fields before it checks a launch, and agents refuse them.
            network: _,
            ip: _,
            // Agents hold that task to this policy too.
            network_owner: _,
            // These affect only the container, or restrict it.
            entrypoint: _,
            groups: _,
            dropped_capabilities: _,
            drops_all_capabilities: _,
            no_new_privileges: _,
            init: _,
            anonymous_volumes: _,
            read_only: _,
            stop_signal: _,
            stop_timeout: _,
            oom_score_adj: _,
            names: _,
            limits: _,
            gpus: _,
            // Agents ignore it under a policy.
            allows_new_privileges: _,
            // The profile that it leaves out restricts nothing.
            is_apparmor_unconfined: _,
        } = options;

        // Agents check a hook's user, as they do the container's.
        if hooks.iter().any(|(_, hook)| hook.privileged) {
            self.require_with_host_users(Rule::Privileged, "a hook of the container is privileged")?;
        }
        if unconfined {
            self.require(Rule::Privileged, "the container replaces its seccomp filter")?;
        }
        if socketcall {
            self.require(
                Rule::Privileged,
                "the container may open sockets of any family (seccomp=socketcall)",
            )?;
        }

        for name in sysctls.keys().filter(|name| !SAFE_SYSCTLS.contains(&name.as_str())) {
            self.require(Rule::Privileged, format_args!("the container sets the sysctl {}", quoted(name)))?;
        }
        for device in devices.iter().map(DeviceOption::source) {
            self.require(Rule::Privileged, format_args!("the container uses the device {}", quoted(device)))?;
        }
        self.check_run_options(run)
    }

    /// Checks rlimits, added capabilities and volumes. The pattern has no `..`, so that a new option must be classified here.
    fn check_run_options(&self, options: RunOptions) -> Result<(), Violation> {
        let RunOptions {
            ulimits,
            capabilities,
            volumes,
            env: _,
            hostname: _,
            user: _,
            workdir: _,
            shm_megabytes: _,
            tmpfs: _,
        } = options;
        ulimits.iter().try_for_each(|limit| self.check_rlimit(limit))?;
        capabilities.into_iter().try_for_each(|capability| self.check_capability(capability))?;
        volumes.iter().try_for_each(|volume| self.check_volume(volume))
    }

    /// Requires the rules that make a workload root on the host, for a volume at `/dev`, or in `/sys` or `/proc`.
    pub fn check_mount_target(&self, target: &std::path::Path) -> Result<(), Violation> {
        if !is_system_path(target) {
            return Ok(());
        }

        let target = quoted(&target.to_string_lossy());
        let violation = format!("a volume at {target} needs root on the host, unlike one below /host");
        self.require(Rule::NoImage, &violation)?;
        self.require(Rule::HostUsers, &violation)
    }

    fn check_volume(&self, volume: &v1::Volume) -> Result<(), Violation> {
        let check_host_path = |path: &str| {
            self.require(Rule::HostPaths, format_args!("the container mounts the host path {}", quoted(path)))
        };
        let check_sandbox_path = |path: &str| {
            let escapes_sandbox = path.starts_with('/') || path.split('/').any(|segment| segment == "..");
            if escapes_sandbox { check_host_path(path) } else { Ok(()) }
        };

        // Mesos: a relative `host_path` is below the sandbox.
        if let Some(path) = volume.host_path.as_deref() {
            check_sandbox_path(path)?;
        }

        let Some(source) = &volume.source else { return Ok(()) };
        match source.r#type() {
            SourceType::Secret => Ok(()),
            SourceType::SandboxPath => match &source.sandbox_path {
                Some(sandbox) => check_sandbox_path(&sandbox.path),
                None => Ok(()),
            },
            SourceType::HostPath => check_host_path(source.host_path.as_ref().map_or("", |host| &host.path)),
            SourceType::DockerVolume => match &source.docker_volume {
                Some(docker) if check_driver(docker.driver()).is_err() => {
                    let driver = quoted(docker.driver());
                    self.require(
                        Rule::HostPaths,
                        format!("the container mounts a volume of the driver {driver}"),
                    )
                }
                // Docker: an absolute path in place of a name is a bind mount.
                Some(docker) if docker.name.starts_with('/') => check_host_path(&docker.name),
                // The agent keeps named volumes to their paths, and has no option that names a file.
                _ => Ok(()),
            },
            kind @ (SourceType::CsiVolume | SourceType::Unknown) => self.require(
                Rule::HostPaths,
                format_args!("the container mounts a volume of the type {}", kind.as_str_name()),
            ),
        }
    }

    fn check_linux(&self, linux: &v1::LinuxInfo, parent: Parent) -> Result<(), Violation> {
        let sets = [&linux.capability_info, &linux.bounding_capabilities, &linux.effective_capabilities];
        for number in sets.into_iter().flatten().flat_map(|set| &set.capabilities) {
            self.check_capability(Capability::try_from(*number).unwrap_or(Capability::Unknown))?;
        }
        if linux
            .seccomp
            .as_ref()
            .is_some_and(|seccomp| seccomp.unconfined() || seccomp.profile_name.is_some())
        {
            self.require(Rule::Privileged, "the container replaces its seccomp filter")?;
        }
        if parent == Parent::Host && linux.share_pid_namespace() {
            self.require_with_host_users(Rule::Privileged, "the container shares the host's PID namespace")?;
        }
        if parent == Parent::Host && linux.ipc_mode() == IpcMode::ShareParent {
            self.require_with_host_users(Rule::Privileged, "the container shares the host's IPC namespace")?;
        }
        Ok(())
    }

    fn check_capability(&self, capability: Capability) -> Result<(), Violation> {
        if DEFAULT_CAPABILITIES.contains(&capability) {
            return Ok(());
        }
        let name = capability.as_str_name();
        self.require(Rule::Capabilities, format_args!("the container adds the capability {name}"))
    }

    /// Refuses the limits that let a process raise its scheduling priority. Cgroups bound what the others allow.
    fn check_rlimit(&self, limit: &RLimit) -> Result<(), Violation> {
        let highest = match limit.r#type() {
            LimitType::RlmtRtprio => 0,
            LimitType::RlmtNice => MAX_NICE_LIMIT,
            _ => return Ok(()),
        };
        // Mesos: a limit without numbers is unlimited.
        if limit.hard.is_some_and(|hard| hard <= highest) {
            return Ok(());
        }
        let name = limit.r#type().as_str_name();
        self.require(
            Rule::Privileged,
            format_args!("the container raises its priority with the limit {name}"),
        )
    }

    /// Checks a URI that the agent fetches. The messages leave it out, since it may contain credentials.
    fn check_uri(&self, uri: &str) -> Result<(), Violation> {
        let scheme = uri.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            return self
                .require(Rule::HostPaths, "the container fetches a file that has no HTTP or HTTPS URL");
        }
        let uri = uri.parse::<http::Uri>().unwrap_or_default();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = |address: IpAddr| address.to_canonical().is_loopback();
        if host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback) {
            return self
                .require(Rule::AgentLoopback, format_args!("the container fetches a file from {host}"));
        }
        Ok(())
    }
}
