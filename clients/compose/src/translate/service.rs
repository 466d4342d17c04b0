//! A service that is being translated, its id, and the problems found so far.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, Volume};
pub(super) use plain_text::quoted;

use super::Options;
use crate::stack::Hazard;
use crate::{Node, Problem, Project};

/// Marathon: an id must not end with one of these, since they are routes.
const RESERVED_IDS: [&str; 3] = ["restart", "tasks", "versions"];

/// What all services of a project share.
pub(super) struct Context<'a> {
    pub project: &'a Project,
    pub options: &'a Options,
    pub stack: String,
    pub errors: RefCell<BTreeSet<Problem>>,
    pub warnings: RefCell<BTreeSet<Problem>>,
    pub notes: RefCell<BTreeSet<Problem>>,
    pub hazards: RefCell<BTreeMap<Problem, Hazard>>,
}

impl<'a> Context<'a> {
    pub fn new(project: &'a Project, options: &'a Options) -> Context<'a> {
        let stack = super::stack_name(&project.name);
        Context {
            project,
            options,
            stack,
            errors: RefCell::default(),
            warnings: RefCell::default(),
            notes: RefCell::default(),
            hazards: RefCell::new(project.hazards.clone()),
        }
    }

    /// The name of the stack's own network.
    pub fn network(&self) -> String {
        self.stack.replace('/', "-")
    }

    pub fn refuse(&self, node: &Node, message: &str) {
        self.errors.borrow_mut().insert(node.at.problem(message));
    }

    pub fn warn(&self, node: &Node, message: &str) {
        self.warnings.borrow_mut().insert(node.at.problem(message));
    }

    /// A warning that `--strict` accepts.
    pub fn note(&self, node: &Node, message: &str) {
        self.notes.borrow_mut().insert(node.at.problem(message));
    }

    /// Marks the warning or note with this message as a hazard.
    pub fn mark(&self, node: &Node, message: &str, hazard: Hazard) {
        self.hazards.borrow_mut().insert(node.at.problem(message), hazard);
    }
}

/// The services of a project by their names.
pub(super) type Services<'a> = BTreeMap<&'a str, Service<'a>>;

pub(super) struct Service<'a> {
    pub context: &'a Context<'a>,
    pub name: &'a str,
    pub node: &'a Node,
    pub is_job: bool,
    /// The length of its longest chain of dependencies.
    pub depth: usize,
    /// The names that the `links` of other services give it.
    pub link_aliases: Vec<&'a str>,
}

impl Service<'_> {
    /// Its app or job in the cluster.
    pub fn deployed(&self) -> Option<&Definition> {
        self.context.options.deployed.get(self.name)
    }

    pub fn deployed_volumes(&self) -> &[Volume] {
        self.deployed().map_or(&[], Definition::volumes)
    }

    pub fn refuse(&self, node: &Node, message: &str) {
        self.context.refuse(node, &format!("service {}: {message}", self.name));
    }

    pub fn warn(&self, node: &Node, message: &str) {
        self.context.warn(node, &format!("service {}: {message}", self.name));
    }

    /// A warning that `--strict` accepts.
    pub fn note(&self, node: &Node, message: &str) {
        self.context.note(node, &format!("service {}: {message}", self.name));
    }

    /// Marks the warning or note with this message as a hazard.
    pub fn mark(&self, node: &Node, message: &str, hazard: Hazard) {
        self.context.mark(node, &format!("service {}: {message}", self.name), hazard);
    }
}

/// Converts a name to a segment of Marathon's ids: lower-case labels between dots, with dashes only inside.
pub(super) fn id_segment(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let labels = name.split('.').map(|label| label.trim_matches('-')).filter(|label| !label.is_empty());
    labels.collect::<Vec<_>>().join(".")
}

/// The last segment of a service's id.
pub(super) fn app_segment(service: &str) -> String {
    let segment = id_segment(service);
    if RESERVED_IDS.contains(&segment.as_str()) { format!("{segment}-service") } else { segment }
}

/// The items of a list of strings, with their nodes.
pub(super) fn texts<'n>(node: &'n Node, key: &str) -> impl Iterator<Item = (&'n str, &'n Node)> + use<'n> {
    let items = node.get(key).map_or(&[][..], Node::items);
    items.iter().filter_map(|item| Some((item.as_str()?, item)))
}

/// A string or a number as text.
pub(super) fn scalar(node: &Node) -> String {
    node.as_str().map_or_else(|| node.to_json().to_string(), str::to_owned)
}
