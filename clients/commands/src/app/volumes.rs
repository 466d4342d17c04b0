//! Persistent volumes: `--volume` of `tepui app create`, and their table in `tepui app show`.

use api::definition::{self, AppDefinition, Persistent};
use command_line::print::{TextTable, mebibytes};
use model::flags::{BadFlag, invalid_flag};
use model::overview::VolumeRow;

use crate::scheduler::definition::parse_amount;

pub const HELP: &str = "Persistent volume of each instance, such as data:/var/lib/db,1GiB. Without PATH, as for an app \
                        without an image, it is the directory NAME in the sandbox. An instance stays on the agent that has its data. \
                        Without SIZE it is a named volume of the agent, data:/path[:ro], or a bind mount, /host/path:/path[:ro]. Repeatable.";
pub const FORM: &str = "NAME[:PATH][,SIZE]";

/// A persistent volume, as a flag defines it.
#[derive(Clone, PartialEq, Debug)]
pub struct Volume {
    name: String,
    /// Where the container sees it, besides in its sandbox.
    path: Option<String>,
    /// Size in MB.
    size: f64,
}

impl Volume {
    /// Parses `NAME[:PATH],SIZE`. The size is rounded up to whole MB.
    pub fn parse(text: &str) -> Result<Volume, BadFlag> {
        let refuse = |why: &str| {
            invalid_flag("volume", text, &format!("{why}; expected one such as data:/var/lib/db,1GiB"))
        };
        let (place, size) = text.rsplit_once(',').ok_or_else(|| refuse("its size is missing"))?;
        let size = parse_amount("mem", size).ok().filter(|size| *size >= 1.0);
        let size =
            size.ok_or_else(|| refuse("its size must be a whole number with M, G or T, 1M at least"))?.ceil();
        let (name, path) =
            place.split_once(':').map_or((place, None), |(name, path)| (name, Some(path.trim())));
        let name = name.trim();
        if name.is_empty() || name.contains('/') {
            return Err(refuse("it must begin with a name, not a path"));
        }
        if path.is_some_and(|path| !path.starts_with('/') || path.contains(':')) {
            return Err(refuse("its path in the container must begin with / and have no colon"));
        }
        Ok(Volume { name: name.to_owned(), path: path.map(str::to_owned), size })
    }

    /// Adds the volume to a definition, in place of one with its name. Marathon: a persistent volume is in the
    /// sandbox, and a second volume mounts it elsewhere.
    pub fn apply(&self, definition: &mut AppDefinition, current: &AppDefinition) {
        let container = definition.container.edit_from(&current.container);
        container.default_to_mesos();
        let volumes = container.volumes.edit();
        let name = self.name.as_str();
        match volumes.iter_mut().find(|volume| volume.persistent_name() == Some(name)) {
            Some(volume) => volume.persistent.edit().size = self.size.into(),
            None => {
                let persistent = Persistent { size: self.size.into(), unknown: None }.into();
                volumes.push(definition::Volume { persistent, ..definition::Volume::at(name, true) });
            }
        }
        // A flag that only resizes the volume keeps its disk and its mounts.
        if let Some(path) = &self.path {
            volumes.retain(|volume| volume.host_path.as_str() != name);
            volumes.push(definition::Volume { host_path: name.into(), ..definition::Volume::at(path, true) });
        }
    }
}

pub fn table(volumes: &[VolumeRow]) -> TextTable {
    let mut table = TextTable::new(&["VOLUME", "SIZE", "HOST", "STATE", "INSTANCE"]);
    for VolumeRow { name, size, host, state, instance, .. } in volumes {
        table.row([name.clone(), mebibytes(*size), host.clone(), state.to_string(), instance.clone()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn persistent_volume_is_mounted_via_its_sandbox_path() {
        let other = json!({"containerPath": "/etc/db", "hostPath": "/srv", "mode": "RO"});
        let current = json!({"container": {"docker": {"image": "db"}, "volumes": [other]}});
        let mut app = AppDefinition::default();
        for text in ["data:/old,5", " data : /var/lib/db , 7", "data,1GiB", "logs,512m"] {
            Volume::parse(text).unwrap().apply(&mut app, &AppDefinition::from_json(&current));
        }
        let expected = json!([
            other,
            {"containerPath": "data", "mode": "RW", "persistent": {"size": 1024.0}},
            {"containerPath": "/var/lib/db", "hostPath": "data", "mode": "RW"},
            {"containerPath": "logs", "mode": "RW", "persistent": {"size": 512.0}},
        ]);
        assert_eq!(app.to_json()["container"], json!({"docker": {"image": "db"}, "volumes": expected}));
    }

    #[test]
    fn invalid_volume_flags_are_reported() {
        for (text, expected) in [
            ("data:/db", "size is missing"),
            ("data:/db,big", "its size must be"),
            ("data:/db,0", "its size must be"),
            ("/srv/db:/db,1G", "must begin with a name"),
            ("data:db,1G", "must begin with /"),
            ("data:/db:ro,1G", "no colon"),
        ] {
            let error = Volume::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
