//! Resolves `extends`. Each service is resolved once, however many others extend it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::check::{Checker, Scope};
use crate::interpolate::{Variables, interpolate};
use crate::merge::merge;
use crate::node::Tag;
use crate::problem::{MAX_DEPTH, quote};
use crate::source::Source;
use crate::{Location, Map, Node, schema};

/// Merges each service that has `extends` with its base service.
pub(crate) fn resolve(services: &mut Map, variables: &Variables, source: &mut Source<'_>) {
    let extending = services.iter().filter(|(_, service)| service.entry("extends").is_some());
    let names: Vec<String> = extending.map(|(name, _)| name.clone()).collect();
    // The key `None` stands for the current document.
    let files = BTreeMap::from([(None, Some(std::mem::take(services)))]);
    let mut resolver = Resolver { source, variables, files, resolved: BTreeMap::new(), chain: Vec::new() };
    for name in names {
        resolver.resolve(&ServiceId { file: None, name }, &Location::default());
    }
    // Resolving has moved services from `files` to `resolved`, so the document's services are collected from both.
    *services = resolver.files.remove(&None).flatten().unwrap_or_default();
    services.extend(
        resolver.resolved.into_iter().filter(|(id, _)| id.file.is_none()).map(|(id, node)| (id.name, node)),
    );
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ServiceId {
    /// None for the document that is being loaded.
    file: Option<PathBuf>,
    name: String,
}

struct Resolver<'a, 'b> {
    source: &'a mut Source<'b>,
    variables: &'a Variables,
    /// The unresolved services of each file, or None if it is unusable. Those of other files are checked only when they are
    /// used, because such files often hold templates for other projects too.
    files: BTreeMap<Option<PathBuf>, Option<Map>>,
    resolved: BTreeMap<ServiceId, Node>,
    /// The services that are being resolved.
    chain: Vec<ServiceId>,
}

impl Resolver<'_, '_> {
    /// Adds a service to `resolved`, or reports why it can't.
    fn resolve(&mut self, id: &ServiceId, referrer: &Location) -> Option<()> {
        if self.resolved.contains_key(id) {
            return Some(());
        }
        if let Some(start) = self.chain.iter().position(|other| other == id) {
            let names: Vec<&str> =
                self.chain[start..].iter().chain([id]).map(|id| id.name.as_str()).collect();
            self.source
                .report
                .abandon(referrer.problem(format!("extends forms a cycle: {}", names.join(" -> "))));
            return None;
        }
        if self.chain.len() > MAX_DEPTH {
            self.source
                .report
                .stop(referrer.problem(format!("extends is nested more than {MAX_DEPTH} levels deep")));
            return None;
        }

        let mut service = self.take(id, referrer)?;
        if let Some(extends) = service.remove("extends") {
            self.chain.push(id.clone());
            match self.base(id, &extends) {
                Some(mut base) => {
                    base.at = service.at.clone();
                    merge("", &mut base, service);
                    service = base;
                }
                // A reset `extends` has no base; otherwise the base has failed to load.
                None => self.source.report.is_incomplete |= extends.tag != Tag::Reset,
            }
            self.chain.pop();
        }

        self.resolved.insert(id.clone(), service);
        Some(())
    }

    /// A copy of the service that `extends` names.
    fn base(&mut self, extending: &ServiceId, extends: &Node) -> Option<Node> {
        let file = extends.text("file").map(PathBuf::from).or_else(|| extending.file.clone());
        if extends.entries().any(|(_, value)| value.tag == Tag::Invalid) {
            return None;
        }
        let id = ServiceId { file, name: extends.text("service")?.to_owned() };
        self.resolve(&id, &extends.at)?;
        let recorder = &mut self.source.report.recorder;
        recorder.add_base(
            (extending.file.as_deref(), extending.name.as_str()),
            (id.file.as_deref(), id.name.as_str()),
        );
        let base = self.resolved.get(&id)?;
        self.source.report.spend(&extends.at, base.size()).then(|| Node::new(&base.at, base.value.clone()))
    }

    /// Takes a service out of its file, in the long syntax.
    fn take(&mut self, id: &ServiceId, referrer: &Location) -> Option<Node> {
        let source = &mut *self.source;
        let services = self.files.entry(id.file.clone()).or_insert_with(|| {
            let mut documents = source.documents(id.file.as_deref()?, referrer);
            let is_unusable = documents.is_empty() && source.report.is_incomplete;
            (!is_unusable)
                .then(|| documents.iter_mut().flat_map(|document| document.take_map("services")).collect())
        });

        let Some(mut service) = services.as_mut()?.remove(&id.name) else {
            let place =
                id.file.as_deref().map_or("this file".to_owned(), |file| source.locate(file).to_string());
            source
                .report
                .abandon(referrer.problem(format!("extends: {place} has no service {}", quote(&id.name))));
            return None;
        };

        // A service from another file is interpolated and checked now; those of the current document already are.
        if !service.is_null()
            && let Some(directory) = id.file.as_deref().and_then(Path::parent)
        {
            let scope = Scope { directory, variables: self.variables };
            let keys = vec!["services".to_owned(), id.name.clone()];
            source.report.recorder.base_file.clone_from(&id.file);
            source.report.at_keys(keys.clone(), |report| interpolate(&mut service, scope.variables, report));
            Checker { scope, report: &mut source.report, keys }.check(&mut service, &schema::SERVICE);
            source.report.recorder.base_file = None;
        }
        Some(service)
    }
}
