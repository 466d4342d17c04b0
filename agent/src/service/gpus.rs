//! Discovers the host's GPUs when the agent starts, and adds them to its resources.

use std::time::{Duration, Instant};

use background::spawn_blocking;
use model::problems::{Problem, ProblemKind, Subject};
use model::{Milli, Role};

use crate::AgentError;
use crate::cdi::{Edits, Registry};
use crate::config::{Config, ConfiguredResources, Devices};

/// How long to wait for the first GPU. At boot its spec may be generated after the agent has started.
const SPEC_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Adds the GPUs of the CDI specs to the configured resources, unless GPUs are off or set to 0. Fails if `--resources`
/// has GPUs that the agent can't provide.
pub(super) async fn discover(config: &mut Config) -> Result<(), AgentError> {
    let configured =
        config.resources.names.contains("gpus").then(|| config.resources.resources.scalar("gpus"));
    if !config.devices.offers_gpus || configured == Some(Milli::ZERO) {
        return match configured.filter(|configured| *configured > Milli::ZERO) {
            Some(configured) => Err(AgentError::Gpus(format!(
                "--resources has gpus:{configured}, but --isolation lacks gpu/cdi, so tasks would get no device"
            ))),
            None => Ok(()),
        };
    }
    let registry = wait_for_specs(&config.devices).await?;
    add_gpus(&registry, &config.devices, &mut config.resources)?;
    warn_of_specs(&registry, &config.devices);
    Ok(())
}

/// Reads the CDI specs repeatedly until they have a GPU, for at most [`SPEC_TIMEOUT`].
async fn wait_for_specs(devices: &Devices) -> Result<Registry, AgentError> {
    let deadline = Instant::now() + SPEC_TIMEOUT;
    let mut has_warned = false;
    loop {
        let dirs = devices.spec_dirs.clone();
        let read = spawn_blocking(move || Registry::read(&dirs)).await;
        let registry = read.map_err(|error| AgentError::Ended(error.to_string()))?;
        if !registry.gpus(None).is_empty() {
            return Ok(registry);
        }
        let why = format!("no CDI spec has a GPU ({})", registry.searched());
        if Instant::now() >= deadline {
            return Err(AgentError::Gpus(format!(
                "{why}; generate one, or remove the GPU isolator from --isolation"
            )));
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("{why}; waiting up to {} s", SPEC_TIMEOUT.as_secs());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Adds the GPUs to the resources, or checks the amount that the operator has set.
fn add_gpus(
    registry: &Registry,
    devices: &Devices,
    configured: &mut ConfiguredResources,
) -> Result<(), AgentError> {
    let gpus = registry.gpus(devices.chosen_gpus.as_deref());
    let refuse = |why: String| Err(AgentError::Gpus(format!("{why} ({})", registry.searched())));
    if let Some(name) =
        devices.chosen_gpus.iter().flatten().find(|name| !gpus.iter().any(|gpu| gpu.has_name(name)))
    {
        return refuse(format!("--nvidia_gpu_devices has '{name}', which is not a GPU of a CDI spec"));
    }

    let is_unset = configured.names.insert("gpus".to_owned());
    if is_unset {
        let role = configured.role.clone().unwrap_or_else(Role::star);
        let detected = model::resources::parse(&format!("gpus:{}", gpus.len()), &role);
        configured.resources.add(&detected.map_err(|error| AgentError::Gpus(error.to_string()))?);
        return Ok(());
    }

    let amount = configured.resources.scalar("gpus");
    if amount.millis() % 1000 != 0 {
        Err(AgentError::Gpus(format!("--resources has gpus:{amount}, which is not a whole number")))
    } else if usize::try_from(amount.millis() / 1000).is_ok_and(|count| count <= gpus.len()) {
        Ok(())
    } else {
        refuse(format!("--resources has gpus:{amount}, but the agent has only {}", gpus.len()))
    }
}

/// Reports invalid and stale specs and skipped hooks. None of these stops the agent, which may have running tasks.
fn warn_of_specs(registry: &Registry, devices: &Devices) {
    let remedy = "regenerate or remove the CDI spec, and restart the agent";
    let unusable = |why| Problem::warning(ProblemKind::DeviceSpecUnusable, Subject::this_host(), why, remedy);
    serving::problems::set("CDI specs", registry.problems.iter().map(unusable));
    let mut edits = Edits::default();
    let gpus = registry.gpus(devices.chosen_gpus.as_deref());
    if let Err(error) = gpus.iter().try_for_each(|gpu| edits.add_device(gpu.device)) {
        tracing::warn!("{error}");
    }
    let skipped = Vec::from_iter(registry.skipped());
    if !skipped.is_empty() {
        tracing::warn!("these hooks and edits of CDI specs are skipped: {}", skipped.join(", "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cdi::tests::{NVIDIA, registry};

    #[test]
    fn no_more_gpus_are_offered_than_exist() {
        let registry = registry(&[("a.yaml", NVIDIA)]);
        for (resources, chosen, expected) in [
            ("cpus:1", None, "2"),
            ("cpus:1", Some("GPU-a"), "1"),
            ("gpus:1", None, "1"),
            ("gpus:3", None, "gpus:3, but the agent has only 2"),
            ("gpus:2", Some("1"), "gpus:2, but the agent has only 1"),
            ("gpus:0.5", None, "not a whole number"),
            ("cpus:1", Some("all"), "'all', which is not a GPU"),
        ] {
            let chosen_gpus = chosen.map(|name: &str| vec![name.to_owned()]);
            let devices = Devices {
                offers_gpus: true,
                spec_dirs: Vec::new(),
                chosen_gpus,
                common: Vec::new(),
                allowed: Vec::new(),
            };
            let mut given = ConfiguredResources {
                resources: model::resources::parse(resources, &Role::star()).unwrap(),
                names: model::resources::names(resources),
                role: None,
            };
            match add_gpus(&registry, &devices, &mut given) {
                Ok(()) => assert_eq!(given.resources.scalar("gpus").to_string(), expected),
                Err(error) => assert!(expected.len() > 1 && error.to_string().contains(expected), "{error}"),
            }
        }
    }
}
