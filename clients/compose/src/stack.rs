//! The desired state of a stack, which `tepui apply` gets from native definitions or from a Compose project.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use api::definition::Definition;
use model::stack_networks::StackNetworks;

use crate::build::{Build, LargeDirectory};
use crate::{Location, Node, Problem};

/// The label whose value names the stack that owns an object.
pub use model::services::STACK_LABEL as LABEL;
/// On the job of a step of `pre_start`: the name of its service.
pub const STEP_LABEL: &str = "tepui.stack.step_of";
/// Number of characters of a digest in the name of a secret entry.
const DIGEST_LENGTH: usize = 16;

/// A named set of apps, pods, jobs and networks, with the volumes and secrets that they need.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Stack {
    /// The value of [`LABEL`].
    pub name: String,
    /// The definitions.
    pub objects: Vec<Object>,
    /// By the id of a Compose service, what it waits for.
    pub needs: BTreeMap<String, Vec<Need>>,
    /// By the id of an app, its health check's `start_period` in seconds. The definition has only a grace period, which
    /// also covers the first interval.
    pub start_periods: BTreeMap<String, u64>,
    /// The ids of the services whose files give no `parallelism`, so that their updates may overlap drains.
    pub overlapping: BTreeSet<String>,
    /// By the name of a one-shot job, its restart policy. The command that runs the job applies it.
    pub retries: BTreeMap<String, Retries>,
    /// The workloads that must be [pinned](Stack::pin) to an agent.
    pub placement_sets: Vec<PlacementSet>,
    /// Indexes of the single instances that rely on their host, and so belong on the stack's home agent.
    pub host_users: Vec<usize>,
    /// Whether a later command may mount the data of several sets in one container, as a backup service in a profile does.
    pub gathers_data: bool,
    /// The warning about memory limits, and the objects that have none. It is printed only if one of them changes.
    pub unlimited: Option<(Problem, Vec<usize>)>,
    /// All named volumes by path, including those with a copy on each agent, which are in no set.
    pub volumes: BTreeMap<String, Volume>,
    /// See [`model::stacks::StackSettings::mounts`]. `None` unless it is translated from Compose files.
    pub mounts: Option<Vec<model::stacks::RecordedMount>>,
    /// The files that travel through the secret store. Each must be [named](Stack::name_secret).
    pub secrets: Vec<SecretEntry>,
    /// The secrets that must exist already.
    pub external_secrets: Vec<Reference>,
    /// The images to build.
    pub builds: Vec<Build>,
    /// The directories that travel as images.
    pub large_directories: Vec<LargeDirectory>,
    /// The fixed host ports.
    pub fixed_host_ports: Vec<FixedHostPort>,
    /// The Compose networks of the services on overlay networks, by id. Their definitions don't have the label yet.
    pub networks: BTreeMap<String, StackNetworks>,
    /// Whether services find each other by name, for which agents need `--dns`.
    pub needs_dns: bool,
    /// Settings that don't have their usual effect. They are errors with `--strict`.
    pub warnings: Vec<Problem>,
    /// Remarks that are never errors.
    pub notes: Vec<Problem>,
    /// The warnings and notes that harm a user who doesn't read them. The planner refuses the new ones.
    pub hazards: BTreeMap<Problem, Hazard>,
}

/// An entry of `depends_on`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Need {
    /// The id of the app or job that is needed.
    pub id: String,
    /// What that must reach.
    pub condition: Condition,
    /// Without this, the dependent also starts once that has failed.
    pub is_required: bool,
}

/// How far a service has come. The second includes the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// It runs, or has run.
    Started,
    /// An app is healthy, and a job has succeeded.
    Ready,
}

impl Need {
    /// Reads the `entry` about the service with this id.
    pub fn read(id: String, entry: &Node) -> Need {
        let is_started = matches!(entry.text("condition"), None | Some("service_started"));
        Need {
            id,
            condition: if is_started { Condition::Started } else { Condition::Ready },
            is_required: entry.get("required").is_none() || entry.flag("required"),
        }
    }
}

/// How a one-shot job is repeated after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Retries {
    /// The number of further attempts, if the file limits it.
    pub limit: Option<u32>,
    /// The time between attempts, if the file sets it.
    pub delay: Option<Duration>,
}

/// A difference from the files that costs data, a restriction or the service itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hazard {
    /// What is lost.
    pub kind: HazardKind,
    /// The key or the path.
    pub subject: String,
    /// The consequence and the remedy, unless the message has them.
    pub advice: Option<&'static str>,
}

/// What the subject of a [`Hazard`] is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HazardKind {
    /// A key that has no effect.
    Ignored,
    /// A path whose files a service doesn't get.
    Data,
}

impl Hazard {
    pub(crate) fn ignored(key: &str, advice: &'static str) -> Hazard {
        Hazard { kind: HazardKind::Ignored, subject: key.to_owned(), advice: Some(advice) }
    }

    pub(crate) fn data(path: &str) -> Hazard {
        Hazard { kind: HazardKind::Data, subject: path.to_owned(), advice: None }
    }
}

/// The type of an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// An overlay network.
    Network,
    /// An app of Marathon.
    App,
    /// A pod of Marathon.
    Pod,
    /// A job of Chronos.
    Job,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Network => "network",
            Kind::App => "app",
            Kind::Pod => "pod",
            Kind::Job => "job",
        })
    }
}

/// An app, pod, job or network.
#[derive(Clone, PartialEq, Debug)]
pub struct Object {
    /// Its type.
    pub kind: Kind,
    /// The path of an app or pod, or the name of a job or network.
    pub id: String,
    /// The request body for its API. The network of a Compose project has no subnet yet.
    pub definition: Definition,
    /// Whether it is a job that runs once, and again only if it has changed or failed.
    pub one_shot: bool,
    /// Where it is defined.
    pub location: Location,
}

impl Object {
    /// Whether each `compose up` runs it again. A step of `pre_start` runs only with a change of its service.
    pub fn is_repeated_by_up(&self) -> bool {
        self.one_shot && self.definition.label(STEP_LABEL).is_none()
    }
}

/// Workloads that run on one agent, because they are connected by the volumes or host paths that they use, or one that
/// relies on its host.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PlacementSet {
    /// Indexes into [`Stack::objects`].
    pub members: Vec<usize>,
    /// Their named volumes; empty if they only use their host.
    pub volumes: Vec<Volume>,
    /// The CPUs that they request together.
    pub cpus: f64,
    /// The memory that they request together, in MB.
    pub mem: f64,
    /// The GPUs that they request together.
    pub gpus: f64,
    /// Their fixed host ports.
    pub ports: Vec<u16>,
    /// Their own `IS` and `UNLIKE` constraints, in Marathon's form.
    pub constraints: Vec<Vec<String>>,
    /// Where the first member is defined.
    pub location: Location,
}

/// A regular expression that matches only this text.
pub(crate) fn escape_regex(text: &str) -> String {
    let mut pattern = String::new();
    for c in text.chars() {
        if "\\.+*?()|[]{}^$".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

/// A named volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    /// Its path, such as `/shop/data`.
    pub path: String,
    /// Whether it must exist already. The stack neither creates nor deletes it.
    pub external: bool,
    /// Its `x-tepui-backup`.
    pub backup: Option<model::volumes::backups::Schedule>,
    /// Where it is first mounted.
    pub location: Location,
}

/// The content of a mounted file.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretEntry {
    /// Its path in the secret store without the digest, such as `/shop/stack-nginx.conf`.
    pub prefix: String,
    /// Its value.
    pub content: Vec<u8>,
    /// Indexes of the [objects](Stack::objects) that mount it.
    pub users: Vec<usize>,
    /// Where it is first mounted.
    pub location: Location,
}

impl SecretEntry {
    /// The path by which definitions refer to the entry with this index until it is named.
    pub fn placeholder(&self, index: usize) -> String {
        format!("{}-{index}", self.prefix)
    }
}

impl fmt::Debug for SecretEntry {
    /// Omits the content, which may be a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretEntry").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// A secret that the stack uses, but doesn't define.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reference {
    /// Its path in the secret store.
    pub path: String,
    /// Where it is used.
    pub location: Location,
}

/// A host port that some agent must offer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FixedHostPort {
    /// Its number.
    pub port: u16,
    /// Index of the [object](Stack::objects) that publishes it.
    pub object: usize,
    /// Where it is published.
    pub location: Location,
}

impl Stack {
    /// The ids of the services that this one waits for, also through others.
    pub fn prerequisites(&self, id: &str) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        let mut unvisited = Vec::from_iter(self.needs.get(id).into_iter().flatten());
        while let Some(need) = unvisited.pop() {
            if found.insert(need.id.as_str()) {
                unvisited.extend(self.needs.get(&need.id).into_iter().flatten());
            }
        }
        found
    }

    /// Constrains the members of the placement set with this index to an agent.
    pub fn pin(&mut self, set: usize, hostname: &str) {
        for member in &self.placement_sets[set].members {
            self.objects[*member].definition.pin(hostname);
        }
    }

    /// Makes the definitions refer to the secret entry with this index by the digest of its content, so that new content
    /// changes them. Returns the entry's path.
    pub fn name_secret(&mut self, entry: usize, digest: &str) -> String {
        let secret = &self.secrets[entry];
        let placeholder = secret.placeholder(entry);
        let path = format!("{}-{}", secret.prefix, digest.get(..DIGEST_LENGTH).unwrap_or(digest));
        for user in &secret.users {
            let definition = &mut self.objects[*user].definition;
            let mut files = definition.secret_files();
            files
                .values_mut()
                .filter(|file| file.source == placeholder)
                .for_each(|file| file.source.clone_from(&path));
            definition.set_secret_files(&files);
        }
        path
    }
}
