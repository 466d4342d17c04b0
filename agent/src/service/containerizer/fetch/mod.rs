//! Fetches the files that a task requests (`CommandInfo.uris`) one after the other into its sandbox, and unpacks them
//! there.
//!
//! Mesos: if a file can't be fetched, the launch fails. The sandbox's `stderr` has the fetcher's log, with the reason.

mod cache;
mod item;
mod job;
mod local;
mod log;

use images::{Downloader, Limits};
use model::ContainerId;

use super::image::containers_in;
use super::steps::{Start, Step};
use super::{Shared, failed, killed};
use crate::config::{Config, Fetcher};
use crate::containerizer::Pending;
use crate::logic::{Launch, LaunchFailure, Program};
use crate::service::paths::Paths;
use cache::Cache;
use job::Job;

/// Retries of a download without progress.
const RETRIES: u32 = 5;

/// State shared by all fetches of an agent.
pub(crate) struct FileFetcher {
    settings: Fetcher,
    /// Fetched files count against the task's disk quota.
    enforces_quota: bool,
    downloader: Downloader,
    pub(super) cache: Cache,
}

impl FileFetcher {
    pub(crate) fn new(config: &Config, paths: &Paths) -> FileFetcher {
        let settings = config.fetcher.clone();
        for (flag, dir) in settings.missing_dirs() {
            tracing::warn!(
                "--{flag}: {} is not there; tasks can't fetch files from it until it is",
                dir.display()
            );
        }
        let limits = Limits { idle_timeout: settings.stall_timeout, retries: RETRIES, ..Limits::default() };
        let dir = settings.cache_dir.clone().unwrap_or_else(|| paths.fetcher());
        FileFetcher {
            enforces_quota: config.disk_quota.enforced,
            downloader: Downloader::new(limits),
            cache: Cache::new(dir, settings.cache_size),
            settings,
        }
    }
}

/// Same message as in Mesos, whose fetcher is a program with an exit status. Only the message of a task has the reason
/// instead.
fn failure_message(launch: &Launch, why: &str) -> String {
    let container = &launch.run.container;
    let end = match launch.program {
        Program::Task(_) | Program::GroupTask { .. } => why,
        Program::Executor(_) | Program::Shared(_) | Program::Client { .. } => {
            tracing::warn!(
                executor = %launch.run.executor,
                framework = %launch.run.framework,
                %container,
                "can't fetch the files of a container: {why}"
            );
            "exited with status 1"
        }
    };
    format!("Failed to fetch all URIs for container '{container}': {end}")
}

pub(super) struct FetchStep;

impl Step for FetchStep {
    fn name(&self) -> &'static str {
        "fetch"
    }

    fn run<'a>(&'a self, start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async move {
            let task = start.task.clone();
            let uris = task.command.as_ref().map(|command| command.uris.as_slice()).unwrap_or_default();
            if uris.is_empty() {
                return Ok(());
            }
            let job = Job::prepare(start).await?;
            let outcome = tokio::select! {
                outcome = Box::pin(job.fetch(uris)) => Some(outcome),
                _ = start.kill.wait_for(Option::is_some) => None,
            };
            let Some(outcome) = outcome else {
                job.stop().await;
                return Err(killed());
            };
            let mut tally = start.containerizer.0.lock_tally();
            match outcome {
                Ok(()) => {
                    tally.fetches_succeeded += 1;
                    Ok(())
                }
                Err(why) => {
                    tally.fetches_failed += 1;
                    Err(failed(failure_message(&start.launch, &why)))
                }
            }
        })
    }

    /// Removes incomplete files. Files that are in the sandbox already stay.
    fn undo(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        let directory = shared.paths.fetch(container);
        images::remove_tree(&directory)
            .map_err(|error| format!("can't remove {}: {error}", directory.display()))
    }

    fn leftovers(&self, shared: &Shared) -> Vec<ContainerId> {
        containers_in(&shared.paths.fetches())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Resources;

    use super::super::spec::tests::launch_of;
    use super::*;

    #[test]
    fn only_tasks_have_the_reason_in_their_message() {
        let message = |program| failure_message(&launch_of(program, Resources::none()), "'x': it is gone");
        assert!(message(Program::Task(Arc::default())).ends_with("': 'x': it is gone"));
        assert!(message(Program::Executor(Arc::default())).ends_with("': exited with status 1"));
    }
}
