//! Fetches the files that a task requests (`CommandInfo.uris`) one after the other into its sandbox, and unpacks them
//! there.
//!
//! Mesos: if a file can't be fetched, the launch fails. The sandbox's `stderr` has the fetcher's log, with the reason.

mod cache;
mod credentials;
mod item;
mod job;
mod local;
mod log;

use std::sync::Arc;

use ::api::admission::Refusal;
use images::{Downloader, Fence, Limits};
use locking::lock;
use model::image_pull::may_hold_credentials;

use super::dirs::create_private;
use super::docker::is_docker;
use super::outcome::{SharedMetrics, blocking, failed};
use super::sandbox::Sandbox;
use super::start::Start;
use crate::config::Config;
use crate::logic::{Launch, LaunchFailure, Program, disk_quota};
use crate::service::paths::Paths;
use cache::Cache;
use job::{Job, Sources, Target};
use log::Log;

/// Retries of a download without progress.
const RETRIES: u32 = 5;

/// The files of a task that can't be fetched, as far as that is known without a download. Blocks.
pub(super) fn refused_uris(config: &Config, task: &wire::v1::TaskInfo) -> Vec<Refusal> {
    let settings = &config.fetcher;
    let allowed_dirs = [&settings.local_dirs[..], settings.frameworks_home.as_slice()].concat();
    let refuse =
        |uri| match item::Item::read(uri, settings.frameworks_home.as_deref()).map(|parsed| parsed.source) {
            Err(why) => Some(Refusal { text: format!("Can't fetch {why}"), flag: String::new() }),
            Ok(item::Source::Url(_)) => None,
            Ok(item::Source::File(path)) => {
                let text = local::open(&path, &allowed_dirs, None).err()?;
                // For a path in an allowed directory the problem is the file itself, so no flag would help.
                let is_allowed = allowed_dirs.iter().any(|dir| path.starts_with(dir));
                Some(Refusal { text, flag: if is_allowed { "" } else { "fetcher_local_dirs" }.to_owned() })
            }
        };
    task.command.iter().flat_map(|command| &command.uris).filter_map(refuse).collect()
}

pub(super) struct FileFetcher {
    sources: Arc<Sources>,
    paths: Paths,
    /// Fetched files count against the task's disk quota.
    enforces_quota: bool,
    metrics: SharedMetrics,
}

impl FileFetcher {
    pub(super) fn new(config: &Config, paths: Paths, metrics: SharedMetrics) -> FileFetcher {
        let settings = config.fetcher.clone();
        for (flag, dir) in settings.missing_dirs() {
            tracing::warn!(
                "--{flag}: {} does not exist; tasks can't fetch files from it until it is created",
                dir.display()
            );
        }
        let limits = Limits { idle_timeout: settings.stall_timeout, retries: RETRIES, ..Limits::default() };
        let dir = settings.cache_dir.clone().unwrap_or_else(|| paths.fetcher());
        let cache = Cache::new(dir, settings.cache_size);
        let sources = Arc::new(Sources { settings, downloader: Downloader::new(limits), cache });
        FileFetcher { sources, paths, enforces_quota: config.disk_quota.enforced, metrics }
    }

    /// Size limit and current size of the cache, in bytes.
    pub(super) fn cache_sizes(&self) -> (u64, u64) {
        self.sources.cache.sizes()
    }

    /// Fetches a container's files into its sandbox, with the permissions of `user`. Returns the registry credentials
    /// among them, if it [may have some](precedes_pull).
    pub(super) async fn fetch(
        &self,
        start: &Start,
        sandbox: &Sandbox,
        user: Option<String>,
        fence: Option<Fence>,
    ) -> Result<Option<String>, LaunchFailure> {
        let staging = self.paths.fetch(start.container());
        let target = Target { sandbox: sandbox.clone(), staging, user, fence };
        let prepared = blocking(move || {
            create_private(&target.staging)
                .and_then(|()| Log::open(&target.sandbox.safe_path()))
                .map(|log| (target, log))
        });
        let (target, log) =
            prepared.await?.map_err(|error| failed(format!("Failed to prepare the fetch: {error}")))?;

        let quota = if self.enforces_quota { disk_quota(&start.launch.resources) } else { None };
        let job = Job::new(self.sources.clone(), target, log, quota);
        let outcome = tokio::select! {
            outcome = Box::pin(job.fetch(start.uris())) => outcome,
            killed = start.killed() => {
                job.stop().await;
                return Err(killed);
            }
        };

        match outcome {
            Ok(()) => lock(&self.metrics).fetches_succeeded += 1,
            Err(_) => lock(&self.metrics).fetches_failed += 1,
        }

        let failure = |why: String| failed(failure_message(&start.launch, &why));
        outcome.map_err(failure)?;
        if precedes_pull(start) { job.find_credentials().await.map_err(failure) } else { Ok(None) }
    }
}

/// Whether a container's files are fetched before its image is pulled, since they may have the credentials for that.
/// Mesos: only the Docker containerizer uses these.
pub(super) fn precedes_pull(start: &Start) -> bool {
    is_docker(start.task.container.as_ref())
        && start.uris().iter().any(|uri| may_hold_credentials(&uri.value, uri.output_file.as_deref()))
}

/// The message of a failed fetch, as in Mesos, whose fetcher is a program with an exit status. Tasks get the reason
/// instead of that status; for other containers the reason is logged.
fn failure_message(launch: &Launch, why: &str) -> String {
    let container = &launch.run.container;
    let detail = match launch.program {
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
    format!("Failed to fetch all URIs for container '{container}': {detail}")
}

#[cfg(test)]
mod tests {

    use model::Resources;

    use super::super::spec::tests::launch_of;
    use super::*;

    #[test]
    fn fetch_failure_reason_is_reported_for_tasks_but_not_executors() {
        let message = |program| failure_message(&launch_of(program, Resources::none()), "'x': it is gone");
        assert!(message(Program::Task(Arc::default())).ends_with("': 'x': it is gone"));
        assert!(message(Program::Executor(Arc::default())).ends_with("': exited with status 1"));
    }
}
