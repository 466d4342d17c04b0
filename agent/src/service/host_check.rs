//! The host check: runs a container with a limit, mounts an image and tries the network, all without a registry.
//!
//! It runs in the background from the agent's start. What fails is tried again, so a problem clears once it is fixed.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use atomic_file::{AtomicFile, Durability};
use background::{Loops, run_blocking};
use model::error_chain;
use model::problems::{Problem, ProblemKind, Subject, Unreadiness};
use network::{NetworkCheck, NetworkManager};
use runtime::{ContainerId, ContainerSpec, Controller, LaunchError, Runtime, Stdin};
use tokio::sync::watch;

use super::{Paths, isolate};
use crate::TASK_PORTS;
use crate::config::Config;

/// The result of the last check, in the runtime directory.
const RESULT_FILE: &str = "host_check.json";
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MEMORY_LIMIT: u64 = 64 << 20;
/// The test container exits by itself if the agent is killed.
const MAX_LIFETIME: Duration = Duration::from_secs(60);

/// The problems that the agent of a runtime directory has found; none until a check has finished after `since`.
pub fn host_check_result(runtime_dir: &Path, since: SystemTime) -> Option<Vec<Problem>> {
    let path = runtime_dir.join(RESULT_FILE);
    path.metadata().ok()?.modified().ok().filter(|written| *written >= since)?;
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// Why the agent takes no new tasks.
type Refusal = Option<String>;

/// Follows the `first` reason to refuse tasks, or else the `second`, for as long as the result is read.
pub(super) fn either_refusal(
    mut first: watch::Receiver<Option<Unreadiness>>,
    second: Option<watch::Receiver<Refusal>>,
) -> watch::Receiver<Option<Unreadiness>> {
    let Some(mut second) = second else { return first };
    let (combined, receiver) =
        watch::channel(first.borrow().clone().or_else(|| second.borrow().as_ref().map(Unreadiness::new)));
    Loops::start_detached("readiness reports", async move {
        loop {
            tokio::select! {
                Ok(()) = first.changed() => {}
                Ok(()) = second.changed() => {}
                () = combined.closed() => return,
            }
            let refusal = first.borrow().clone().or_else(|| second.borrow().as_ref().map(Unreadiness::new));
            combined.send_if_modified(|current| std::mem::replace(current, refusal) != *current);
        }
    });
    receiver
}

pub(super) struct HostCheck {
    config: Config,
    runtime: Arc<Runtime>,
    network: Option<NetworkCheck>,
    runs_containers: bool,
    mounts_images: bool,
}

impl HostCheck {
    /// None if nothing is to be checked. A host that lacks a feature always has to show that it can run a container.
    pub(super) fn new(
        config: &Config,
        runtime: Arc<Runtime>,
        network: Option<&NetworkManager>,
    ) -> Option<HostCheck> {
        if !config.checks_host && runtime.host().missing.is_empty() {
            return None;
        }
        let network = match network {
            Some(network) if config.checks_host => {
                Some(NetworkCheck::new(network.clone(), task_ports(config)))
            }
            _ => None,
        };
        Some(HostCheck {
            config: config.clone(),
            runtime,
            network,
            runs_containers: false,
            mounts_images: false,
        })
    }

    /// Starts the checks. The returned receiver holds their reason to refuse tasks.
    pub(super) fn start(
        self,
        disk_refusal: watch::Receiver<Option<Unreadiness>>,
        loops: &mut Loops,
    ) -> watch::Receiver<Refusal> {
        let (sender, refusal) = watch::channel(None);
        loops.start("host check", self.repeat(sender, disk_refusal));
        refusal
    }

    /// Runs the checks every [`CHECK_INTERVAL`] on a blocking thread, until the agent stops.
    fn repeat(
        self,
        refusal: watch::Sender<Refusal>,
        disk_refusal: watch::Receiver<Option<Unreadiness>>,
    ) -> impl Future<Output = Infallible> {
        let mut check = Box::new(self);
        async move {
            loop {
                let refusal = refusal.clone();
                let has_space = disk_refusal.borrow().is_none();
                let checked = run_blocking(move || {
                    check.run(&refusal, has_space);
                    check
                });
                check = checked.await;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Runs the checks, and publishes their problems. Test containers run only until they pass, and only if the disk
    /// `has_space`: a full disk would fail them, and is reported separately. Blocks.
    fn run(&mut self, refusal: &watch::Sender<Refusal>, has_space: bool) {
        let mut fatal = None;
        if has_space && !self.runs_containers {
            fatal = self.try_container().err().map(|why| {
                let cause = format!("a test container fails: {why}");
                Problem::critical(ProblemKind::AgentNotReady, Subject::this_host(), cause, "")
            });
            self.runs_containers = fatal.is_none();
            refusal.send_replace(fatal.as_ref().map(Problem::details));
        }

        let mut problems = Vec::new();
        if has_space && self.runs_containers && !self.mounts_images {
            let paths = Paths::new(&self.config.work_dir);
            let tried = isolate::try_image(&self.config, &self.runtime, &paths);
            self.mounts_images = tried.is_ok();
            problems.extend(tried.err().map(|why| {
                let remedy = "run `modprobe overlay`, and keep --work_dir on ext4, xfs or btrfs";
                let cause = format!("a test container with an image fails: {why}");
                Problem::critical(ProblemKind::ImagesFail, Subject::this_host(), cause, remedy)
            }));
        }

        problems.extend(self.network.iter_mut().flat_map(NetworkCheck::run));
        // The fatal problem is left out here: the master already lists an agent that refuses tasks.
        serving::problems::set("host check", problems.clone());

        problems.extend(fatal);
        let path = self.config.runtime_dir.join(RESULT_FILE);
        let content = serde_json::json!(problems).to_string();
        if let Err(error) = AtomicFile::new(&path).durability(Durability::None).write(content.as_bytes()) {
            tracing::debug!("can't write {}: {error}", path.display());
        }
    }

    /// Starts the host's shell in a container, and reads its memory limit back from the kernel.
    fn try_container(&self) -> Result<(), String> {
        let id = ContainerId::new(isolate::TRIAL_ID).expect("the name is a plain word");
        let mut spec = ContainerSpec::new(id.clone(), vec!["/bin/sh".to_owned()]);
        spec.stdin = Stdin::Pipe;
        spec.max_completion = Some(MAX_LIFETIME);
        spec.isolation = self.config.isolation.clone();
        let limit = spec.isolation.controllers.contains(&Controller::Memory).then_some(MEMORY_LIMIT);
        spec.limits.memory_limit_bytes = limit;

        let started = self.runtime.launch(&spec).and_then(|mut keeper| keeper.wait_started());
        let applied_limit =
            self.runtime.statistics(&id).ok().and_then(|statistics| statistics.memory_limit_bytes);
        if let Err(error) = self.runtime.destroy(&id) {
            tracing::warn!("can't clean up after the host check: {}", error_chain(&error));
        }

        match started {
            // A host may have no shell.
            Err(LaunchError::Failed { failure, .. }) if failure.stage == runtime::Stage::Exec => Ok(()),
            Err(LaunchError::Failed { failure, .. }) => Err(failure.message),
            Err(error) => Err(error_chain(&error)),
            Ok(_) if limit.is_some() && applied_limit != limit => {
                Err("its memory limit was not applied; check the host's memory cgroup".to_owned())
            }
            Ok(_) => Ok(()),
        }
    }
}

/// The range from which tasks usually get their ports: Mesos' default if its first port is offered, else the largest one.
fn task_ports(config: &Config) -> Option<(u16, u16)> {
    let ports = crate::resources::complete(&config.resources, &config.work_dir).ports();
    if ports.numbers().any(|port| port == u64::from(TASK_PORTS.0)) {
        return Some(TASK_PORTS);
    }
    let (first, last) = *ports.pairs().iter().max_by_key(|(first, last)| last - first)?;
    u16::try_from(first).ok().zip(u16::try_from(last).ok())
}
