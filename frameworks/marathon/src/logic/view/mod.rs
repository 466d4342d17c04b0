//! Queries of a [`View`](super::View): apps, pods, groups and versions, the state of tasks, and why instances wait.

mod app_problems;
mod explanation;
mod groups;
mod handover;
mod moves;
mod port_gate;
mod problems;
mod progress;
mod pulls;
mod queue;
mod replicas;
mod restored;
mod shared_paths;
mod silent_agents;
mod spread;
mod tasks;
mod versions;
mod volumes;
mod warning;

use std::sync::Arc;

pub use api::reasons::NO_RESERVATION;
pub use app_problems::problem_kind;
pub use queue::{CheckedOffer, QueuedApp, UnusedOffers};
pub use spread::OpenAgent;
pub use tasks::TaskCounts;

use api::{InstanceId, PathId};

use super::state::{AppState, Goal, InstanceState, View, instances_of};

impl View {
    /// An app or a pod that isn't deleted, with its goal. Marathon calls both run specs.
    pub fn run_spec(&self, id: &PathId) -> Option<(&Arc<AppState>, &Goal)> {
        let app = self.apps.get(id)?;
        Some((app, app.record.desired.as_ref()?))
    }

    /// An app that isn't deleted, with its goal. Pods are excluded.
    pub fn app(&self, id: &PathId) -> Option<(&Arc<AppState>, &Goal)> {
        self.run_spec(id).filter(|(_, goal)| !goal.spec.is_pod())
    }

    /// A pod that isn't deleted, with its goal.
    pub fn pod(&self, id: &PathId) -> Option<(&Arc<AppState>, &Goal)> {
        self.run_spec(id).filter(|(_, goal)| goal.spec.is_pod())
    }

    /// All apps and pods below a group that aren't deleted, with their goals.
    pub fn run_specs_below<'a>(
        &'a self,
        group: &PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Arc<AppState>, &'a Goal)> + use<'a> {
        let apps = self.apps.range(group.below());
        apps.filter_map(|(id, app)| Some((id, app, app.record.desired.as_ref()?)))
    }

    /// All apps and pods, each with its [instances](View::instances_of). One pass is much cheaper than a lookup for each.
    pub fn run_specs_with_instances(
        &self,
    ) -> impl Iterator<Item = (&PathId, &Arc<AppState>, &Goal, Vec<&InstanceState>)> {
        let mut rest = self.instances.iter().peekable();
        self.run_specs_below(&PathId::root()).map(move |(id, app, goal)| {
            let mut instances = Vec::new();
            while let Some((key, instance)) = rest.next_if(|(key, _)| key.app <= *id) {
                if key.app == *id && instance.record.stand_in.is_none() {
                    instances.push(&**instance);
                }
            }
            (id, app, goal, instances)
        })
    }

    /// All apps below a group that aren't deleted, with their goals.
    pub fn apps_below<'a>(
        &'a self,
        group: &PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Arc<AppState>, &'a Goal)> + use<'a> {
        self.run_specs_below(group).filter(|(_, _, goal)| !goal.spec.is_pod())
    }

    /// All pods below a group that aren't deleted, with their goals.
    pub fn pods_below<'a>(
        &'a self,
        group: &PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Arc<AppState>, &'a Goal)> + use<'a> {
        self.run_specs_below(group).filter(|(_, _, goal)| goal.spec.is_pod())
    }

    pub fn instances_of<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
        instances_of(&self.instances, app)
    }
}
