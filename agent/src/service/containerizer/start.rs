//! The input of the steps that start a container, and their results.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use images::ImageConfig;
use model::ContainerId;
use runtime::{Network, Rootfs};
use wire::v1;

use super::container::KillReceiver;
use super::default_container;
use super::outcome::killed;
use crate::containerizer::EventSink;
use crate::logic::{Launch, LaunchFailure};
use crate::service::Confinement;

pub(super) struct Start {
    pub(super) launch: Launch,
    /// The task whose container this is; for an executor, one with its command and container.
    pub(super) task: Arc<v1::TaskInfo>,
    /// Whether its container is the operator's `--default_container_info`.
    pub(super) has_default_container: bool,
    pub(super) confinement: Confinement,
    pub(super) reports: EventSink,
    kill: KillReceiver,
}

impl Start {
    pub(super) fn new(
        mut launch: Launch,
        default: Option<&v1::ContainerInfo>,
        confinement: Confinement,
        kill: KillReceiver,
        reports: EventSink,
    ) -> Start {
        let has_default_container =
            default.is_some_and(|default| default_container::apply(default, &mut launch.program));
        Start { task: launch.task(), launch, has_default_container, confinement, reports, kill }
    }

    pub(super) fn container(&self) -> &ContainerId {
        &self.launch.run.container
    }

    pub(super) fn uris(&self) -> &[v1::command_info::Uri] {
        self.task.command.as_ref().map_or(&[], |command| &command.uris)
    }

    pub(super) fn is_killed(&self) -> bool {
        self.kill.borrow().is_some()
    }

    /// Waits for a request to kill the container, and returns the failure to report.
    pub(super) async fn killed(&self) -> LaunchFailure {
        // The sender outlives the start.
        let _ = self.kill.clone().wait_for(Option::is_some).await;
        killed()
    }
}

/// The results of the steps before the launch.
pub(super) struct Prepared<'a> {
    /// The sandbox on the host.
    pub(super) sandbox: &'a Path,
    /// Set if the sandbox is inside one that the parent container can write.
    pub(super) nested: Option<&'a crate::service::nested_sandboxes::NestedSandbox>,
    pub(super) image: Option<&'a (ImageConfig, Rootfs)>,
    pub(super) network: Network,
    /// The container's address, unless it is the host's.
    pub(super) address: Option<IpAddr>,
    /// The host's address, for a container in the bridge network.
    pub(super) gateway: Option<Ipv4Addr>,
    /// Port on the container's loopback interface at which a custom executor reaches the agent, if it needs one.
    pub(super) agent_port: Option<u16>,
    /// The token of a custom executor.
    pub(super) token: Option<String>,
    /// The directory of all sandboxes.
    pub(super) sandboxes: PathBuf,
}
