//! Finds the jobs that mount volumes, and checks that they can follow them.

use client::{Agent, Chronos};
use command_line::connection::{ChronosFlag, Connection};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use serde_json::Value;

use super::users::{retry, workloads};
use super::{Volume, constraints};
use crate::stack::removal::named_volumes;

pub(super) struct Jobs {
    chronos: Chronos,
    names: Vec<String>,
}

fn name_of(job: &Value) -> &str {
    job["name"].as_str().unwrap_or_default()
}

/// A job that has not run yet is in no record, so its definition counts as well.
fn is_user(job: &Value, volume: &Volume, all: &[Volume]) -> bool {
    let path = format!("{}/{}", job["group"].as_str().unwrap_or_default(), name_of(job));
    let pin = constraints::pinned(&job["constraints"]);
    let mut others = all.iter().filter(|one| one.volume == volume.volume && one.id != volume.id);
    let has_other =
        others.any(|one| pin == Some(one.host.as_str()) || workloads(one).contains(path.as_str()));
    workloads(volume).contains(path.as_str()) || !has_other && named_volumes(job).contains(&volume.volume)
}

impl Jobs {
    pub async fn of(flags: &Flags, volumes: &[Volume], all: &[Volume]) -> anyhow::Result<Jobs> {
        let chronos = Connection::new(flags).chronos().map_err(|error| match error {
            CommandError::Usage(usage) => anyhow::anyhow!("{usage}"),
            CommandError::Failed(error) => error,
        })?;
        let is_expected = flags.context.is_some()
            || flags.local_server.is_some()
            || flags.typed::<ChronosFlag>().chronos.is_given();
        let mut jobs: Vec<Value> = Vec::new();
        if volumes.iter().any(|volume| volume.record.is_some()) {
            jobs = match Box::pin(chronos.get("/jobs")).await {
                Err(_) if !is_expected => Vec::new(),
                listed => listed?,
            };
        }
        jobs.retain(|job| volumes.iter().any(|volume| is_user(job, volume, all)));
        Ok(Jobs { chronos, names: jobs.iter().map(|job| name_of(job).to_owned()).collect() })
    }

    async fn fetch(&self) -> anyhow::Result<Vec<Value>> {
        if self.names.is_empty() {
            return Ok(Vec::new());
        }
        let mut jobs: Vec<Value> = retry(|| self.chronos.get("/jobs")).await?;
        jobs.retain(|job| self.names.iter().any(|name| name == name_of(job)));
        Ok(jobs)
    }

    /// The names of the enabled jobs whose current definition mounts a volume.
    pub async fn mounting(&self, volume: &Volume) -> anyhow::Result<Vec<String>> {
        let mut jobs = self.fetch().await?;
        jobs.retain(|job| job["disabled"] != true && named_volumes(job).contains(&volume.volume));
        Ok(jobs.iter().map(|job| name_of(job).to_owned()).collect())
    }

    pub async fn check(&self, agent: &Agent) -> anyhow::Result<()> {
        self.fetch().await?.iter().try_for_each(|job| constraints::check(name_of(job), job, agent))
    }

    /// Names the jobs whose pins will follow to a host.
    pub async fn pinned_elsewhere(&self, host: &str) -> anyhow::Result<Vec<String>> {
        let mut jobs = self.fetch().await?;
        jobs.retain(|job| constraints::pinned(&job["constraints"]).is_some_and(|pin| pin != host));
        Ok(jobs.iter().map(|job| name_of(job).to_owned()).collect())
    }
}
