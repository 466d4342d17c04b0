//! A loaded Compose project, and its form as `tepui compose config` prints it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Value as Json, json};

use crate::sharing::remove_inherited;
use crate::short_mounts::RELATIVE;
use crate::traefik::StandIn;
use crate::{Inputs, Map, Node, Placeholder, Problem};

/// The sections whose entries services refer to. A service has keys of the same names.
pub(crate) const RESOURCES: [&str; 4] = ["networks", "volumes", "secrets", "configs"];

/// A valid project. Its values are in Compose's long syntax, with absolute paths, sizes as strings of bytes, and env
/// files merged into `environment`. A bind mount whose source was a relative path also has `relative: true`.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// Its name.
    pub name: String,
    /// The directory of its first file, or the given one; absolute.
    pub directory: PathBuf,
    /// The services without a profile or with an active one.
    pub services: Map,
    /// Those of them that stand for a step of `pre_start`, each with the name of its service.
    pub steps: BTreeMap<String, String>,
    /// The networks that these services use.
    pub networks: Map,
    /// The named volumes that they use.
    pub volumes: Map,
    /// The secrets that they use.
    pub secrets: Map,
    /// The configs that they use.
    pub configs: Map,
    /// The names of the other services. Optional dependencies may name them.
    pub disabled: BTreeSet<String>,
    /// Whether one of them mounts anything.
    pub has_inactive_mounts: bool,
    /// Those of them that are a Traefik for which the ingress can stand in. They lack the variables of their env files.
    pub inactive_traefiks: Map,
    /// The profiles of all services, active or not.
    pub profiles: BTreeSet<String>,
    /// With [`crate::Options::keeps_variables`], the variables that were left in the files, by name.
    pub placeholders: BTreeMap<String, Placeholder>,
    /// The variables of the shell and of `.env`, from which secrets and configs can take their content.
    pub environment: BTreeMap<String, String>,
    /// The files of all secrets, and all env files.
    pub secret_files: BTreeSet<PathBuf>,
    /// Its files, and the uses of its variables.
    pub inputs: Inputs,
    /// What is valid but probably not meant.
    pub warnings: Vec<Problem>,
    /// Remarks that are never errors.
    pub notes: Vec<Problem>,
    /// See [`crate::stack::Stack::hazards`].
    pub hazards: BTreeMap<Problem, crate::stack::Hazard>,
    /// The service that [`crate::traefik::stand_in`] has disabled.
    pub stand_in: Option<StandIn>,
    /// Why it couldn't. These are errors of the translation.
    pub obstacles: Vec<Problem>,
}

impl Project {
    /// The project as one Compose file, in which `$` is escaped as `$$`.
    pub fn to_json(&self) -> Json {
        escape(self.to_file())
    }

    /// The project as one Compose file, with its strings as they are.
    pub(crate) fn to_file(&self) -> Json {
        let mut file = json!({ "name": self.name, "services": {} });
        for (section, entries) in self.resources().into_iter().chain([("services", &self.services)]) {
            for (name, entry) in entries {
                file[section][name] = entry.to_json();
            }
        }
        for name in self.services.keys() {
            remove_inherited(&mut file["services"][name]);
            let mounts = file["services"][name].get_mut("volumes").and_then(Json::as_array_mut);
            for mount in mounts.into_iter().flatten().filter_map(Json::as_object_mut) {
                mount.remove(RELATIVE);
            }
        }
        file
    }

    /// Each section of [`RESOURCES`] with its entries.
    pub(crate) fn resources(&self) -> [(&'static str, &Map); 4] {
        let maps = [&self.networks, &self.volumes, &self.secrets, &self.configs];
        std::array::from_fn(|index| (RESOURCES[index], maps[index]))
    }
}

/// Doubles each `$`. Compose also escapes keys, although it never interpolates them.
fn escape(value: Json) -> Json {
    match value {
        Json::String(text) => text.replace('$', "$$").into(),
        Json::Array(items) => items.into_iter().map(escape).collect(),
        Json::Object(map) => {
            map.into_iter().map(|(key, value)| (key.replace('$', "$$"), escape(value))).collect()
        }
        other => other,
    }
}

/// The keys of one of the [`RESOURCES`] that a service uses, each with the value that names it.
pub(crate) fn references<'a>(service: &'a Node, section: &str) -> Vec<(&'a str, &'a Node)> {
    let mounts = service
        .list(section)
        .iter()
        .filter(|mount| section != "volumes" || mount.text("type") == Some("volume"));
    let build_items = service.find(&["build", section]).into_iter().flat_map(Node::items);
    let build_references =
        build_items.filter_map(|item| Some((item.as_str().or(item.text("source"))?, item)));
    let mounts = mounts.filter_map(|mount| Some((mount.text("source")?, mount)));
    // A service has its networks in a mapping, and volumes, secrets and configs in lists.
    service.map(section).chain(mounts).chain(build_references).collect()
}
