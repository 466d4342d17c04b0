//! `--volume` of apps and jobs: named volumes and bind mounts, which Marathon and Chronos define in the same way.

use model::flags::{BadFlag, invalid_flag};
use model::named_volumes::{DRIVER, NamedVolume};
use serde_json::{Map, Value, json};

/// An entry of a container's `volumes`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount(Value);

impl Mount {
    /// Parses `name:/path` or `/host/path:/path`, followed by `:ro` or `:rw`.
    pub fn parse(text: &str) -> Result<Mount, BadFlag> {
        let refuse = |why: &str| invalid_flag("volume", text, why);
        let parts: Vec<&str> = text.split(':').map(str::trim).collect();
        let (source, path, mode) = match parts[..] {
            [source, path] | [source, path, "rw"] if !path.is_empty() => (source, path, "RW"),
            [source, path, "ro"] if !path.is_empty() => (source, path, "RO"),
            _ => return Err(refuse("expected name:/container/path, /host/path:/container/path or …:ro")),
        };
        let mut volume = json!({"containerPath": path, "mode": mode});
        if source.starts_with('/') {
            volume["hostPath"] = json!(source);
        } else {
            NamedVolume::new(source)
                .map_err(|why| refuse(&format!("{why}; a path on the host begins with /")))?;
            volume["external"] =
                json!({"name": source, "provider": "dvdi", "options": {"dvdi/driver": DRIVER}});
        }
        Ok(Mount(volume))
    }

    /// Adds the mount to a container, in place of one at the same path. Fails if it has a persistent volume's name.
    pub fn apply(&self, container: &mut Map<String, Value>) -> Result<(), BadFlag> {
        if !container.contains_key("docker") && !container.contains_key("image") {
            container.entry("type").or_insert_with(|| json!("MESOS"));
        }
        let mut all = container.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
        let is_persistent = |name: &&str| {
            all.iter().any(|one| one["containerPath"] == *name && one["persistent"].is_object())
        };
        if let Some(name) = self.0["external"]["name"].as_str().filter(is_persistent) {
            // The app would find an empty directory in place of its data.
            let why = "the app has a persistent volume of this name, whose size is missing, as in data:/var/lib/db,1GiB";
            return Err(invalid_flag("volume", name, why));
        }
        // Leaving a persistent volume out would destroy it; the scheduler refuses the conflict instead.
        all.retain(|one| one["containerPath"] != self.0["containerPath"] || one["persistent"].is_object());
        all.push(self.0.clone());
        container.insert("volumes".to_owned(), all.into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_a_name_or_a_host_path() {
        let mut container = Map::new();
        for text in ["old:/data", "files:/data", "/srv:/etc/web:ro"] {
            Mount::parse(text).unwrap().apply(&mut container).unwrap();
        }
        let external = json!({"name": "files", "provider": "dvdi", "options": {"dvdi/driver": "local"}});
        let volumes = json!([
            {"containerPath": "/data", "mode": "RW", "external": external},
            {"containerPath": "/etc/web", "mode": "RO", "hostPath": "/srv"},
        ]);
        assert_eq!(Value::Object(container), json!({"type": "MESOS", "volumes": volumes}));
        let mut resident =
            Map::from_iter([("volumes".to_owned(), json!([{"containerPath": "data", "persistent": {}}]))]);
        assert!(Mount::parse("data:/db").unwrap().apply(&mut resident).is_err());
        for wrong in ["data", "data:", ":/data", "./data:/data", "data:/data:z"] {
            assert!(Mount::parse(wrong).is_err(), "{wrong}");
        }
    }
}
