//! Notes which files a project is loaded from, and where it uses which variable. A deploy compares that with the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::project::{RESOURCES, references};
use crate::{Location, Project};

/// One use of a variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VariableUse {
    /// Where it is written.
    pub at: Location,
    /// The variable's name.
    pub name: String,
    /// The included file that it belongs to, which has variables of its own; empty for the project itself.
    pub scope: String,
    /// The key of the service, such as `environment`, or the section of a resource; empty in `.env` and `include`.
    pub key: String,
    /// The innermost key below that, such as the name of a label; otherwise empty.
    pub entry: String,
    /// `None` if it is not set.
    pub value: Option<String>,
    /// The env file that sets it; empty for the shell.
    pub env_file: String,
    /// What stands in for it if it is not set, as written.
    pub default: Option<String>,
}

impl VariableUse {
    /// Identifies the variable in its project.
    pub fn id(&self) -> String {
        if self.scope.is_empty() { self.name.clone() } else { format!("{}:{}", self.scope, self.name) }
    }

    /// Whether it is in a label that may be one of the ingress.
    pub fn is_for_ingress(&self) -> bool {
        let label = self.entry.to_ascii_lowercase();
        self.key == "labels" && ["traefik.", "haproxy_", "$"].iter().any(|start| label.starts_with(start))
    }
}

/// An `env_file` with `required: false`.
#[derive(Clone, Debug)]
pub struct OptionalEnvFile {
    /// The service that names it.
    pub service: String,
    /// Where it does.
    pub at: Location,
    /// The file's name.
    pub name: String,
    /// The variables that the service has from it; `None` if it doesn't exist.
    pub variables: Option<BTreeMap<String, String>>,
}

/// What a project was loaded from. Files are named as in [`model::stack_inputs`].
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The Compose files, without those that they include, and the optional label files that exist.
    pub files: BTreeSet<String>,
    /// The files that have supplied variables for interpolation.
    pub env_files: BTreeSet<String>,
    /// Those of the active services.
    pub optional_env_files: Vec<OptionalEnvFile>,
    uses: BTreeMap<Owner, BTreeSet<VariableUse>>,
    /// The services that each one extends.
    bases: BTreeMap<Owner, BTreeSet<Owner>>,
}

/// The definition in which a variable is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Project,
    /// The file is that of an `extends`.
    Service(Option<PathBuf>, String),
    Resource(&'static str, String),
}

impl Project {
    /// The variables that a service uses: in its own keys, those that it extends, its resources, and the project's env files.
    pub fn variable_uses(&self, service: &str) -> Vec<&VariableUse> {
        let mut unvisited = vec![Owner::Project, Owner::Service(None, service.to_owned())];
        if let Some(node) = self.services.get(service) {
            for section in RESOURCES {
                let names = references(node, section).into_iter().map(|(name, _)| name.to_owned());
                unvisited.extend(names.map(|name| Owner::Resource(section, name)));
            }
        }

        let mut visited = BTreeSet::new();
        let mut uses = Vec::new();
        while let Some(owner) = unvisited.pop() {
            if visited.insert(owner.clone()) {
                uses.extend(self.inputs.uses.get(&owner).into_iter().flatten());
                unvisited.extend(self.inputs.bases.get(&owner).into_iter().flatten().cloned());
            }
        }
        uses
    }
}

/// Collects the [`Inputs`]. The steps of loading tell it where they are.
#[derive(Default)]
pub(crate) struct Recorder {
    pub inputs: Inputs,
    /// The project's directory.
    pub directory: PathBuf,
    /// See [`VariableUse::scope`].
    pub scope: String,
    /// The env file of each variable in this scope that has one.
    pub origins: BTreeMap<String, PathBuf>,
    /// The file of the `extends` whose service is being read.
    pub base_file: Option<PathBuf>,
    /// The keys that lead to the current value.
    pub keys: Vec<String>,
}

impl Recorder {
    /// A file's name, which is the same in each checkout.
    pub fn name_of(&self, path: &Path) -> String {
        let beside = || Some(Path::new("..").join(path.strip_prefix(self.directory.parent()?).ok()?));
        let inside = path.strip_prefix(&self.directory).ok().filter(|rest| rest.is_relative());
        let name = inside.map(Path::to_owned).or_else(beside).or_else(|| path.file_name().map(PathBuf::from));
        name.unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Notes a use at the current keys. Returns the bytes that this takes.
    pub fn add_use(
        &mut self,
        at: &Location,
        name: &str,
        value: Option<&str>,
        default: Option<&str>,
    ) -> usize {
        let Some((owner, key, entry)) = self.place() else { return 0 };
        let origin = value.and(self.origins.get(name));
        let new = VariableUse {
            at: at.clone(),
            name: name.to_owned(),
            scope: self.scope.clone(),
            key: key.to_owned(),
            entry: entry.to_owned(),
            value: value.map(str::to_owned),
            env_file: origin.map(|path| self.name_of(path)).unwrap_or_default(),
            default: default.map(str::to_owned),
        };

        let texts = [name, &new.scope, key, entry, &new.env_file].into_iter().chain(value).chain(default);
        let size = size_of::<VariableUse>() + texts.map(str::len).sum::<usize>();
        if self.inputs.uses.entry(owner).or_default().insert(new) { size } else { 0 }
    }

    /// The owner, key and entry of the current value. `None` for an extension, such as one that only holds an anchor.
    fn place(&self) -> Option<(Owner, &str, &str)> {
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        match keys.as_slice() {
            [] | ["include", ..] => Some((Owner::Project, "", "")),
            [_, _, key, ..] if key.starts_with("x-") && !key.starts_with("x-tepui") => None,
            ["services", name, key, below @ ..] => {
                let owner = Owner::Service(self.base_file.clone(), (*name).to_owned());
                Some((owner, *key, below.last().copied().unwrap_or_default()))
            }
            [section, name, below @ ..] => {
                let section = RESOURCES.into_iter().find(|known| known == section)?;
                let owner = Owner::Resource(section, (*name).to_owned());
                Some((owner, section, below.last().copied().unwrap_or_default()))
            }
            [_] => None,
        }
    }

    /// Notes that a service extends another. Each has the file of its `extends`, if that names one.
    pub fn add_base(&mut self, service: (Option<&Path>, &str), base: (Option<&Path>, &str)) {
        let [service, base] =
            [service, base].map(|(file, name)| Owner::Service(file.map(Path::to_owned), name.to_owned()));
        self.inputs.bases.entry(service).or_default().insert(base);
    }
}
