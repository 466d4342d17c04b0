//! Dependencies between apps: an app depends on apps and groups, and inherits the dependencies of its groups.

use std::collections::BTreeMap;

use api::PathId;

use super::RequestError;
use super::deploy::{Goals, Groups};
use super::spec::Spec;
use super::state::{Group, State};

/// Apps and groups as they will be after a change.
struct After<'a> {
    state: &'a State,
    goals: &'a Goals,
    groups: &'a Groups,
}

impl<'a> After<'a> {
    fn spec(&self, app: &PathId) -> Option<&'a Spec> {
        match self.goals.get(app) {
            Some(goal) => goal.as_ref().map(|goal| &*goal.spec),
            None => self.state.desired(app).map(|goal| &*goal.spec),
        }
    }

    fn group(&self, id: &PathId) -> Option<&'a Group> {
        match self.groups.get(id) {
            Some(group) => group.as_ref(),
            None => self.state.groups.get(id).map(|group| &**group),
        }
    }

    /// The app with this path, or all apps below it.
    fn apps_at(&self, path: &PathId) -> Vec<PathId> {
        let old = self.state.apps.range(path.below()).map(|(id, _)| id);
        let new = self.goals.range(path.below()).map(|(id, _)| id);
        let mut apps: Vec<PathId> = std::iter::once(path)
            .chain(old)
            .chain(new)
            .filter(|id| self.spec(id).is_some())
            .cloned()
            .collect();
        apps.sort();
        apps.dedup();
        apps
    }

    fn dependencies(&self, app: &PathId) -> Vec<PathId> {
        let direct = self.spec(app).into_iter().flat_map(|spec| &spec.dependencies);
        let inherited = app.ancestors().filter_map(|group| self.group(&group));
        direct.chain(inherited.flat_map(|group| &group.dependencies)).cloned().collect()
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Node {
    App(PathId),
    /// A dependency of an app: an app or a group.
    Target(PathId),
}

#[derive(Clone, Copy, PartialEq)]
enum Visit {
    Open,
    Done,
}

/// A node on the path of the depth-first search.
struct Frame {
    node: Node,
    /// The node's successors that are still to be visited.
    unvisited: Vec<Node>,
}

impl Frame {
    fn new(after: &After<'_>, node: Node) -> Frame {
        let unvisited = match &node {
            Node::App(app) => after.dependencies(app).into_iter().map(Node::Target).collect(),
            Node::Target(target) => after.apps_at(target).into_iter().map(Node::App).collect(),
        };
        Frame { node, unvisited }
    }
}

/// The apps of the cycle that leads from `start` along the rest of `path`, and back to `start`.
fn apps_in_cycle(path: &[Frame], start: &Node) -> Vec<PathId> {
    let mut apps = Vec::new();
    for frame in path.iter().skip_while(|frame| frame.node != *start) {
        if let Node::App(app) = &frame.node {
            apps.push(app.clone());
        }
    }
    apps
}

impl State {
    /// All dependencies of an app, with those of its groups.
    pub(super) fn dependencies_of(&self, app: &PathId) -> Vec<PathId> {
        After { state: self, goals: &Goals::new(), groups: &Groups::new() }.dependencies(app)
    }

    /// Refuses a path that would be an app and a group at the same time.
    pub(super) fn check_paths(&self, goals: &Goals, groups: &Groups) -> Result<(), RequestError> {
        let after = After { state: self, goals, groups };
        let created = goals.iter().filter(|(_, goal)| goal.is_some()).map(|(id, _)| id);
        for id in created {
            let is_inside_app = id.ancestors().any(|path| after.spec(&path).is_some());
            // `apps_at` includes the app itself, so a second entry is an app below it.
            if is_inside_app || after.group(id).is_some() || after.apps_at(id).len() > 1 {
                return Err(RequestError::PathTaken(id.clone()));
            }
        }
        let created = groups.iter().filter(|(_, group)| group.is_some()).map(|(id, _)| id);
        for id in created {
            if std::iter::once(id.clone()).chain(id.ancestors()).any(|path| after.spec(&path).is_some()) {
                return Err(RequestError::PathTaken(id.clone()));
            }
        }
        Ok(())
    }

    /// Refuses a change that creates a dependency cycle, by an iterative depth-first search from each changed app.
    pub(super) fn check_cycles(&self, goals: &Goals, groups: &Groups) -> Result<(), RequestError> {
        let after = After { state: self, goals, groups };
        let mut visits: BTreeMap<Node, Visit> = BTreeMap::new();
        let changed = goals.keys().cloned().chain(groups.keys().flat_map(|group| after.apps_at(group)));
        for root in changed.map(Node::App) {
            if visits.contains_key(&root) {
                continue;
            }

            visits.insert(root.clone(), Visit::Open);
            let mut path = vec![Frame::new(&after, root)];
            while let Some(frame) = path.last_mut() {
                let Some(next) = frame.unvisited.pop() else {
                    visits.insert(frame.node.clone(), Visit::Done);
                    path.pop();
                    continue;
                };

                match visits.get(&next) {
                    Some(Visit::Open) => {
                        return Err(RequestError::DependencyCycle(apps_in_cycle(&path, &next)));
                    }
                    Some(Visit::Done) => {}
                    None => {
                        visits.insert(next.clone(), Visit::Open);
                        path.push(Frame::new(&after, next));
                    }
                }
            }
        }
        Ok(())
    }
}
