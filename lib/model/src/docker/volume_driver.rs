//! Resolves `docker.volume_driver`, the older way to ask for named volumes.
//!
//! The master rewrites such volumes before it checks the launch. So policies, the records of volumes and agents of any
//! version see only `docker_volume`.

use std::path::Path;

use wire::v1;
use wire::v1::container_info::Type;

use crate::named_volumes::{NamedVolume, VolumeError, check_driver};

/// Converts the volumes of a DOCKER container with a driver. Mesos: a relative `host_path` is then a volume's name, and
/// not a path in the sandbox. A path in a persistent volume among `resources` stays, since its data is there.
///
/// # Errors
/// The driver is a plugin, or a name is invalid.
pub fn resolve_volume_driver(
    container: &mut v1::ContainerInfo,
    resources: &[v1::Resource],
) -> Result<(), VolumeError> {
    let driver = container.docker.as_ref().and_then(|docker| docker.volume_driver.as_deref());
    let (Type::Docker, Some(driver)) = (container.r#type(), driver) else { return Ok(()) };
    check_driver(driver)?;

    for volume in &mut container.volumes {
        if let (Some(name), None, None) = (&volume.host_path, &volume.image, &volume.source)
            && !name.starts_with('/')
            && !is_persistent(name, resources)
        {
            volume.source = NamedVolume::new(name)?.to_wire(&volume.container_path, volume.mode()).source;
            volume.host_path = None;
        }
    }
    Ok(())
}

fn is_persistent(path: &str, resources: &[v1::Resource]) -> bool {
    let mut volumes = resources.iter().filter_map(|resource| resource.disk.as_ref()?.volume.as_ref());
    volumes.any(|volume| Path::new(path).starts_with(&volume.container_path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wire::v1::volume::Mode;

    use super::*;

    /// The volume of a task that also has the persistent volume `kept`.
    fn resolve(kind: &str, driver: Option<&str>, path: &str) -> Result<v1::Volume, VolumeError> {
        let volume = json!({"mode": "RO", "container_path": "/data", "host_path": path});
        let docker = json!({"image": "db", "volume_driver": driver});
        let container = json!({"type": kind, "docker": docker, "volumes": [volume]}).to_string();
        let mut container: v1::ContainerInfo = wire::json::from_slice(container.as_bytes()).unwrap();
        let disk =
            r#"{"name":"disk","type":"SCALAR","disk":{"volume":{"mode":"RW","container_path":"kept"}}}"#;
        let disk: v1::Resource = wire::json::from_slice(disk.as_bytes()).unwrap();

        resolve_volume_driver(&mut container, &[disk])?;
        Ok(container.volumes.remove(0))
    }

    #[test]
    fn a_volume_driver_makes_relative_host_paths_named_volumes() {
        let named = NamedVolume::new("db").unwrap().to_wire("/data", Mode::Ro);
        assert_eq!(resolve("DOCKER", Some("local"), "db"), Ok(named));

        for (kind, driver, path) in [
            ("DOCKER", None, "db"),
            ("DOCKER", Some("local"), "/db"),
            ("DOCKER", Some("local"), "kept/db"),
            ("MESOS", Some("local"), "db"),
        ] {
            assert_eq!(resolve(kind, driver, path).unwrap().host_path(), path, "{kind} {driver:?}");
        }
    }

    #[test]
    fn volume_plugins_and_invalid_names_are_refused() {
        assert!(matches!(resolve("DOCKER", Some("rexray"), "/db"), Err(VolumeError::Driver(_))));
        assert!(matches!(resolve("DOCKER", Some("local"), "../db"), Err(VolumeError::Name(_))));
    }
}
