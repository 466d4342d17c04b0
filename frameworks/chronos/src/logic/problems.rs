//! Chronos' part of the cluster's list of problems. It is derived from a view on request, and never stored.

use model::problems::{Problem, Subject};
use scheduling::host_paths;

use super::{Time, View};

impl View {
    pub fn problems(&self, now: Time) -> Vec<Problem> {
        let sources: &[fn(&View, Time) -> Vec<Problem>] =
            &[View::job_problems, View::survivor_problems, View::host_path_problems];
        sources.iter().flat_map(|source| source(self, now)).collect()
    }

    fn host_path_problems(&self, _: Time) -> Vec<Problem> {
        let problems = self.jobs.iter().filter_map(|(name, job)| {
            let container = job.spec.task.container.as_ref()?;
            let written = host_paths::written(&container.volumes, &container.parameters);
            Some(host_paths::advise(
                &self.volumes,
                &Subject::new("job", name),
                &job.spec.path(name),
                &written,
            ))
        });
        problems.flatten().take(host_paths::MAX_ADVISED).collect()
    }
}
