//! Resource usage of containers: `/containers`, `/monitor/statistics` and GET_CONTAINERS.

mod footprint;
mod history;
mod measure;
mod shortages;
mod statistics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use http::StatusCode;
use model::{ContainerId, Resources};
use runtime::Statistics;
use security::Caller;
use serde_json::Value;
use serving::legacy_json::{Object, objects};
use wire::query::Query;
use wire::v1;
use wire::v1::agent::{call, response};

use super::{Api, ErrorResponse, pressure};
use crate::logic::{Container, Executor, RunId, View, disk_quota, to_bytes};
pub(super) use footprint::DiskSizes;
use footprint::Footprints;
pub(super) use history::{History, history};
pub(super) use measure::RecentUsage;
use measure::{Measured, measure, measure_all};
use statistics::of_cgroups;

/// `/containers`: containers of running executors; all of them, or those of one framework or executor, or a single one.
pub(super) async fn containers(api: &Api, query: &Query, caller: &Caller) -> Result<Vec<u8>, ErrorResponse> {
    let container_id = query.get("container_id");
    let framework_id = query.get("framework_id");
    let executor_id = query.get("executor_id");
    let mixes_filters = container_id.is_some() && (framework_id.is_some() || executor_id.is_some());
    let lacks_framework = executor_id.is_some() && framework_id.is_none();
    if mixes_filters || lacks_framework {
        let message =
            "Expecting 'container_id' alone, 'framework_id' alone, or 'framework_id' with 'executor_id'";
        return Err(ErrorResponse::new(StatusCode::BAD_REQUEST, message));
    }

    let view = api.view(caller).await?.visible(View::containers_visible_to);
    let is_wanted = |run: &RunId| {
        container_id.is_none_or(|id| run.container.as_str() == id)
            && framework_id.is_none_or(|id| run.framework.as_str() == id)
            && executor_id.is_none_or(|id| run.executor.as_str() == id)
    };
    let measurements = measure(api, &view, is_wanted).await;
    let footprints = Footprints::measure(api, query, &view, &measurements).await;
    let gpus = api.context.containers.gpus().await;

    Ok(objects(measurements, |o, measured| {
        let container = &measured.executor.run.container;
        describe(o, &measured.executor);
        o.text("container_id", container.as_str());
        o.message_if("status", view.container_status(container).as_ref());

        let held_gpus = measured.containers.iter().filter_map(|(container, _)| gpus.get(&container.id));
        let held_gpus: Vec<&String> = held_gpus.flatten().collect();
        if !held_gpus.is_empty() {
            o.texts("tepui_gpus", held_gpus);
        }

        if let Some(usage) = usage_of(api, &view, &measured) {
            usage.write(o);
        }
        footprints.write(o, container);
    }))
}

/// `/monitor/statistics`. Mesos: containers without statistics are left out.
pub(super) async fn statistics(api: &Api, query: &Query, caller: &Caller) -> Result<Vec<u8>, ErrorResponse> {
    let view = api.view(caller).await?.visible(View::containers_visible_to);
    let measurements = measure(api, &view, |_| true).await;
    let footprints = Footprints::measure(api, query, &view, &measurements).await;

    let usages = measurements
        .into_iter()
        .filter_map(|measured| Some((usage_of(api, &view, &measured)?, measured.executor)));
    Ok(objects(usages, |o, (usage, executor)| {
        describe(o, &executor);
        usage.write(o);
        footprints.write(o, &executor.run.container);
    }))
}

/// GET_CONTAINERS. Mesos: shows containers within others and standalone ones only on request.
pub(super) async fn get_containers(
    api: &Api,
    options: call::GetContainers,
    caller: &Caller,
) -> Result<response::GetContainers, ErrorResponse> {
    let view = api.view(caller).await?.visible(View::containers_visible_to);
    let measured = measure(api, &view, |_| true).await;

    let executor_containers = measured.iter().map(|measured| {
        let executor = &measured.executor;
        response::get_containers::Container {
            framework_id: Some((&executor.run.framework).into()),
            executor_id: Some((&executor.run.executor).into()),
            executor_name: Some(executor.name()),
            ..shown(&view, &executor.run.container, usage_of(api, &view, measured))
        }
    });

    // The list has the executors' containers, then those of their tasks, then those that API calls launched.
    let mut answer = response::GetContainers { containers: executor_containers.collect() };
    if options.show_nested() {
        answer.containers.extend(measured.iter().flat_map(|measured| tasks_in(api, &view, measured)));
    }

    let is_wanted = |(container, is_standalone): &(&Arc<Container>, bool)| {
        (options.show_nested() || container.parent.is_none()) && (options.show_standalone() || !is_standalone)
    };
    let client_containers =
        view.client_containers().filter(is_wanted).map(|(container, _)| container.clone());
    let measured = measure_all(api, client_containers.collect()).await;
    answer.containers.extend(measured.into_iter().map(|(container, statistics)| {
        let disk = api.context.disk.of(&container.id);
        let usage = Usage::new(api, statistics, disk, container.client_size().as_ref());
        shown(&view, &container.id, usage)
    }));
    Ok(answer)
}

/// A container in the answer to GET_CONTAINERS. Mesos: only its status names its ancestors.
fn shown(view: &View, container: &ContainerId, usage: Option<Usage>) -> response::get_containers::Container {
    response::get_containers::Container {
        framework_id: None,
        executor_id: None,
        executor_name: None,
        container_id: v1::ContainerId { value: view.wire_id(container).value, parent: None },
        container_status: view.container_status(container),
        resource_statistics: usage.map(|usage| usage.statistics),
    }
}

/// The containers of a default executor's tasks.
fn tasks_in(api: &Api, view: &View, measured: &Measured) -> Vec<response::get_containers::Container> {
    let executor = &measured.executor;
    let tasks = measured.containers.iter().filter(|(container, _)| container.id != executor.run.container);
    let tasks = tasks.map(|(container, statistics)| {
        let task = view.tasks_of(executor).find(|task| task.container.as_ref() == Some(&container.id));
        let allocation = task.map(|task| (task.resources.clone(), task.info.limits.clone()));
        shown(view, &container.id, Usage::new(api, statistics.clone(), None, allocation.as_ref()))
    });
    tasks.collect()
}

/// Writes the fields that identify an executor.
fn describe(o: &mut Object<'_>, executor: &Executor) {
    o.text("framework_id", executor.run.framework.as_str());
    o.text("executor_id", executor.run.executor.as_str());
    o.text("executor_name", &executor.name());
    o.text("source", executor.source());
}

/// Resource usage of a container.
struct Usage {
    statistics: v1::ResourceStatistics,
    pressure: Option<Value>,
}

/// The total usage of an executor and its tasks, with their allocation; `None` if nothing was measured.
fn usage_of(api: &Api, view: &View, measured: &Measured) -> Option<Usage> {
    let executor = &measured.executor;
    let disk = api.context.disk.of(&executor.run.container);
    let allocation = (view.resources_of(executor), view.limits_of(executor));
    Usage::new(api, measured.total(), disk, Some(&allocation))
}

impl Usage {
    /// Combines a container's cgroup statistics and used disk bytes with its `allocation`: its requested resources and
    /// their limits, if known. Returns `None` if neither cgroups nor disk were measured.
    fn new(
        api: &Api,
        measured: Option<Statistics>,
        disk_bytes: Option<u64>,
        allocation: Option<&(Resources, BTreeMap<String, v1::value::Scalar>)>,
    ) -> Option<Usage> {
        if measured.is_none() && disk_bytes.is_none() {
            return None;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let measured = measured.unwrap_or_default();
        let mut report = of_cgroups(&measured, api.about.config.counts_processes);
        report.timestamp = now.as_secs_f64();
        report.disk_used_bytes = disk_bytes;
        match allocation {
            Some((resources, limits)) => {
                // Mesos: the isolator that measures the disk also reports the limit.
                report.disk_limit_bytes = disk_bytes.and_then(|_| disk_quota(resources));
                add_allocation(&mut report, resources, limits);
            }
            None => report.mem_limit_bytes = measured.memory_limit_bytes,
        }
        Some(Usage { statistics: report, pressure: pressure::json(&measured) })
    }

    fn write(&self, o: &mut Object<'_>) {
        o.message_if("statistics", Some(&self.statistics));
        if let Some(pressure) = &self.pressure {
            o.value(pressure::KEY, pressure);
        }
    }
}

/// Adds what a container may use, which Mesos reports beside its usage.
fn add_allocation(
    report: &mut v1::ResourceStatistics,
    resources: &Resources,
    limits: &BTreeMap<String, v1::value::Scalar>,
) {
    // Without a limit, the request is the hard limit. An infinite limit is left out.
    let limit = |name: &str| limits.get(name).map(|limit| limit.value);
    let cpus = resources.cpus().as_f64();
    report.cpus_soft_limit = Some(cpus);
    report.cpus_limit = Some(limit("cpus").unwrap_or(cpus)).filter(|cpus| cpus.is_finite());
    let bytes = |megabytes: f64| model::Milli::from_f64(megabytes).map_or(0, to_bytes);
    let mem = resources.mem().as_f64();
    report.mem_soft_limit_bytes = Some(bytes(mem));
    report.mem_limit_bytes = Some(limit("mem").unwrap_or(mem)).filter(|mem| mem.is_finite()).map(bytes);
}
