//! Places the task by the master's records of its named volumes.

use model::volumes::{Demand, Obstacle, Placement, Terms, VolumeUpdate, named_in};
use security::access::Path;
use wire::v1::scheduler::event::Message;

use super::super::options::RunOptions;
use super::super::team::labeled_path;
use super::Run;

/// The task's path: that of its path label, or else the one that its role and principal imply.
fn workload(options: &RunOptions) -> Path {
    labeled_path(&options.task)
        .unwrap_or_else(|| Path::of_role(options.role.as_str(), options.principal.as_deref()))
}

/// The paths that the task's volumes may have, on separate lines. Which one applies depends on workload policies,
/// which arrive only with the volume records.
pub(super) fn watched_paths(options: &RunOptions) -> Option<String> {
    let workload = workload(options);
    let top = workload.top_level();
    let volumes = named_in(options.task.container.as_ref());
    let paths = volumes
        .iter()
        .flat_map(|volume| ["/", top.as_str()].map(|home| volume.path(workload.as_str(), home)));
    let paths: Vec<String> = paths.flatten().map(|path| path.to_string()).collect();
    // Only a framework that watches gets offers from an agent with a full disk.
    (!paths.is_empty() || is_in_place(options)).then(|| paths.join("\n"))
}

fn is_in_place(options: &RunOptions) -> bool {
    options.task.labels.iter().any(|(key, _)| key == api::labels::PROJECT_PATHS_LABEL)
}

impl Run {
    pub(super) fn on_message(&mut self, message: &Message) {
        if let Some(update) = VolumeUpdate::from_message(message) {
            self.volumes.get_or_insert_default().apply(update);
        }
    }

    pub(super) fn volume_demand(&self) -> Demand {
        let volumes = named_in(self.options.task.container.as_ref());
        let map = self.volumes.clone().unwrap_or_default();
        let terms = Terms { is_in_place: is_in_place(&self.options), ..Terms::single() };
        map.demand(workload(&self.options).as_str(), self.options.role.as_str(), &volumes, terms)
    }

    /// The agents that the task's named volumes allow. There is no restriction while the records are unknown.
    pub(super) fn placement(&self) -> Result<Placement, Obstacle> {
        self.volumes.as_ref().map_or_else(|| Ok(Placement::default()), |map| map.place(&self.volume_demand()))
    }

    /// Tells if a volume is new, since its name may be mistyped, and which copy the task gets if there are several.
    pub(super) fn note_copies(&self, host: &str) {
        let Some(map) = &self.volumes else { return };
        for (path, creates) in self.volume_demand().mounts {
            match map.copies(&path).len() {
                0 if creates => self.note(&format!("creating the volume {path} on {host}")),
                0 | 1 => {}
                _ => self.note(&format!("several agents each have their own {path}; using that of {host}")),
            }
        }
    }
}
