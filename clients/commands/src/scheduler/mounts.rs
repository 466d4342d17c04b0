//! `--volume` of apps and jobs: named volumes and bind mounts, which Marathon and Chronos define in the same way.

use std::collections::BTreeSet;

use api::definition::{Container, External, Volume};
use model::flags::{BadFlag, invalid_flag};
use model::named_volumes::NamedVolume;

/// An entry of a container's `volumes`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount(Volume);

impl Mount {
    /// Parses the values of `--volume`. `named` are the absolute sources that are paths of named volumes.
    pub fn parse_all(texts: &[String], named: &BTreeSet<String>) -> Result<Vec<Mount>, BadFlag> {
        let mut mounts = texts.iter().map(|text| Mount::parse(text)).collect::<Result<Vec<_>, _>>()?;
        for Mount(volume) in mounts.iter_mut().filter(|mount| named.contains(mount.0.host_path.as_str())) {
            volume.external = External::new(std::mem::take(&mut volume.host_path).as_str()).into();
        }
        Ok(mounts)
    }

    /// Parses `name:/path` or `/host/path:/path`, followed by `:ro` or `:rw`.
    pub fn parse(text: &str) -> Result<Mount, BadFlag> {
        let refuse = |why: &str| invalid_flag("volume", text, why);
        let parts: Vec<&str> = text.split(':').map(str::trim).collect();
        let (source, mut volume) = match parts[..] {
            [source, path] | [source, path, "rw"] if !path.is_empty() => (source, Volume::at(path, true)),
            [source, path, "ro"] if !path.is_empty() => (source, Volume::at(path, false)),
            _ => return Err(refuse("expected name:/container/path, /host/path:/container/path or …:ro")),
        };
        if source.starts_with('/') {
            volume.host_path = source.into();
        } else {
            NamedVolume::new(source)
                .map_err(|why| refuse(&format!("{why}; a path on the host begins with /")))?;
            volume.external = External::new(source).into();
        }
        Ok(Mount(volume))
    }

    /// Adds the mount to a container, in place of one at the same path. Fails if it has a persistent volume's name.
    pub fn apply(&self, container: &mut Container) -> Result<(), BadFlag> {
        container.default_to_mesos();
        let volumes = container.volumes.edit();
        let is_persistent = |name: &&str| volumes.iter().any(|volume| volume.persistent_name() == Some(name));
        if let Some(name) = self.0.external_name().filter(is_persistent) {
            // The app would find an empty directory in place of its data.
            let why =
                "the app has a persistent volume of this name; specify its size, as in data:/var/lib/db,1GiB";
            return Err(invalid_flag("volume", name, why));
        }
        // Leaving a persistent volume out would destroy it; the scheduler refuses the conflict instead.
        volumes.retain(|volume| volume.container_path != self.0.container_path || volume.persistent.is_set());
        volumes.push(self.0.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mount_source_is_a_volume_name_or_host_path() {
        let mut container = Container::default();
        for text in ["old:/data", "files:/data", "/srv:/etc/web:ro"] {
            Mount::parse(text).unwrap().apply(&mut container).unwrap();
        }
        let external = json!({"name": "files", "provider": "dvdi", "options": {"dvdi/driver": "local"}});
        let volumes = json!([
            {"containerPath": "/data", "mode": "RW", "external": external},
            {"containerPath": "/etc/web", "mode": "RO", "hostPath": "/srv"},
        ]);
        assert_eq!(container.to_json(), json!({"type": "MESOS", "volumes": volumes}));
        let mut resident =
            Container::from_json(&json!({"volumes": [{"containerPath": "data", "persistent": {}}]}));
        assert!(Mount::parse("data:/db").unwrap().apply(&mut resident).is_err());
        for wrong in ["data", "data:", ":/data", "./data:/data", "data:/data:z"] {
            assert!(Mount::parse(wrong).is_err(), "{wrong}");
        }
    }
}
