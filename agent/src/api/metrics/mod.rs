//! The agent's metrics under Mesos' keys.
//!
//! Metrics of missing parts are left out: resource providers, CSI, other isolators.

use model::{Milli, Resource, Resources};
use serving::metrics::{Snapshot, add_process};

use super::ServerInfo;
use crate::logic::{ExecutorStage, Stage, View};
use crate::service::AgentContext;

pub(super) mod descriptions;

/// All metrics of the agent.
pub(super) fn snapshot(about: &ServerInfo, view: &View, context: &AgentContext) -> Snapshot {
    let mut metrics = Snapshot::default();
    add_process(&mut metrics, Some(context.paths.work_dir()));
    metrics.gauge_count("tepui/master/connected", usize::from(context.master.borrow().is_some()));
    if let Some(is_connected) = coordination::is_zookeeper_connected() {
        metrics.gauge_count("tepui/zookeeper/connected", usize::from(is_connected));
    }

    let containers = &context.containers.metrics();
    metrics.gauge("slave/uptime_secs", about.since.elapsed().as_secs_f64());
    if let Some(duration) = *about.recovery.borrow() {
        metrics.gauge("slave/recovery_time_secs", duration.as_secs_f64());
    }
    metrics.gauge_count("slave/registered", usize::from(view.registered));
    metrics.gauge_count("tepui/agent/has_problem", usize::from(view.problem.is_some()));
    metrics.gauge_count("slave/frameworks_active", view.frameworks.len());
    metrics.gauge("slave/executor_directory_max_allowed_age_secs", view.garbage_age.as_secs_f64());

    tasks(&mut metrics, view);
    counters(&mut metrics, view);
    resources(&mut metrics, &view.settings.total, &view.used_resources());

    metrics.counter("containerizer/mesos/container_destroy_errors", containers.destroy_errors);
    metrics.counter("containerizer/mesos/provisioner/remove_container_errors", containers.rootfs_errors);
    metrics.timer("containerizer/mesos/provisioner/docker_store/image_pull_ms", &containers.pulls);
    metrics.counter("containerizer/fetcher/task_fetches_succeeded", containers.fetches_succeeded);
    metrics.counter("containerizer/fetcher/task_fetches_failed", containers.fetches_failed);
    let bytes = |size: u64| usize::try_from(size).unwrap_or(usize::MAX);
    metrics.gauge_count("containerizer/fetcher/cache_size_total_bytes", bytes(containers.fetch_cache_limit));
    metrics.gauge_count("containerizer/fetcher/cache_size_used_bytes", bytes(containers.fetch_cache_used));

    if let Some(sharing) = &context.image_sharing {
        let traffic = sharing.store.traffic();
        metrics.counter("tepui/images/bytes_from_registries", traffic.from_registries);
        metrics.counter("tepui/images/bytes_from_agents", traffic.from_agents);
        metrics.counter("tepui/images/bytes_to_agents", traffic.to_agents);
        metrics.gauge_count("tepui/images/blob_cache_bytes", bytes(sharing.cache_bytes()));
    }

    metrics
}

/// Adds the gauges of tasks by state, executors by stage, and containers with their own root filesystem.
fn tasks(metrics: &mut Snapshot, view: &View) {
    for (key, state) in [
        ("slave/tasks_staging", "TASK_STAGING"),
        ("slave/tasks_starting", "TASK_STARTING"),
        ("slave/tasks_running", "TASK_RUNNING"),
        ("slave/tasks_killing", "TASK_KILLING"),
    ] {
        metrics.gauge_count(key, view.tasks().filter(|task| task.state.name() == state).count());
    }

    let mut registering = 0;
    let mut running = 0;
    let mut terminating = 0;
    for executor in view.executors() {
        // A command executor, which has no `ExecutorInfo`, stays in the running stage while its task is being killed.
        let is_killed = executor.kind.info().is_none() && view.tasks_of(executor).any(|t| t.kill.is_some());
        match executor.stage {
            ExecutorStage::Saving | ExecutorStage::Starting => registering += 1,
            ExecutorStage::Running if !is_killed => running += 1,
            ExecutorStage::Running | ExecutorStage::Ending => terminating += 1,
            ExecutorStage::Ended => {}
        }
    }

    metrics.gauge_count("slave/executors_registering", registering);
    metrics.gauge_count("slave/executors_running", running);
    metrics.gauge_count("slave/executors_terminating", terminating);

    let running_tasks = view.tasks().filter(|task| task.stage == Stage::Running && task.container.is_some());
    let tasks_with_rootfs = running_tasks.filter(|task| task.info.container.is_some());
    let infos = view.running_executors().filter_map(|executor| executor.kind.info());
    let executors_with_rootfs = infos.filter(|info| info.container.is_some());
    let with_rootfs = tasks_with_rootfs.count() + executors_with_rootfs.count();
    metrics.gauge_count("containerizer/mesos/filesystem/containers_new_rootfs", with_rootfs);
}

fn counters(metrics: &mut Snapshot, view: &View) {
    let counts = &view.counts;
    for (key, count) in [
        ("slave/tasks_finished", counts.finished),
        ("slave/tasks_failed", counts.failed),
        ("slave/tasks_killed", counts.killed),
        ("slave/tasks_lost", counts.lost),
        ("slave/tasks_gone", counts.gone),
        ("slave/valid_status_updates", counts.updates),
        ("slave/invalid_status_updates", counts.invalid_updates),
        ("slave/valid_framework_messages", counts.messages),
        ("slave/invalid_framework_messages", counts.invalid_messages),
        ("slave/executors_terminated", counts.executors_terminated),
        ("slave/executors_preempted", 0),
        ("slave/container_launch_errors", counts.launch_errors),
        ("slave/recovery_errors", counts.recovery_errors),
        ("gc/path_removals_succeeded", counts.removals),
        ("gc/path_removals_failed", counts.failed_removals),
    ] {
        metrics.counter(key, count);
    }
    metrics.gauge_count("gc/path_removals_pending", view.garbage);
}

/// Adds total, used, and used as a fraction of the total. Mesos: 0 of 0 is 0.
fn resources(metrics: &mut Snapshot, total: &Resources, used: &Resources) {
    for (revocable, suffix) in [(false, ""), (true, "_revocable")] {
        let is_selected = |resource: &Resource| resource.kind.revocable == revocable;
        let total = total.filter(is_selected);
        let used = used.filter(is_selected);
        for name in ["cpus", "gpus", "mem", "disk"] {
            let total = total.scalar(name);
            let used = used.scalar(name);
            metrics.gauge(format!("slave/{name}{suffix}_total"), total.as_f64());
            metrics.gauge(format!("slave/{name}{suffix}_used"), used.as_f64());
            let fraction = if total > Milli::ZERO { used.as_f64() / total.as_f64() } else { 0.0 };
            metrics.gauge(format!("slave/{name}{suffix}_percent"), fraction);
        }
    }
}
