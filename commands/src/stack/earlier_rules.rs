//! Keeps services in the first format of the translation until they change, so that an upgrade restarts nothing.
//!
//! A deployed service without [`STACK_FORMAT_LABEL`] is first translated as it was then. If the scheduler finds a
//! difference, the service is replaced anyway, and the stack is planned again with it in the current format.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::labels::STACK_FORMAT_LABEL;
use compose::stack::Kind;
use compose::translate::{self, ids, stack_name, translate};
use compose::{Node, Project};
use model::CollectTree as _;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::plan::Plan;
use super::prepare::Options;
use super::snapshot::{Key, Snapshot};

/// Keys whose edits the first format may not show.
const IGNORED_KEYS: [&[&str]; 8] = [
    &["restart"],
    &["init"],
    &["ports"],
    &["platform"],
    &["healthcheck", "retries"],
    &["deploy", "restart_policy"],
    &["deploy", "update_config"],
    &["deploy", "endpoint_mode"],
];

/// The app or job of each service that the stack has in the cluster.
pub(super) fn deployed(project: &Project, snapshot: &Snapshot) -> BTreeMap<String, Definition> {
    let stack = stack_name(&project.name);
    let team = stack.split('/').next().unwrap_or_default();
    let find = |service: &String| {
        let [app, job] = ids(&stack, service);
        let keys = [
            Key::new(Kind::App, &app),
            Key::new(Kind::Job, &job),
            Key::new(Kind::Job, &format!("{team}.{job}")),
        ];
        let own = keys
            .iter()
            .filter_map(|key| snapshot.objects.get(key))
            .find(|one| one.owner() == Some(&stack))?;
        Some((service.clone(), own.definition.clone()))
    };
    project.services.keys().filter_map(find).collect_tree()
}

fn hash(service: &Node) -> String {
    let values = IGNORED_KEYS.map(|path| service.find(path).map(Node::to_json));
    let hash = digest(&SHA256, json!(values).to_string().as_bytes());
    hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The services that may be unchanged. Adds the hashes of those that the record doesn't know yet.
pub(super) fn candidates(project: &Project, snapshot: &Snapshot, options: &mut Options) -> BTreeSet<String> {
    let mut candidates = BTreeSet::new();
    for (name, definition) in deployed(project, snapshot) {
        if definition.label(STACK_FORMAT_LABEL).is_some() {
            options.settings.legacy.remove(&name);
            continue;
        }
        let own = hash(&project.services[&name]);
        let is_edited = *options.settings.legacy.entry(name.clone()).or_insert_with(|| own.clone()) != own;
        if !(is_edited || options.selection.recreates(&name)) {
            candidates.insert(name);
        }
    }
    candidates
}

/// All services, except those that a newer server has deployed in the middle of an upgrade.
pub(super) fn for_old_cluster(project: &Project, snapshot: &Snapshot) -> BTreeSet<String> {
    let deployed = deployed(project, snapshot);
    let is_old =
        |name: &&String| deployed.get(*name).is_none_or(|one| one.label(STACK_FORMAT_LABEL).is_none());
    project.services.keys().filter(is_old).cloned().collect_tree()
}

/// Leaves out the services with settings that the first format refuses: they must have changed.
pub(super) fn drop_refused(project: &Project, options: &mut translate::Options) {
    if options.legacy.is_empty() || translate(project, options).is_ok() {
        return;
    }
    let mut kept = std::mem::take(&mut options.legacy);
    kept.retain(|name| {
        translate(project, &translate::Options { legacy: [name.clone()].into(), ..options.clone() }).is_ok()
    });
    options.legacy = kept;
}

/// Leaves out the services that a plan replaces. Returns whether there were any.
pub(super) fn drop_changed(legacy: &mut BTreeSet<String>, plan: &Plan) -> bool {
    let replaced = plan.steps().filter(|(_, action)| action.replaces());
    let replaced: BTreeSet<&String> = replaced.map(|(object, _)| &object.id).collect_tree();
    let before = legacy.len();
    legacy.retain(|name| !ids(&plan.stack.name, name).iter().any(|id| replaced.contains(id)));
    legacy.len() < before
}
