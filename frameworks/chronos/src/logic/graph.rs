//! Dependencies between jobs.

use std::collections::BTreeMap;

use api::JobName;

use super::effect::RequestError;
use super::spec::{Spec, Trigger};
use super::state::State;

impl State {
    /// Checks that the parents of a job exist and don't depend on it themselves.
    pub(super) fn check_parents(&self, name: &JobName, spec: &Spec) -> Result<(), RequestError> {
        let Trigger::Parents(parents) = &spec.trigger else { return Ok(()) };
        if parents.is_empty() {
            return Err(RequestError::NoParents);
        }

        let unknown = parents.iter().filter(|parent| !self.jobs.contains(*parent) && *parent != name);
        let unknown: Vec<&str> = unknown.map(JobName::as_str).collect();
        if !unknown.is_empty() {
            return Err(RequestError::UnknownParents(unknown.join(", ")));
        }

        // Search the ancestors for `name`. Each visited job maps to the child that led to it, to print the cycle.
        let mut child_of: BTreeMap<&JobName, &JobName> = BTreeMap::new();
        let mut to_visit: Vec<(&JobName, &JobName)> = parents.iter().map(|parent| (parent, name)).collect();
        while let Some((job, reached_from)) = to_visit.pop() {
            if job == name {
                let mut path = vec![name.as_str(), reached_from.as_str()];
                let mut last = reached_from;
                while let Some(child) = child_of.get(last) {
                    path.push(child.as_str());
                    last = child;
                }
                return Err(RequestError::Cycle(path.join(" -> ")));
            }

            if child_of.insert(job, reached_from).is_none()
                && let Some(ancestor) = self.jobs.get(job)
            {
                to_visit.extend(ancestor.spec.parents().map(|parent| (parent, job)));
            }
        }
        Ok(())
    }

    /// Updates the index from parents to children when a job's definition changes. `None` means that the job doesn't exist.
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
