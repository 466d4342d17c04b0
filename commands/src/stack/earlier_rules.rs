//! Keeps a service under the rules of the release that deployed it until it changes, so that an upgrade restarts nothing.
//!
//! Such a service is first translated as it was then. If the scheduler finds a difference, the service is replaced anyway,
//! and the stack is planned again with it under the current rules.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::labels::STACK_FORMAT_LABEL;
use compose::stack::Kind;
use compose::translate::{self, Earlier, EarlierServices, ids, stack_name, translate};
use compose::{Node, Project};
use model::services::ONE_HOST_LABEL;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::plan::Plan;
use super::prepare::Options;
use super::snapshot::{Key, Snapshot};

/// Keys whose edits the first format may not show.
const IGNORED_IN_FIRST_FORMAT: [&[&str]; 8] = [
    &["restart"],
    &["init"],
    &["ports"],
    &["platform"],
    &["healthcheck", "retries"],
    &["deploy", "restart_policy"],
    &["deploy", "update_config"],
    &["deploy", "endpoint_mode"],
];
/// Keys whose edits [`Earlier::SecondFormat`] may not show.
const IGNORED_IN_SECOND_FORMAT: [&[&str]; 3] = [&["networks"], &["secrets"], &["configs"]];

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
        let object = keys
            .iter()
            .filter_map(|key| snapshot.objects.get(key))
            .find(|object| object.owner() == Some(&stack))?;
        Some((service.clone(), object.definition.clone()))
    };
    project.services.keys().filter_map(find).collect()
}

/// A short hash of the service's keys whose edits these rules may not show.
fn hash(service: &Node, rules: Earlier) -> String {
    let keys = match rules {
        Earlier::FirstFormat => &IGNORED_IN_FIRST_FORMAT[..],
        Earlier::SecondFormat => &IGNORED_IN_SECOND_FORMAT,
    };
    let values: Vec<_> = keys.iter().map(|path| service.find(path).map(Node::to_json)).collect();
    let hash = digest(&SHA256, json!(values).to_string().as_bytes());
    hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The earlier rules under which a definition was deployed, by its labels; `None` for the current rules.
fn rules_of(deployed: &Definition) -> Option<Earlier> {
    match [STACK_FORMAT_LABEL, ONE_HOST_LABEL].map(|key| deployed.label(key).is_some()) {
        [false, _] => Some(Earlier::FirstFormat),
        [true, false] => Some(Earlier::SecondFormat),
        [true, true] => None,
    }
}

/// The services that earlier releases have deployed.
pub(super) fn as_deployed(project: &Project, snapshot: &Snapshot) -> EarlierServices {
    deployed(project, snapshot)
        .into_iter()
        .filter_map(|(name, definition)| Some((name, rules_of(&definition)?)))
        .collect()
}

/// The services of [`as_deployed`] that may be unchanged. Adds their hashes to the settings if the record lacks them.
pub(super) fn candidates(project: &Project, snapshot: &Snapshot, options: &mut Options) -> EarlierServices {
    let mut candidates = as_deployed(project, snapshot);
    let hashes = &mut options.settings.legacy;
    let deployed_services = deployed(project, snapshot);
    // Forgets the hashes of services that now run under the current rules. `/2` marks a key of the second format.
    hashes.retain(|key, _| {
        let name = key.trim_end_matches("/2");
        candidates.contains_key(name) || !deployed_services.contains_key(name)
    });
    candidates.retain(|name, rules| {
        let current_hash = hash(&project.services[name], *rules);
        // The released key is the service's name, and stands for the first format.
        let key = if *rules == Earlier::FirstFormat { name.clone() } else { format!("{name}/2") };
        *hashes.entry(key).or_insert_with(|| current_hash.clone()) == current_hash
            && !options.selection.recreates(name)
    });
    candidates
}

/// Gives services the newest rules that the cluster has in the middle of an upgrade, unless they run under newer ones.
pub(super) fn limit(services: &mut EarlierServices, newest: Earlier, project: &Project, snapshot: &Snapshot) {
    let deployed = deployed(project, snapshot);
    for name in project.services.keys() {
        if let Some(rules) = deployed.get(name).map_or(Some(newest), rules_of) {
            services.entry(name.clone()).or_insert(rules.max(newest));
        }
    }
}

/// Leaves out the services with settings that their rules refuse: they must have changed.
pub(super) fn drop_refused(project: &Project, options: &mut translate::Options) {
    let is_first = |rules: &Earlier| *rules == Earlier::FirstFormat;
    if !options.earlier.values().any(is_first) || translate(project, options).is_ok() {
        return;
    }
    let services = std::mem::take(&mut options.earlier);
    let mut kept = services.clone();
    // Each service in the first format is tried as the only one in that format, to find the ones that are refused.
    kept.retain(|name, rules| {
        let mut earlier = services.clone();
        earlier.retain(|other, rules| other == name || !is_first(rules));
        !is_first(rules) || translate(project, &translate::Options { earlier, ..options.clone() }).is_ok()
    });
    options.earlier = kept;
}

/// Leaves out the services that a plan replaces. Returns whether there were any.
pub(super) fn drop_changed(services: &mut EarlierServices, plan: &Plan) -> bool {
    let replaced = plan.steps().filter(|(_, action)| action.replaces());
    let replaced: BTreeSet<&String> = replaced.map(|(object, _)| &object.id).collect();
    let old_count = services.len();
    services.retain(|name, _| !ids(&plan.stack.name, name).iter().any(|id| replaced.contains(id)));
    services.len() < old_count
}
