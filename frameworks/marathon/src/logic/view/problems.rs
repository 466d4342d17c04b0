//! Marathon's part of the cluster's list of problems. It is derived from a view on request, and never stored.

use api::PathId;
use api::labels::IN_PLACE_LABEL;
use model::Moment;
use model::problems::{Problem, Subject};
use model::volumes::HOST_PATHS_SEGMENT;
use scheduling::host_paths;

use crate::logic::View;
use crate::logic::spec::Spec;

impl View {
    pub fn problems(&self, now: Moment) -> Vec<Problem> {
        let sources: &[fn(&View, Moment) -> Vec<Problem>] = &[
            View::app_problems,
            View::restore_problems,
            View::host_path_problems,
            View::shared_path_problems,
            View::lost_file_problems,
        ];
        sources.iter().flat_map(|source| source(self, now)).collect()
    }

    fn host_path_problems(&self, _: Moment) -> Vec<Problem> {
        let problems = self.run_specs_below(&PathId::root()).flat_map(|(id, _, goal)| {
            let subject = Subject::new(if goal.spec.is_pod() { "pod" } else { "app" }, id);
            let mut problems = host_paths::advise(
                &self.volumes.known.map,
                &subject,
                id.as_str(),
                &written_host_paths(&goal.spec),
            );

            // Its user has chosen directories over volumes.
            if goal.spec.labels.contains_key(IN_PLACE_LABEL) {
                for problem in &mut problems {
                    problem.remedy = format!(
                        "back it up on its host; `tepui volume schedule {id}{HOST_PATHS_SEGMENT} --never` ends this advice"
                    );
                }
            }
            problems
        });
        problems.take(host_paths::MAX_ADVISED).collect()
    }
}

/// The host paths to which an app, or any container of a pod, may write.
pub(super) fn written_host_paths(spec: &Spec) -> Vec<String> {
    if let Some(pod) = &spec.pod {
        let is_written = |name: &str| {
            let mut mounts = pod.containers.iter().flat_map(|container| &container.volume_mounts);
            mounts.any(|mount| mount.name == name && !mount.read_only)
        };
        let written = pod.volumes.iter().filter(|volume| is_written(&volume.name));
        return written.filter_map(|volume| volume.host.clone()).collect();
    }
    let Some(container) = &spec.container else { return Vec::new() };
    let parameters = spec.docker().map(|docker| docker.parameters.as_slice()).unwrap_or_default();
    host_paths::written(&container.volumes, parameters)
}
