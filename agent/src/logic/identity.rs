//! Decides whether a restarted agent keeps its id, and tells schedulers if its address has changed.

use core::net::IpAddr;

use model::TaskState;
use wire::v1;

use super::effect::RunId;
use super::state::State;
use super::status::StatusDraft;

/// Identity of a restarted agent.
pub(super) enum Identity {
    /// Unchanged, or registering for the first time.
    Same,
    /// The same agent with other resources or attributes.
    Changed(Box<v1::AgentInfo>),
    /// A new agent, with the reason for the log.
    Another(String),
}

impl State {
    /// Continues as the `previous` agent, if the configuration allows it.
    ///
    /// Mesos: an agent with changes that are not allowed does not start, unless the host was rebooted: then none of its
    /// tasks runs, and it registers as a new agent. Here an agent without containers keeps its id with another hostname,
    /// if the old one was only its address, or if it has volumes after a reboot: DHCP may change both address and name.
    pub(super) fn take_identity(
        &mut self,
        previous: Option<v1::AgentInfo>,
        rebooted: bool,
        has_running_containers: bool,
    ) -> Result<Identity, String> {
        let Some(previous) = previous else { return Ok(Identity::Same) };
        let Some(id) = previous.id.as_ref() else { return Ok(Identity::Same) };
        let mut current = self.settings.info.clone();
        current.id = Some(id.clone());

        let has_volumes = self.operations.total.volumes().next().is_some();
        let was_named_by_address = previous.hostname.parse::<IpAddr>().is_ok();
        let may_rename = was_named_by_address || (rebooted && has_volumes);
        // If a rename is allowed, the comparison below must not see it.
        let mut expected = previous.clone();
        if self.settings.has_host_id || (may_rename && !has_running_containers) {
            expected.hostname.clone_from(&current.hostname);
        }
        if self.settings.has_host_id {
            expected.port = current.port;
        }
        if rebooted && self.settings.may_shrink() {
            expected.resources.clone_from(&current.resources);
        }

        match self.settings.reconfiguration.allow(&expected, &current) {
            Ok(()) => {
                self.agent = Some(id.into());
                Ok(if previous == current { Identity::Same } else { Identity::Changed(Box::new(current)) })
            }
            Err(why) if rebooted => Ok(Identity::Another(format!(
                "This agent was {} before the host was rebooted and registers as a new one, because {why}",
                id.value
            ))),
            Err(why) => Err(format!(
                "This agent's configuration has changed since it registered as {}: {why}. Restore the old \
                 configuration (or use --reconfiguration_policy=additive if you only added to it), or \
                 abandon its tasks: stop it with SIGUSR1, or remove meta/slaves/latest from its work \
                 directory",
                id.value
            )),
        }
    }

    /// Reports the host's new address for running tasks that use the host's network. Custom executors report their
    /// tasks themselves.
    pub(super) fn report_changed_address(&mut self, run: &RunId) {
        let uses_host =
            self.containers.get(&run.container).is_some_and(|container| container.networks.is_empty());
        if !uses_host || self.executor(run).is_none_or(|executor| executor.kind.is_custom()) {
            return;
        }
        for key in self.live_tasks(run) {
            let task = self.task(&key).filter(|task| task.state == TaskState::Running);
            let Some(last_status) = task.and_then(|task| task.statuses.last()) else { continue };
            let networks = last_status.container_status.iter().flat_map(|status| &status.network_infos);
            let mut addresses = networks.flat_map(|network| &network.ip_addresses);
            if addresses.any(|address| address.ip_address() != self.settings.host_ip) {
                let draft = StatusDraft {
                    healthy: last_status.healthy,
                    check_status: last_status.check_status,
                    message: last_status.message.clone(),
                    ..StatusDraft::executor(TaskState::Running)
                };
                self.report_status(&key, draft);
            }
        }
    }
}
