//! Adds the mounts and ports on the command line of `compose run` to its service, as an override file would.

use crate::check::Checker;
use crate::merge::{merge, settle};
use crate::{Location, Node, Value, schema};

/// What a one-off container has besides the keys of its service, in their short syntax.
#[derive(Clone, Debug, Default)]
pub struct OneOff {
    /// The name of the service.
    pub service: String,
    /// Each replaces the service's mount at the same target.
    pub volumes: Vec<String>,
    /// If there are any, they replace the service's.
    pub ports: Vec<String>,
}

impl OneOff {
    /// Changes the merged files of the project with this name. The command reports an unknown service.
    pub(crate) fn add_to(&self, model: &mut Node, project: &str, checker: &mut Checker<'_>) {
        let volumes: Vec<String> =
            self.volumes.iter().map(|mount| with_volume_key(mount, model, project)).collect();
        let Some(service) =
            model.entry_mut("services").and_then(|services| services.entry_mut(&self.service))
        else {
            return;
        };
        if !self.ports.is_empty() {
            service.remove("ports");
        }

        for (flag, key, texts) in [("--volume", "volumes", &volumes), ("--publish", "ports", &self.ports)] {
            if texts.is_empty() {
                continue;
            }

            let at = Location::file(flag);
            let items = texts.iter().map(|text| Node::new(&at, Value::Text(text.clone()))).collect();
            let mut file = Node::new(&at, Value::Null);
            file.or_insert("services", Value::Null)
                .or_insert(&self.service, Value::Null)
                .set(key, Value::List(items));
            checker.check(&mut file, &schema::FILE);
            merge("", model, file);
        }
        settle("", model);
    }
}

/// Compose: `-v` finds a volume by its key, and also by its name in Docker, such as `shop_data`.
fn with_volume_key(mount: &str, model: &Node, project: &str) -> String {
    if let Some((source, rest)) = mount.split_once(':')
        && model.map("volumes").all(|(key, _)| key != source)
    {
        for (key, volume) in model.map("volumes") {
            let default_name = format!("{project}_{key}");
            if source == volume.text("name").unwrap_or(&default_name) {
                return format!("{key}:{rest}");
            }
        }
    }
    mount.to_owned()
}
