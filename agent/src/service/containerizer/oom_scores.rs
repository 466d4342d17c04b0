//! Applies the [`OomPolicy`] of each task to its container, and the pick of [`OomOrder`] for as long as it holds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use model::Resources;
use runtime::cgroups::Supply;
use runtime::{ContainerId, Controller, Limits, Runtime};
use wire::v1;

use super::container::{Container, call_runtime};
use super::outcome::blocking;
use super::{limits, parameters};
use crate::config::{Config, Overhead};
use crate::logic::oom_order::{MAX_PAUSE, OomOrder, Reading, Sample};
use crate::logic::oom_policy::{self, Memory, OomPolicy};
use crate::logic::{Launch, Program, RunningTask};

type Containers = Arc<Mutex<BTreeMap<model::ContainerId, Arc<Container>>>>;

/// The policy of a task whose container has these limits.
pub(super) fn policy(
    config: &Config,
    task: &v1::TaskInfo,
    explicit: Option<u16>,
    limits: &Limits,
) -> OomPolicy {
    // Mesos: the memory isolator sets the score. A Docker container always has it.
    let is_scored = oom_policy::is_docker(task) || config.isolation.controllers.contains(&Controller::Memory);
    let memory = Memory {
        request: limits.memory_request_bytes.unwrap_or(0),
        limit: limits.memory_limit_bytes,
        capacity: if is_scored { config.host_defaults.memory } else { None },
    };
    OomPolicy::new(task, explicit, memory)
}

/// `None` unless a task is launched.
pub(super) fn policy_of_launch(config: &Config, launch: &Launch) -> Option<OomPolicy> {
    match &launch.program {
        Program::Task(task) => policy_of_task(config, task, &launch.resources, config.overhead),
        Program::GroupTask { task, .. } => {
            policy_of_task(config, task, &launch.resources, Overhead::default())
        }
        Program::Executor(_) | Program::Shared(_) | Program::Client { .. } => None,
    }
}

/// `None` if the task is invalid.
fn policy_of_task(
    config: &Config,
    task: &v1::TaskInfo,
    resources: &Resources,
    overhead: Overhead,
) -> Option<OomPolicy> {
    let options = parameters::options(task).ok()?;
    let mut limits = limits::limits(config, resources, &task.limits, overhead).ok()?;
    parameters::tighten_limits(options.limits, &mut limits).ok()?;
    Some(policy(config, task, options.oom_score_adj, &limits))
}

/// Gives a recovered container its policy. An earlier version may have started it, or the agent stopped during a pick.
pub(super) async fn recover(
    config: &Config,
    runtime: &Arc<Runtime>,
    container: &Container,
    task: &RunningTask,
) {
    let overhead = if task.is_in_group { Overhead::default() } else { config.overhead };
    let Some(policy) = policy_of_task(config, &task.info, &task.resources, overhead) else { return };

    // A negative score is the policy's, or the choice of a privileged process.
    let replace = move |runtime: &Runtime, id: &ContainerId| {
        runtime.replace_oom_score(id, |score| score >= 0, policy.score);
    };
    call_runtime(runtime, container.id(), replace).await;
    container.set_oom_policy(policy);
    disable_group_kill(runtime, container).await;
}

/// Keepers of earlier versions turn the group kill on at the start, and at each change of the limits.
pub(super) async fn disable_group_kill(runtime: &Arc<Runtime>, container: &Container) {
    if container.oom_policy().is_some_and(|policy| policy.survives_kills)
        && let Some(Err(error)) = call_runtime(runtime, container.id(), Runtime::disable_group_kill).await
    {
        tracing::warn!(container = %container.id(), "an OOM kill will take the whole container: {}", model::error_chain(&error));
    }
}

/// Watches the memory that the containers have left; never returns.
pub(super) async fn maintain(runtime: Arc<Runtime>, cgroups_root: String, containers: Containers) {
    let scores = Arc::new(Mutex::new(OomScores {
        runtime,
        cgroups_root,
        containers,
        start: Instant::now(),
        order: OomOrder::new(),
        overrides: BTreeMap::new(),
    }));
    loop {
        let scores = scores.clone();
        let pause = blocking(move || lock(&scores).update()).await;
        tokio::time::sleep(pause.ok().flatten().unwrap_or(MAX_PAUSE / 4)).await;
    }
}

struct OomScores {
    runtime: Arc<Runtime>,
    cgroups_root: String,
    containers: Containers,
    start: Instant,
    order: OomOrder<ContainerId>,
    /// The scores that currently replace those of the policies.
    overrides: BTreeMap<ContainerId, i16>,
}

impl OomScores {
    /// Returns the time until the next update; `None` while there is no common limit, as before the first container.
    fn update(&mut self) -> Option<Duration> {
        let common = self.runtime.host().layout.common_limit(&self.cgroups_root, Supply::Memory)?;
        let sample =
            Sample { at: self.start.elapsed(), used: common.used().ok()??, limit: common.current().ok()?? };

        if self.order.update(sample, || measure(&self.runtime, &self.containers)) {
            self.apply();
        }
        Some(sample.pause())
    }

    /// Children inherit a score, and those of `exec` get it at the next call. Processes that chose their own keep it.
    fn apply(&mut self) {
        let earlier = std::mem::take(&mut self.overrides);
        let victim = self.order.victim();
        let mut policies = policies(&self.containers);
        // The kernel may kill at any moment, so the victim comes first.
        policies.sort_by_key(|(id, _)| Some(id) != victim);

        for (id, policy) in policies {
            let score = victim.map_or(policy.score, |victim| policy.score_in_shortage(*victim == id));
            let old = earlier.get(&id).copied().unwrap_or(policy.score);
            if score != old || score != policy.score {
                self.runtime.replace_oom_score(
                    &id,
                    |current| current == old || current == policy.score,
                    score,
                );
            }
            if score != policy.score {
                self.overrides.insert(id, score);
            }
        }
    }
}

fn policies(containers: &Containers) -> Vec<(ContainerId, OomPolicy)> {
    let containers = lock(containers);
    let with_policy = |container: &Arc<Container>| {
        Some((ContainerId::new(container.id().as_str()).ok()?, container.oom_policy()?))
    };
    containers.values().filter_map(with_policy).collect()
}

/// Leaves out containers that don't run.
fn measure(runtime: &Runtime, containers: &Containers) -> BTreeMap<ContainerId, Reading> {
    let readings = policies(containers).into_iter().filter_map(|(id, policy)| {
        let memory = runtime.memory_used(&id).ok()??;
        Some((id, Reading { memory, request: (!policy.is_protected).then_some(policy.request) }))
    });
    readings.collect()
}
