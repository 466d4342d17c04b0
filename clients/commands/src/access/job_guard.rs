//! Refuses a grant whose new workload policy would stop jobs. The master checks the tasks and stacks at the path, but
//! doesn't know a job between its runs.

use anyhow::{Context as _, ensure};
use client::{Chronos, Job, Optional as _};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use security::access::{AccessRecord, Grant, Path};

use crate::policy::workloads::named;

/// The Chronos of `tepui server`; the commands for grants have no address of any other.
pub(crate) struct JobGuard(Option<Chronos>);

impl JobGuard {
    pub(crate) fn new(flags: &Flags) -> Result<JobGuard, CommandError> {
        if flags.context.is_none() && flags.local_server.is_none() {
            return Ok(JobGuard(None));
        }
        Ok(JobGuard(Some(Connection::new(flags).chronos()?)))
    }

    pub(crate) async fn check(&self, grants: &AccessRecord, grant: &Grant) -> anyhow::Result<()> {
        let Some(chronos) = &self.0 else { return Ok(()) };
        if !grants.needs_policy(grant, true) {
            return Ok(());
        }

        let Grant { who, path, .. } = grant;
        let jobs = chronos.get::<Vec<Job>>("/jobs").await.if_available();
        let jobs = jobs.with_context(|| format!("failed to look for jobs at {path}"))?.unwrap_or_default();
        let is_affected = |job: &Job| {
            let job_path = Path::of(&format!("{}/{}", job.group, job.name));
            !job.disabled && path.covers(&job_path) && grants.restrictions_at(&job_path).is_none()
        };
        let names: Vec<String> =
            jobs.into_iter().filter(is_affected).map(|job| format!("the job {}", job.name)).collect();

        ensure!(
            names.is_empty(),
            "{path} has no workload policy, so {who} would be root on the agents, and a new policy would also restrict {}. \
             First restrict the path with `tepui team create`, or exempt it with `tepui policy set {path} --unrestricted`",
            named(&names)
        );
        Ok(())
    }
}
