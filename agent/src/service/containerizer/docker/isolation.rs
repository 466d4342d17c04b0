//! The isolation and privileges of containers of type DOCKER.

use runtime::{Capability, Controller, Isolation};

use crate::config::{Config, HostAccess};

/// The controllers behind Docker's defaults and the supported parameters.
const CONTROLLERS: [Controller; 5] =
    [Controller::Cpu, Controller::Memory, Controller::Devices, Controller::Pids, Controller::Cpuset];

impl Config {
    /// Adds the isolation of a Docker container, as far as it is `available` on the host.
    ///
    /// Mesos: `--isolation` configures only its own containerizer, so usual values list none of this.
    pub(crate) fn add_docker_isolation(&mut self, available: &Isolation) {
        let isolation = &mut self.isolation;
        if !isolation.controllers.contains(&Controller::Pids) {
            // Docker: only the parameter `pids-limit` sets a limit.
            self.limits.pids_max = None;
        }

        isolation
            .controllers
            .extend(available.controllers.iter().filter(|controller| CONTROLLERS.contains(controller)));
        isolation.pid |= available.pid;
        isolation.ipc |= available.ipc;
        isolation.uts |= available.uts;
        isolation.cgroup |= available.cgroup;
        isolation.seccomp |= available.seccomp;

        if !isolation.capabilities {
            isolation.capabilities = true;
            self.add_docker_capabilities();
        }
    }

    /// Replaces our stricter defaults by Docker's, if tasks may request any capability. Images use them for `ping` and `sudo`.
    pub(crate) fn use_docker_privileges(&mut self) {
        if self.host_access.contains(&HostAccess::Capabilities) && self.user_namespace.is_none() {
            self.add_docker_capabilities();
            self.isolation.no_new_privileges = false;
        }
    }

    fn add_docker_capabilities(&mut self) {
        // Without the controller, a new device node would open the host's disks.
        let mknod = self.isolation.controllers.contains(&Controller::Devices).then_some("MKNOD");
        let names = mknod.into_iter().chain(["NET_RAW"]);
        self.privileges.default.extend(names.filter_map(|name| name.parse::<Capability>().ok()));
    }
}
