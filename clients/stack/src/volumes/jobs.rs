//! Finds the jobs that mount volumes, and checks that they can follow them.

use api::definition::Definition;
use client::{Agent, Chronos};
use model::overview::VolumeState;
use serde_json::Value;

use super::users::{retry, workloads};
use super::{Volume, constraints};

/// Where the jobs are listed.
pub struct JobSource {
    pub chronos: Chronos,
    /// Whether the cluster is known to have a Chronos. Only then is an unreachable one an error.
    pub is_expected: bool,
}

impl JobSource {
    pub async fn fetch(&self) -> anyhow::Result<Vec<Definition>> {
        let jobs: Vec<Value> = match Box::pin(self.chronos.get("/jobs")).await {
            Err(error) if !self.is_expected && (error.is_absent() || error.is_forbidden()) => Vec::new(),
            listed => listed?,
        };
        Ok(jobs.iter().map(Definition::of_job).collect())
    }
}

pub struct Jobs {
    chronos: Chronos,
    names: Vec<String>,
}

/// Whether a job uses this copy of a volume. A job that has not run yet is in no record, so its definition counts as well.
fn is_user(job: &Definition, volume: &Volume, all_volumes: &[Volume]) -> bool {
    let path = job.path();
    let pin = job.pinned_host();
    let mut others =
        all_volumes.iter().filter(|other| other.volume == volume.volume && other.id != volume.id);
    let uses_other_copy =
        others.any(|other| pin == Some(other.host.as_str()) || workloads(other).contains(path.as_str()));
    workloads(volume).contains(path.as_str())
        || (!uses_other_copy && job.named_volumes().contains(&volume.volume))
}

/// Shows an unused volume as waiting if a job will mount it in its next scheduled run.
pub fn mark_waiting(volumes: &mut [Volume], jobs: &[Definition]) {
    let is_scheduled = |job: &&Definition| {
        job.job()
            .is_some_and(|job| job.disabled.get() != Some(&true) && !job.schedule.as_str().starts_with("R0/"))
    };
    for job in jobs.iter().filter(is_scheduled) {
        for path in job.named_volumes() {
            let awaited = volumes.iter().position(|volume| {
                volume.state == VolumeState::Unused && volume.volume == path && is_user(job, volume, volumes)
            });
            if let Some(index) = awaited {
                volumes[index].state = VolumeState::Waiting;
            }
        }
    }
}

impl Jobs {
    /// Finds the jobs that use any of `volumes`. `all_volumes` tells which jobs belong to another copy of one.
    pub async fn of(source: JobSource, volumes: &[Volume], all_volumes: &[Volume]) -> anyhow::Result<Jobs> {
        let has_named = volumes.iter().any(|volume| volume.record.is_some());
        let mut jobs = if has_named { source.fetch().await? } else { Vec::new() };
        jobs.retain(|job| volumes.iter().any(|volume| is_user(job, volume, all_volumes)));
        Ok(Jobs { chronos: source.chronos, names: jobs.iter().map(|job| job.id().to_owned()).collect() })
    }

    /// The current definitions of these jobs.
    async fn fetch(&self) -> anyhow::Result<Vec<Definition>> {
        if self.names.is_empty() {
            return Ok(Vec::new());
        }
        let jobs: Vec<Value> = retry(|| self.chronos.get("/jobs")).await?;
        let mut jobs: Vec<Definition> = jobs.iter().map(Definition::of_job).collect();
        jobs.retain(|job| self.names.iter().any(|name| name == job.id()));
        Ok(jobs)
    }

    /// The names of the enabled jobs whose current definition mounts a volume.
    pub async fn mounting(&self, volume: &Volume) -> anyhow::Result<Vec<String>> {
        let mut jobs = self.fetch().await?;
        jobs.retain(|job| {
            job.job().is_some_and(|job| job.disabled.get() != Some(&true))
                && job.named_volumes().contains(&volume.volume)
        });
        Ok(jobs.iter().map(|job| job.id().to_owned()).collect())
    }

    /// Fails if one of the jobs couldn't run on the agent.
    pub async fn check(&self, agent: &Agent) -> anyhow::Result<()> {
        self.fetch().await?.iter().try_for_each(|job| constraints::check(job, agent))
    }

    /// Names the jobs whose pins will follow to a host.
    pub async fn pinned_elsewhere(&self, host: &str) -> anyhow::Result<Vec<String>> {
        let mut jobs = self.fetch().await?;
        jobs.retain(|job| job.pinned_host().is_some_and(|pin| pin != host));
        Ok(jobs.iter().map(|job| job.id().to_owned()).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_waits_for_the_next_run_of_its_job() {
        for (name, schedule, disabled, expected) in [
            ("out", "@daily", false, VolumeState::Waiting),
            ("out", "@daily", true, VolumeState::Unused),
            ("out", "R0//PT1H", false, VolumeState::Unused),
            ("other", "@daily", false, VolumeState::Unused),
        ] {
            let job = json!({
                "name": "report", "group": "/shop", "schedule": schedule, "disabled": disabled,
                "container": {"volumes": [{"external": {"name": name}}]},
            });
            let mut volumes =
                [Volume { volume: "/shop/out".to_owned(), state: VolumeState::Unused, ..Volume::default() }];
            mark_waiting(&mut volumes, &[Definition::of_job(&job)]);
            assert_eq!(volumes[0].state, expected, "{job}");
        }
    }
}
