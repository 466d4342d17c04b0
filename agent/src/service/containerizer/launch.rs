//! The last step: the runtime starts the container's keeper and command.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use model::ContainerId;
use runtime::protocol::Command;
use runtime::{ContainerOutcome, ContainerSpec, KeeperHandle, Network, Runtime};

use super::keeper::KeeperConnection;
use super::network::is_of_network;
use super::spec::{self, Prepared};
use super::steps::{Start, Step};
use super::{LOST, Shared, exit_of, failed, failure_of, invalid, policy};
use crate::containerizer::Pending;
use crate::logic::{ContainerState, Event, LaunchFailure, Program};

/// Timeout for the end of a container after SIGKILL. Mesos: `--cgroups_destroy_timeout`, 60 s.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct LaunchStep;

impl Step for LaunchStep {
    fn name(&self) -> &'static str {
        "launch"
    }

    fn check(&self, start: &Start) -> Result<(), String> {
        if is_of_network(start.container()) {
            return Err(format!(
                "The container id {} belongs to a network; choose another one",
                start.container()
            ));
        }
        spec::check(&start.launch.program, &start.task)
    }

    fn run<'a>(&'a self, start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async move {
            let mut spec = spec_of(start).map_err(invalid)?;
            spec.volumes = std::mem::take(&mut start.volumes);
            spec.owned_volumes = std::mem::take(&mut start.owned_volumes);
            spec.data_volumes = std::mem::take(&mut start.data_volumes);
            start.reports.send(Event::ContainerPrepared { container: start.container().clone() });
            let launched = start.containerizer.blocking(move |shared| shared.runtime.launch(&spec)).await?;
            let handle = launched.map_err(|error| match error {
                runtime::LaunchError::Failed { failure, .. } => failure_of(&failure),
                other => failed(model::error_chain(&other)),
            })?;
            let keeper = KeeperConnection::new(handle.into_stream())
                .map_err(|error| failed(format!("Can't talk to the keeper of the container: {error}")))?;
            start.keeper = Some(keeper);
            Ok(())
        })
    }

    /// Kills the container; removes its cgroups and exit record.
    fn undo(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        // A container with an invalid id was never launched.
        let Ok(id) = runtime::ContainerId::new(container.as_str()) else { return Ok(()) };
        remove(&shared.runtime, &id).inspect_err(|_| shared.lock_tally().destroy_errors += 1)
    }

    fn leftovers(&self, shared: &Shared) -> Vec<ContainerId> {
        shared.runtime.containers().iter().map(|id| ContainerId::new(id.as_str())).collect()
    }
}

/// The spec of a container, without its volumes.
fn spec_of(start: &Start) -> Result<ContainerSpec, String> {
    let (launch, shared) = (&start.launch, &start.containerizer.0);
    let tokens = shared.tokens.as_ref().filter(|_| matches!(launch.program, Program::Executor(_)));
    let prepared = Prepared {
        sandbox: &start.sandbox,
        image: start.image.as_ref(),
        network: start.network.clone(),
        address: start.address,
        agent_port: start.agent_port,
        token: tokens.map(|tokens| tokens.issue(&launch.run)),
        sandboxes: shared.paths.sandboxes(),
    };
    let mut spec = spec::spec(&policy::config_for(&shared.config, &start.confinement), launch, &prepared)?;
    policy::confine(&mut spec, &start.confinement)?;
    if let Network::Veth(_) | Network::Prepared(_) = prepared.network {
        // Mesos: a container with a network of its own has its id as the default host name.
        spec.hostname.get_or_insert_with(|| launch.run.container.to_string());
    }
    Ok(spec)
}

/// Kills a container, and removes its cgroups and exit record.
pub(super) fn remove(runtime: &Runtime, id: &runtime::ContainerId) -> Result<(), String> {
    kill(runtime, id).and_then(|()| runtime.cleanup(id).map_err(|error| model::error_chain(&error)))
}

/// Sends SIGKILL to a container that has a keeper, and waits for the end of both.
fn kill(runtime: &Runtime, id: &runtime::ContainerId) -> Result<(), String> {
    let Ok(stream) = runtime.connect(id) else { return Ok(()) };
    stream.set_read_timeout(Some(KILL_TIMEOUT)).map_err(|error| error.to_string())?;
    let mut keeper = KeeperHandle::new(id.clone(), stream);
    // Fails if the container ends just now.
    let _ = keeper.send(&Command::Kill { grace_ms: Some(0), why: None });
    loop {
        match keeper.report() {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Err(format!(
                    "it is still there {} s after SIGKILL; look for its processes in state D (ps), which wait for a disk \
                     or a network mount",
                    KILL_TIMEOUT.as_secs()
                ));
            }
            Err(_) => return Ok(()),
        }
    }
}

/// States of the containers of an earlier agent process. Those whose start had not begun are left out: the agent
/// reports that their tasks never ran. So are those of named networks, which belong to no task.
pub(super) fn find(runtime: &Runtime) -> BTreeMap<ContainerId, ContainerState> {
    let found = runtime.recover().into_iter().filter_map(|container| {
        let id = Some(ContainerId::new(container.id.as_str())).filter(|id| !is_of_network(id))?;
        let state = match container.state {
            runtime::ContainerState::NeverStarted => return None,
            runtime::ContainerState::Running(_) => ContainerState::Running,
            runtime::ContainerState::Ended(ContainerOutcome::Exited(record)) => {
                ContainerState::Exited(exit_of(&record))
            }
            runtime::ContainerState::Ended(ContainerOutcome::Failed(failure)) => {
                ContainerState::Failed(failure_of(&failure))
            }
            runtime::ContainerState::Lost => ContainerState::Lost(LOST.to_owned()),
        };
        Some((id, state))
    });
    found.collect()
}
