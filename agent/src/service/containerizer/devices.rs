//! The devices of a container: assigns its GPUs, and resolves the devices that it requests by name.
//!
//! The CDI specs are read at each start, because a driver upgrade changes them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use model::docker::DeviceOption;
use model::{ContainerId, Resources};
use tokio::time::{Instant, timeout_at};

use super::gpu_records::{GpuRecords, HeldGpu, Holders};
use super::outcome::{blocking, failed, invalid};
use super::parameters;
use super::start::Start;
use crate::cdi::{DeviceError, Edits, Gpu, Registry};
use crate::config::Devices;
use crate::logic::{LaunchFailure, Program};

/// How long a container waits for GPUs. The master offers them again before their last container is cleaned up, and those of
/// a removed framework even while its tasks are stopping.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a container got no devices.
#[derive(Debug, thiserror::Error)]
enum AssignError {
    #[error(
        "The task needs gpus:{0}, but other containers did not release them within {seconds} s; the agent's /containers shows which",
        seconds = RELEASE_TIMEOUT.as_secs()
    )]
    Busy(usize),
    #[error("The task needs gpus:{wanted}, but the CDI specs have only {found} now ({searched})")]
    Lost { wanted: usize, found: usize, searched: String },
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("Failed to access the GPU records in the agent's --work_dir: {0}")]
    Records(#[from] std::io::Error),
}

fn gpu_count(resources: &Resources) -> usize {
    usize::try_from(resources.scalar("gpus").millis() / 1000).unwrap_or_default()
}

/// Refuses devices that the agent doesn't allow. Does no I/O.
pub(super) fn check_named(config: &Devices, task: &wire::v1::TaskInfo) -> Result<(), String> {
    if let Some(device) = parameters::options(task)?.devices.iter().find(|device| !config.allows(device)) {
        let device = device.source();
        return Err(format!(
            "The task asks for the device {device}, which is not in this agent's --task_devices"
        ));
    }
    Ok(())
}

/// Like [`check_named`], and also refuses GPUs that the agent can't assign.
pub(super) fn check(config: &Devices, start: &Start) -> Result<(), String> {
    check_named(config, &start.task)?;
    let options = parameters::options(&start.task)?;
    let has_gpus = gpu_count(&start.launch.resources) > 0;
    let why = match start.launch.program {
        Program::Client { .. } if has_gpus => {
            "A container launched through the agent API can't request gpus: they are allocated only \
             through offers"
        }
        _ if has_gpus && !config.offers_gpus => {
            "The task asks for gpus, but this agent's --isolation lacks gpu/cdi"
        }
        _ if !has_gpus && options.gpus.is_some_and(|gpus| !matches!(gpus.as_str(), "" | "0")) => {
            "The Docker parameter 'gpus' can't select GPUs; request the resource gpus, and the agent assigns them"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

pub(super) struct DeviceManager {
    pub(super) config: Devices,
    pub(super) records: GpuRecords,
}

/// The devices that a container needs.
#[derive(Clone)]
struct Request {
    container: ContainerId,
    gpus: usize,
    /// Mesos: a nested container of an API call uses the GPUs of the container that it is in.
    shares_with: Option<ContainerId>,
    named: Vec<DeviceOption>,
}

impl DeviceManager {
    /// Returns the edits for all devices of a container. It holds its GPUs until [`GpuRecords::release`].
    pub(super) async fn assign(self: &Arc<Self>, start: &Start) -> Result<Edits, LaunchFailure> {
        let launch = &start.launch;
        // A nested API container shares the GPUs of its outermost ancestor, whose id precedes the first dot.
        let parent = match &launch.program {
            Program::Client { parent: Some(parent), .. } if self.config.offers_gpus => {
                Some(parent.container())
            }
            _ => None,
        };
        let request = Request {
            container: start.container().clone(),
            // The resources of a default executor include those of its tasks, which have their own containers.
            gpus: if let Program::Shared(_) = launch.program { 0 } else { gpu_count(&launch.resources) },
            shares_with: parent.and_then(|parent| parent.as_str().split('.').next()).map(ContainerId::new),
            named: parameters::options(&start.task).map_err(invalid)?.devices,
        };
        if request.gpus == 0 && request.shares_with.is_none() && request.named.is_empty() {
            return Ok(Edits::default());
        }

        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let mut releases = self.records.releases();
        loop {
            let manager = self.clone();
            let request = request.clone();
            match blocking(move || manager.try_assign(&request)).await? {
                Err(AssignError::Busy(_)) if Instant::now() < deadline => tokio::select! {
                    _ = timeout_at(deadline, releases.changed()) => {}
                    killed = start.killed() => return Err(killed),
                },
                assigned => return assigned.map_err(|error| failed(error.to_string())),
            }
        }
    }

    /// Resolves the named devices, and picks and records free GPUs. Fails with `Busy` if too few are free now. Blocks.
    fn try_assign(&self, request: &Request) -> Result<Edits, AssignError> {
        let registry = Registry::read(&self.config.spec_dirs);
        let mut edits = Edits::default();
        for device in &request.named {
            match device {
                DeviceOption::Cdi(name) => edits.add_device(registry.device(name)?)?,
                DeviceOption::Node { host, container, permissions } => {
                    edits.add_path(Path::new(host), Path::new(container), permissions)?;
                }
            }
        }

        let gpus = registry.gpus(self.config.chosen_gpus.as_deref());
        let records = self.records.lock();
        let holders = records.read()?;
        let picked = pick(&registry, &gpus, &holders, request.gpus)?;

        let parent_gpus = request.shares_with.as_ref().and_then(|parent| holders.get(parent));
        let shared = gpus
            .iter()
            .filter(|gpu| parent_gpus.is_some_and(|held| held.iter().any(|held_gpu| held_gpu.is(gpu))));
        picked.iter().copied().chain(shared).try_for_each(|gpu| edits.add_device(gpu.device))?;

        if !picked.is_empty() {
            records.write(&request.container, &picked.into_iter().map(HeldGpu::of).collect::<Vec<_>>())?;
        }
        Ok(edits)
    }
}

/// Picks `wanted` free GPUs whose files exist. If there are too few, a stale spec is the preferred explanation.
fn pick<'a>(
    registry: &Registry,
    gpus: &'a [Gpu<'a>],
    holders: &Holders,
    wanted: usize,
) -> Result<Vec<&'a Gpu<'a>>, AssignError> {
    let is_held = |gpu: &Gpu<'_>| holders.values().flatten().any(|held| held.is(gpu));
    let mut picked = Vec::new();
    let mut stale_error = None;
    for gpu in gpus.iter().filter(|gpu| !is_held(gpu)) {
        if picked.len() == wanted {
            break;
        }
        // The edits are discarded: this only tests that the GPU's files exist.
        match Edits::default().add_device(gpu.device) {
            Ok(()) => picked.push(gpu),
            Err(error) => stale_error = Some(error),
        }
    }

    if picked.len() == wanted {
        return Ok(picked);
    }
    match stale_error {
        Some(error) => Err(error.into()),
        None if gpus.len() < wanted => {
            Err(AssignError::Lost { wanted, found: gpus.len(), searched: registry.searched() })
        }
        None => Err(AssignError::Busy(wanted)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cdi::tests::NVIDIA;

    #[test]
    fn no_gpu_is_assigned_twice() {
        let dir = tempfile::tempdir().unwrap();
        let write_spec = |text: &str| fs::write(dir.path().join("a.yaml"), text).unwrap();
        // A new manager each time, as after a restart.
        let manager = || DeviceManager {
            config: Devices {
                common: Vec::new(),
                offers_gpus: true,
                spec_dirs: vec![dir.path().to_owned()],
                chosen_gpus: None,
                allowed: Vec::new(),
            },
            records: GpuRecords::new(dir.path().join("records")),
        };
        let assign = |container: &str, gpus, parent: Option<&str>| -> Result<String, AssignError> {
            let shares_with = parent.map(ContainerId::new);
            let request =
                Request { container: ContainerId::new(container), gpus, shares_with, named: Vec::new() };
            Ok(manager().try_assign(&request)?.devices.nodes.pop().unwrap().path.display().to_string())
        };
        write_spec(NVIDIA);
        assert!(matches!(assign("a", 3, None), Err(AssignError::Lost { found: 2, .. })));
        assert_eq!(assign("a", 1, None).unwrap(), "/dev/nvidia1");
        assert_eq!(assign("a.nested", 0, Some("a")).unwrap(), "/dev/nvidia1");
        write_spec(&NVIDIA.replace("GPU-a", "GPU-renamed"));
        assert_eq!(assign("b", 1, None).unwrap(), "/dev/nvidia0");
        assert!(matches!(assign("c", 1, None), Err(AssignError::Busy(1))));
        for container in ["a", "b", "unknown"] {
            manager().records.release(&ContainerId::new(container)).unwrap();
        }
        write_spec(&NVIDIA.replace("/dev/zero", "/dev/lost"));
        assert_eq!(assign("c", 1, None).unwrap(), "/dev/nvidia0");
        assert!(matches!(assign("d", 1, None), Err(AssignError::Device(DeviceError::Stale { .. }))));
    }
}
