//! Dependencies between jobs.

use std::collections::BTreeMap;

use api::JobName;

use super::effect::RequestError;
use super::spec::{Spec, Trigger};
use super::state::State;

impl State {
    /// Checks that the parents of a job exist and don't depend on it themselves.
    pub(super) fn check_parents(&self, name: &JobName, spec: &Spec) -> Result<(), RequestError> {
        let Trigger::Parents(wanted) = &spec.trigger else { return Ok(()) };
        if wanted.is_empty() {
            return Err(RequestError::NoParents);
        }
        let unknown = wanted.iter().filter(|parent| !self.jobs.contains(*parent) && *parent != name);
        let unknown: Vec<&str> = unknown.map(JobName::as_str).collect();
        if !unknown.is_empty() {
            return Err(RequestError::UnknownParents(unknown.join(", ")));
        }
        // For each job that was found, the one that depends on it.
        let mut found: BTreeMap<&JobName, &JobName> = BTreeMap::new();
        let mut to_visit: Vec<(&JobName, &JobName)> = wanted.iter().map(|parent| (parent, name)).collect();
        while let Some((job, from)) = to_visit.pop() {
            if job == name {
                let mut path = vec![name.as_str(), from.as_str()];
                let mut last = from;
                while let Some(before) = found.get(last) {
                    path.push(before.as_str());
                    last = before;
                }
                return Err(RequestError::Cycle(path.join(" -> ")));
            }
            if found.insert(job, from).is_none()
                && let Some(known) = self.jobs.get(job)
            {
                to_visit.extend(known.spec.parents().map(|parent| (parent, job)));
            }
        }
        Ok(())
    }

    pub(super) fn update_children(&mut self, name: &JobName, previous: Option<&Spec>, next: Option<&Spec>) {
        for parent in previous.into_iter().flat_map(Spec::parents) {
            if let Some(children) = self.children.get_mut(parent) {
                children.remove(name);
            }
        }
        for parent in next.into_iter().flat_map(Spec::parents) {
            self.children.entry(parent.clone()).or_default().insert(name.clone());
        }
    }
}
