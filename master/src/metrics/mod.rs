//! Metrics of the master under Mesos' keys, from a view and the measurements of the service.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use model::{Milli, Moment, Resource, TaskState};
use serving::metrics::{MetricKind, Snapshot, add_process};

mod descriptions;
mod frameworks;
mod operations;
mod roles;

pub use descriptions::DESCRIPTIONS;

use crate::config::RegistryBackend;
use crate::logic::CounterName;
use crate::server_info::ServerInfo;
use crate::service::ServiceMetrics;
use crate::view::View;

/// Upper bound of the numbers in the types of calls, events and operations.
const MAX_TYPE: i32 = 31;
/// The resources that have metrics.
const RESOURCE_NAMES: [&str; 4] = ["cpus", "gpus", "mem", "disk"];

/// Inputs for metrics that are not in the tables.
#[derive(Clone, Debug)]
pub struct MetricInputs {
    pub now: Moment,
    pub is_leading: bool,
    /// Number of inputs that wait for the event loop.
    pub queued: usize,
    /// Number of requests that were answered from the cache.
    pub cache_hits: u64,
    pub service_metrics: Arc<ServiceMetrics>,
}

/// Returns all metrics. Cluster metrics need a view, which a standby master doesn't have.
pub fn snapshot(about: &ServerInfo, inputs: &MetricInputs, view: Option<&View>) -> Snapshot {
    let mut snapshot = Snapshot::default();
    process(&mut snapshot, about, inputs);
    let unreadable = view.map(|view| view.secrets.count_unreadable());
    snapshot.gauge_count(
        "tepui/secrets/unreadable",
        unreadable.unwrap_or(inputs.service_metrics.unreadable_secrets()),
    );
    let Some(view) = view else { return snapshot };
    for (counter, key) in CounterName::ALL {
        snapshot.counter(*key, view.counters.get(*counter));
    }
    agents(&mut snapshot, view);
    tasks(&mut snapshot, view);
    let sums = ResourceSums::of(view);
    resources(&mut snapshot, &sums);
    allocator(&mut snapshot, inputs, view, &sums);
    registrar(&mut snapshot, inputs, view);
    operations::add(&mut snapshot, view);
    if about.config.publish_per_framework_metrics {
        frameworks::add(&mut snapshot, view);
    }
    snapshot
}

/// Adds the metrics of the process and its event loop, which a standby master has too.
fn process(snapshot: &mut Snapshot, about: &ServerInfo, inputs: &MetricInputs) {
    snapshot.gauge("master/uptime_secs", inputs.now.since(about.started).as_secs_f64());
    snapshot.gauge_count("master/elected", usize::from(inputs.is_leading));
    // Mesos counts waiting messages by kind. Here all of them wait in one queue, already decoded.
    snapshot.gauge_count("master/event_queue_dispatches", inputs.queued);
    snapshot.gauge_count("master/event_queue_messages", 0);
    snapshot.gauge_count("master/event_queue_http_requests", 0);
    snapshot.counter("master/http_cache_hits", inputs.cache_hits);

    let work_dir = match &about.config.registry {
        RegistryBackend::File(directory) => Some(&**directory),
        RegistryBackend::InMemory | RegistryBackend::Ensemble => None,
    };
    add_process(snapshot, work_dir);
    if let Some(is_connected) = coordination::is_zookeeper_connected() {
        snapshot.gauge_count("tepui/zookeeper/connected", usize::from(is_connected));
    }

    let timings = inputs.service_metrics.timings();
    let longest = timings.longest_recent();
    snapshot.gauge("tepui/loop/longest_ms", longest.took.as_secs_f64() * 1000.0);
    let ended = longest.ended.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    snapshot.gauge("tepui/loop/longest_at_secs", ended.as_secs_f64());
    snapshot.gauge("tepui/loop/longest_ran_ms", longest.ran.as_secs_f64() * 1000.0);
    snapshot.gauge("tepui/loop/longest_window_secs", timings.longest_window().as_secs_f64());
    snapshot.counter("tepui/loop/turns", timings.iterations);
}

/// Adds the numbers of agents, frameworks, offers, replicas and operator subscribers.
fn agents(snapshot: &mut Snapshot, view: &View) {
    let total = view.agents.len();
    let connected = view.agents.values().filter(|agent| agent.link.is_some()).count();
    let active = view.agents.values().filter(|agent| agent.is_active()).count();
    snapshot.gauge_count("master/slaves_connected", connected);
    snapshot.gauge_count("master/slaves_disconnected", total - connected);
    snapshot.gauge_count("master/slaves_active", active);
    snapshot.gauge_count("master/slaves_inactive", total - active);
    snapshot.gauge_count("master/slaves_unreachable", view.unreachable.len());
    let total = view.frameworks.len();
    let connected = view.frameworks.values().filter(|framework| framework.stream.is_some()).count();
    let active = view.frameworks.values().filter(|framework| framework.active).count();
    snapshot.gauge_count("master/frameworks_connected", connected);
    snapshot.gauge_count("master/frameworks_disconnected", total - connected);
    snapshot.gauge_count("master/frameworks_active", active);
    snapshot.gauge_count("master/frameworks_inactive", total - active);
    snapshot.gauge_count("master/outstanding_offers", view.offers.len());
    snapshot.gauge_count("tepui/replicas/records", view.replica_count);
    snapshot.gauge_count(
        "tepui/replicas/holds",
        view.agents.values().map(|agent| agent.holds.len()).sum::<usize>(),
    );
    snapshot.gauge_count("master/operator_event_stream_subscribers", view.operator_subscribers);
}

fn tasks(snapshot: &mut Snapshot, view: &View) {
    for state in [TaskState::Staging, TaskState::Starting, TaskState::Running, TaskState::Killing] {
        let name = key_part(state.name()).replace("task_", "tasks_");
        snapshot.gauge_count(format!("master/{name}"), view.task_counts.total(state));
    }
    snapshot.gauge_count("master/tasks_unreachable", view.unreachable_tasks.len());
    for ((state, source, reason), count) in &view.counters.transitions {
        let [state, source, reason] =
            [state.name(), source.as_str_name(), reason.as_str_name()].map(key_part);
        let labels = [("state", state.as_str()), ("source", source.as_str()), ("reason", reason.as_str())];
        #[allow(clippy::cast_precision_loss)]
        let value = *count as f64;
        let key = format!("master/{state}/{source}/{reason}");
        snapshot.labelled(key, (MetricKind::Counter, value), "master/task_transitions", &labels);
    }
}

/// All values of one of Mesos' `Type` enums, except UNKNOWN.
fn known_types<T: TryFrom<i32>>() -> impl Iterator<Item = T> {
    (1..=MAX_TYPE).filter_map(|number| T::try_from(number).ok())
}

/// Part of a metric's key. Mesos: these keys say "slave" for an agent.
fn key_part(name: &str) -> String {
    name.to_ascii_lowercase().replace("agent", "slave")
}

/// Sums of each of [`RESOURCE_NAMES`]: of the resources that are not revocable, and of those that are.
#[derive(Default)]
struct Scalars([[Milli; 2]; RESOURCE_NAMES.len()]);

impl Scalars {
    /// Adds a resource at `[position of its name][1 if revocable]`. Resources with other names are ignored.
    fn add(&mut self, resource: &Resource) {
        if let Some(index) = RESOURCE_NAMES.iter().position(|name| *name == &*resource.name) {
            let sum = &mut self.0[index][usize::from(resource.kind.revocable)];
            *sum = *sum + resource.size();
        }
    }

    fn get(&self, index: usize, is_revocable: bool) -> Milli {
        self.0[index][usize::from(is_revocable)]
    }

    fn both_kinds(&self, index: usize) -> Milli {
        self.get(index, false) + self.get(index, true)
    }
}

/// The resources of all agents.
#[derive(Default)]
struct ResourceSums {
    total: Scalars,
    used: Scalars,
    offered: Scalars,
}

impl ResourceSums {
    /// Sums in one pass, since the rows of a large cluster don't fit into the CPU's cache.
    fn of(view: &View) -> ResourceSums {
        let mut sums = ResourceSums::default();
        for agent in view.agents.values() {
            agent.total.iter().for_each(|resource| sums.total.add(resource));
            let allocated = agent.allocations().flat_map(|(_, resources)| resources);
            allocated.filter(|resource| !resource.kind.shared).for_each(|resource| sums.used.add(resource));
            // Mesos: a shared volume counts once, however many frameworks use it.
            for volume in agent.total.iter().filter(|resource| resource.kind.shared) {
                if agent.used.values().any(|used| used.has_volume(volume)) {
                    sums.used.add(volume);
                }
            }
            agent.offers.values().flatten().for_each(|resource| sums.offered.add(resource));
        }
        sums
    }
}

fn resources(snapshot: &mut Snapshot, sums: &ResourceSums) {
    for (index, name) in RESOURCE_NAMES.into_iter().enumerate() {
        for (suffix, is_revocable) in [("", false), ("_revocable", true)] {
            let total = sums.total.get(index, is_revocable).as_f64();
            let used = sums.used.get(index, is_revocable).as_f64();
            snapshot.gauge(format!("master/{name}{suffix}_total"), total);
            snapshot.gauge(format!("master/{name}{suffix}_used"), used);
            // Despite its name, the metric is a share from 0 to 1.
            let percent = if total > 0.0 { used / total } else { 0.0 };
            snapshot.gauge(format!("master/{name}{suffix}_percent"), percent);
        }
    }
}

fn allocator(snapshot: &mut Snapshot, inputs: &MetricInputs, view: &View, sums: &ResourceSums) {
    // The allocator runs in the event loop and has no queue of its own.
    snapshot.gauge_count("allocator/event_queue_dispatches", 0);
    snapshot.gauge_count("allocator/mesos/event_queue_dispatches", 0);
    let timings = inputs.service_metrics.timings();
    snapshot.timer("allocator/mesos/allocation_run_ms", &timings.allocation);
    snapshot.timer("allocator/mesos/allocation_run_latency_ms", &timings.latency);
    // Mesos: the allocator has no metrics of GPUs.
    for (index, name) in RESOURCE_NAMES.into_iter().enumerate().filter(|(_, name)| *name != "gpus") {
        let total = sums.total.both_kinds(index);
        let held = sums.used.both_kinds(index) + sums.offered.both_kinds(index);
        snapshot.gauge(format!("allocator/mesos/resources/{name}/total"), total.as_f64());
        snapshot.gauge(format!("allocator/mesos/resources/{name}/offered_or_allocated"), held.as_f64());
    }
    roles::add(snapshot, view);
}

fn registrar(snapshot: &mut Snapshot, inputs: &MetricInputs, view: &View) {
    let timings = inputs.service_metrics.timings();
    snapshot.gauge_count("registrar/queued_operations", view.queued_writes);
    // Mesos: metrics of its replicated log. A leader has always read the registry, and alerts would treat a missing
    // value as a failure.
    snapshot.gauge_count("registrar/log/recovered", 1);
    snapshot.gauge_count("registrar/log/ensemble_size", 1);
    #[allow(clippy::cast_precision_loss)]
    if let Some(bytes) = timings.registry_bytes {
        snapshot.gauge("registrar/registry_size_bytes", bytes as f64);
    }
    snapshot.timer("registrar/state_fetch_ms", &timings.fetch);
    snapshot.timer("registrar/state_store_ms", &timings.store);
}

#[cfg(test)]
mod tests {
    use model::{Resources, Role};

    use super::*;
    use crate::logic::{Event, LinkId, State, fixture};

    #[test]
    fn a_shared_volume_counts_once_as_used() {
        let json = r#"[{"name": "disk", "type": "SCALAR", "scalar": {"value": 64}, "shared": {},
            "reservations": [{"type": "STATIC", "role": "db"}],
            "disk": {"persistence": {"id": "v"}, "volume": {"container_path": "data", "mode": "RW"}}}]"#;
        let volume = Resources::from_wire(&wire::json::list_from_slice(json.as_bytes()).unwrap()).unwrap();
        let used = volume.allocated_to(Some(&Role::new("db").unwrap()));

        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        let registration = fixture::registration(1).into();
        let mut effects = Vec::new();
        state.step(Moment::ZERO, Event::Elected(Box::default()), &mut effects);
        state.step(Moment::ZERO, Event::AgentRegisters { link: LinkId(1), registration }, &mut effects);
        for effect in std::mem::take(&mut effects) {
            if let crate::logic::Effect::Persist { write_id, .. } = effect {
                state.step(Moment::ZERO, Event::Persisted { write_id, done: true }, &mut effects);
            }
        }
        let mut agent = (**state.agents.values().next().unwrap()).clone();
        agent.total = volume;
        agent.used = ["f", "g"].map(|framework| (framework.into(), used.clone())).into();
        let view = View {
            agents: [(agent.facts.id.clone(), Arc::new(agent))].into_iter().collect(),
            ..View::default()
        };

        let sums = ResourceSums::of(&view);

        assert_eq!(sums.used.both_kinds(3), Milli::from_millis(64_000));
    }
}
