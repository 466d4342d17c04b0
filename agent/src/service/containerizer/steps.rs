//! The steps of a container's start, each with its undo.
//!
//! They run in the order of [`STEPS`]. After a failure, the steps so far are undone, the last one first. After the end
//! of a container all steps are undone, also if an earlier agent process started it: each step finds its files by the
//! container's id, and needs no state in memory.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use images::ImageConfig;
use model::ContainerId;
use runtime::{Network, Rootfs, Volume};
use wire::v1;

use super::fetch::FetchStep;
use super::image::ImageStep;
use super::keeper::KeeperConnection;
use super::launch::LaunchStep;
use super::network::{HeldNetwork, IsolationStep, NetworkStep, is_of_network};
use super::sandbox::SandboxStep;
use super::volumes::VolumesStep;
use super::{KillReceiver, RuntimeContainerizer, Shared, failed, invalid, killed, policy};
use crate::containerizer::{EventSink, Pending};
use crate::logic::{Launch, LaunchFailure};
use crate::service::Confinement;

/// All steps in order. As in Mesos, the sandbox is created before the image is pulled, so that users find it while the
/// task is staging.
pub(super) const STEPS: &[&dyn Step] =
    &[&SandboxStep, &IsolationStep, &ImageStep, &VolumesStep, &FetchStep, &NetworkStep, &LaunchStep];

/// All steps but the launch, whose undo removes the exit record.
pub(super) const PREPARING_STEPS: &[&dyn Step] = match STEPS.split_last() {
    Some((_, before)) => before,
    None => &[],
};

/// One step of a start. It does nothing if the task doesn't need it.
pub(super) trait Step: Sync {
    /// Name for the log.
    fn name(&self) -> &'static str;

    /// Refuses options that this step doesn't support. Called for all steps before the first one runs.
    fn check(&self, _start: &Start) -> Result<(), String> {
        Ok(())
    }

    /// Runs the step, and stores in `start` what later steps need.
    fn run<'a>(&'a self, _start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes all that [`Step::run`] created for a container, also after an incomplete run. Succeeds if there is
    /// nothing to remove. Blocks.
    fn undo(&self, _shared: &Shared, _container: &ContainerId) -> Result<(), String> {
        Ok(())
    }

    /// The containers for which [`Step::undo`] may have something to remove. Blocks.
    fn leftovers(&self, _shared: &Shared) -> Vec<ContainerId> {
        Vec::new()
    }
}

/// A start in progress: its parameters, and the results of the steps so far.
pub(super) struct Start {
    pub(super) containerizer: RuntimeContainerizer,
    pub(super) launch: Launch,
    /// The task whose container this is; for an executor, one with its command and container.
    pub(super) task: Arc<v1::TaskInfo>,
    pub(super) confinement: Confinement,
    pub(super) kill: KillReceiver,
    pub(super) reports: EventSink,
    /// The sandbox on the host.
    pub(super) sandbox: PathBuf,
    /// The task's image, if it has one, and the root filesystem created from it.
    pub(super) image: Option<(ImageConfig, Rootfs)>,
    /// The volumes, with real paths of the host.
    pub(super) volumes: Vec<Volume>,
    /// The sources among them that the user of the command gets.
    pub(super) owned_volumes: Vec<PathBuf>,
    /// The sources among them that the agent manages, unlike host paths.
    pub(super) data_volumes: Vec<PathBuf>,
    pub(super) network: Network,
    /// The container's address, unless it is the host's.
    pub(super) address: Option<IpAddr>,
    /// Port on the container's loopback interface at which its executor reaches the agent.
    pub(super) agent_port: Option<u16>,
    /// What the agent holds in the container's network.
    pub(super) held: Option<HeldNetwork>,
    /// The connection to the container's keeper.
    pub(super) keeper: Option<KeeperConnection>,
}

impl Start {
    pub(super) fn new(
        containerizer: RuntimeContainerizer,
        launch: Launch,
        confinement: Confinement,
        kill: KillReceiver,
        reports: EventSink,
    ) -> Start {
        Start {
            containerizer,
            task: launch.task(),
            launch,
            confinement,
            kill,
            reports,
            sandbox: PathBuf::new(),
            image: None,
            volumes: Vec::new(),
            owned_volumes: Vec::new(),
            data_volumes: Vec::new(),
            network: Network::Host,
            address: None,
            agent_port: None,
            held: None,
            keeper: None,
        }
    }

    pub(super) fn container(&self) -> &ContainerId {
        &self.launch.run.container
    }

    /// Runs all steps. After a failure only the sandbox is left.
    pub(super) async fn run(&mut self) -> Result<(), LaunchFailure> {
        if let Some(restrictions) = self.confinement.restrictions() {
            let Shared { config, runtime, .. } = &*self.containerizer.0;
            policy::check_launch(restrictions, &self.launch.program)
                .map_err(|why| invalid(policy::refusal(&why)))?;
            policy::check_isolators(restrictions, &config.isolation, &runtime.host().missing)
                .map_err(failed)?;
        }
        STEPS.iter().try_for_each(|step| step.check(self)).map_err(invalid)?;
        for (before, step) in STEPS.iter().enumerate() {
            if self.kill.borrow().is_some() {
                self.undo(before).await;
                return Err(killed());
            }
            if let Err(failure) = step.run(self).await {
                // The failed step may have done a part of its work.
                self.undo(before + 1).await;
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn undo(&self, begun: usize) {
        self.containerizer.undo(&STEPS[..begun], self.container()).await;
    }
}

/// Undoes steps of a container, the last one first. Blocks. Stops at a step that fails, because its files may be in use
/// and need the earlier steps. The agent's next start tries again.
pub(super) fn undo(steps: &[&dyn Step], shared: &Shared, container: &ContainerId) {
    if is_of_network(container) {
        // It goes on without a task. An API call that chose its id was refused.
        return;
    }
    for step in steps.iter().rev() {
        if let Err(why) = step.undo(shared, container) {
            tracing::warn!(%container, step = step.name(), "can't clean up after a container: {why}");
            return;
        }
        tracing::debug!(%container, step = step.name(), "undone");
    }
}

/// Cleans up containers that an earlier agent process left unfinished, which are all except the `known` ones. Blocks.
pub(super) fn undo_unfinished(shared: &Shared, known: impl Fn(&ContainerId) -> bool) {
    let left: BTreeSet<ContainerId> = STEPS.iter().flat_map(|step| step.leftovers(shared)).collect();
    left.iter().filter(|container| !known(container)).for_each(|container| undo(STEPS, shared, container));
}
