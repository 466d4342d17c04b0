//! Translates reservations, limits and GPUs.

use api::definition::{Definition, ResourceLimits};
use model::services::NOMINAL_CPU_MILLI;
use serde_json::{Value, json};

use super::definition::Workload;
use super::service::{Context, Service, texts};
use crate::{Node, Problem};

const DEFAULT_CPUS: f64 = 0.1;
const NOMINAL_CPUS: f64 = NOMINAL_CPU_MILLI as f64 / 1000.0;
const DEFAULT_MEGABYTES: f64 = 128.0;
/// Docker: the lowest limit of memory, in bytes.
const MIN_MEMORY_LIMIT: i64 = 6 << 20;
/// Maximum number of services that the note about memory limits names.
pub(super) const MAX_NAMED: usize = 5;

/// A request and its limit.
#[derive(Clone, Copy)]
pub(super) struct Amount {
    pub request: f64,
    pub limit: Option<f64>,
}

pub(super) struct Resources {
    pub cpus: Amount,
    /// In MB.
    pub mem: Amount,
    pub gpus: i64,
}

impl Resources {
    pub fn read(service: &Service<'_>) -> Resources {
        check_memory_limit(service);

        // Docker gives a step of `pre_start` no limits. It has those of its service in place of a default.
        let options = service.context.options;
        let has_default = options.limits_are_requests || options.default_memory_limit.is_some();
        let unlimited = Node::default();
        let node = if service.context.project.steps.contains_key(service.name) && !has_default {
            &unlimited
        } else {
            service.node
        };

        let size = |path: &[&str]| node.find(path).and_then(megabytes).filter(|size| *size > 0.0);
        let cpus = amount(service, reserved_cpus(node), cpu_limit(node), default_cpus(service));
        let reserved =
            size(&["deploy", "resources", "reservations", "memory"]).or(size(&["mem_reservation"]));
        let default_limit = options.default_memory_limit;
        let limit = size(&["deploy", "resources", "limits", "memory"])
            .or(size(&["mem_limit"]))
            .or(default_limit.map(|limit| limit.max(reserved.unwrap_or_default())));
        Resources { cpus, mem: amount(service, reserved, limit, DEFAULT_MEGABYTES), gpus: gpus(service) }
    }

    /// The field `resourceLimits`; none if the limits are the requests.
    pub fn limits(&self, context: &Context<'_>) -> Option<ResourceLimits> {
        if context.options.limits_are_requests {
            return None;
        }
        let limit = |amount: Amount| amount.limit.map_or(json!("unlimited"), |limit| json!(limit));
        Some(ResourceLimits { cpus: limit(self.cpus).into(), mem: limit(self.mem).into(), unknown: None })
    }
}

/// Makes the limits of a translated service its requests, as [`amount`] and [`default_cpus`] do under a policy.
pub(super) fn request_limits(definition: &mut Definition) {
    let default_cpus = is_nominal(definition).then_some(DEFAULT_CPUS);
    let (cpus, mem, limits) = match definition {
        Definition::App(app) => (&mut app.cpus, &mut app.mem, &mut app.resource_limits),
        Definition::Job(job) => (&mut job.cpus, &mut job.mem, &mut job.resource_limits),
        Definition::Pod(_) | Definition::Network(_) => return,
    };
    let Some(given) = limits.get() else { return };

    if let Some(limit) = given.cpus.get().and_then(Value::as_f64).or(default_cpus) {
        *cpus = limit.into();
    }
    if let Some(limit) = given.mem.get().and_then(Value::as_f64) {
        *mem = limit.into();
    }
    limits.clear();
}

fn cpus_at(service: &Node, path: &[&str]) -> Option<f64> {
    service.find(path).and_then(Node::as_f64).filter(|cpus| *cpus > 0.0)
}

fn reserved_cpus(service: &Node) -> Option<f64> {
    cpus_at(service, &["deploy", "resources", "reservations", "cpus"])
}

fn cpu_limit(service: &Node) -> Option<f64> {
    cpus_at(service, &["deploy", "resources", "limits", "cpus"]).or(cpus_at(service, &["cpus"]))
}

fn is_nominal(definition: &Definition) -> bool {
    definition.amount("cpus").is_some_and(|cpus| cpus <= NOMINAL_CPUS)
}

/// The request without a reservation. A nominal one would throttle a service whose request is its limit.
fn default_cpus(service: &Service<'_>) -> f64 {
    let is_limited = cpu_limit(service.node).is_some() || service.context.options.limits_are_requests;
    if is_limited { DEFAULT_CPUS } else { NOMINAL_CPUS }
}

fn check_memory_limit(service: &Service<'_>) {
    let node = service.node;
    if let Some(limit) = node.find(&["deploy", "resources", "limits", "memory"]).or(node.get("mem_limit"))
        && let Some(bytes @ 1..MIN_MEMORY_LIMIT) = limit.bytes()
    {
        let message =
            format!("its memory limit of {bytes} bytes is below the minimum, 6m; give a unit, as in 64m");
        service.refuse(limit, &message);
    }
}

fn megabytes(size: &Node) -> Option<f64> {
    Some((size.bytes()? as f64 / f64::from(1 << 20)).ceil())
}

/// Derives a request from a reservation and a limit. Without a reservation, it is the default, capped at the limit.
fn amount(service: &Service<'_>, reserved: Option<f64>, limit: Option<f64>, default: f64) -> Amount {
    if let Some((reserved, limit)) = reserved.zip(limit).filter(|(reserved, limit)| reserved > limit) {
        let node = service.node;
        let culprit = node.find(&["deploy", "resources", "reservations"]).or(node.get("mem_reservation"));
        service.refuse(
            culprit.unwrap_or(node),
            &format!("the reservation {reserved} is above its limit {limit}"),
        );
    }
    let request = match limit {
        Some(limit) if service.context.options.limits_are_requests => limit,
        _ => reserved.unwrap_or(default.min(limit.unwrap_or(default))),
    };
    Amount { request, limit }
}

pub(super) fn reserved_devices(service: &Node) -> &[Node] {
    service.find(&["deploy", "resources", "reservations", "devices"]).map_or(&[], Node::items)
}

/// The number of GPUs from `gpus` and reserved devices, or else from `runtime: nvidia`.
fn gpus(service: &Service<'_>) -> i64 {
    let node = service.node;
    let mut requests: Vec<&Node> = match node.get("gpus") {
        Some(shorthand) if shorthand.as_str().is_some() => vec![shorthand],
        _ => node.list("gpus").iter().collect(),
    };
    for device in reserved_devices(node).iter().filter(|device| device.text("driver") != Some("cdi")) {
        if device.text("driver") == Some("nvidia")
            || texts(device, "capabilities").any(|(capability, _)| capability == "gpu")
        {
            requests.push(device);
        } else {
            service.refuse(device, "only GPUs and CDI devices can be reserved; list others under devices:");
        }
    }
    if requests.is_empty() {
        requests.extend(node.get("runtime").filter(|runtime| runtime.as_str() == Some("nvidia")));
    }

    requests.into_iter().map(|request| count_gpus(service, request)).fold(0, i64::saturating_add)
}

/// The number of GPUs for one request. Refuses a job's request, and warns if the number is a guess.
fn count_gpus(service: &Service<'_>, request: &Node) -> i64 {
    if service.is_job {
        service.refuse(request, "a job can't have GPUs; use `tepui run --gpus`");
    }
    if let Some(count) = request.get("count").and_then(Node::as_i64)
        && count >= 0
    {
        return count;
    }

    // Without a count, or with -1 for all, the service gets one GPU for each listed ID, and at least one.
    let count = request.list("device_ids").len().max(1);
    service.warn(request, &format!("it gets {count} of the agent's GPUs, whichever are free; set a count"));
    i64::try_from(count).unwrap_or(1)
}

/// One remark about all services without a memory limit, with their indexes.
pub(super) fn note(context: &Context<'_>, workloads: &[Workload<'_>]) -> Option<(Problem, Vec<usize>)> {
    let is_unlimited = |workload: &Workload<'_>| {
        workload.resources.mem.limit.is_none() && !context.project.steps.contains_key(workload.service.name)
    };
    let unlimited: Vec<usize> =
        (0..workloads.len()).filter(|index| is_unlimited(&workloads[*index])).collect();
    let services: Vec<&Service<'_>> = unlimited.iter().map(|index| workloads[*index].service).collect();
    let names = crate::first_few(services.iter().map(|service| service.name), MAX_NAMED);
    let effect = if context.options.limits_are_requests {
        format!("the workload policy limits each to its reservation, by default {DEFAULT_MEGABYTES} MB")
    } else {
        "each may use all memory of its agent".to_owned()
    };
    let message = format!("no memory limit for {names}: {effect}; set mem_limit or --default_memory_limit");
    Some((services.first()?.node.at.problem(message), unlimited))
}

#[cfg(test)]
mod tests {
    use crate::translate::Options;
    use crate::translate::tests::{Shop, web};

    #[test]
    fn a_memory_limit_below_dockers_minimum_is_refused() {
        for (keys, is_accepted) in [
            ("mem_limit: 64", false),
            ("deploy: {resources: {limits: {memory: 5m}}}", false),
            ("mem_limit: 6m", true),
            ("mem_limit: -1", true),
        ] {
            let result = Shop::with(&[]).translate(&web(keys), &Options::default());
            assert_eq!(result.is_ok(), is_accepted, "{keys}");
        }
    }

    #[test]
    fn only_a_service_without_a_cpu_limit_has_a_nominal_request() {
        let plain = Options::default();
        let team = Options { limits_are_requests: true, ..Options::default() };
        for (keys, options, expected) in [
            ("init: true", &plain, 0.01),
            ("mem_limit: 1g", &plain, 0.01),
            ("cpus: 2", &plain, 0.1),
            ("deploy: {resources: {reservations: {cpus: '0.5'}}}", &plain, 0.5),
            ("init: true", &team, 0.1),
        ] {
            let stack = Shop::with(&[]).translate(&web(keys), options).unwrap();
            assert_eq!(stack.objects[0].definition.amount("cpus"), Some(expected), "{keys}");
        }
    }
}
