//! Metrics of each framework: `master/frameworks/<name>/<id>/…`. The name is URL-encoded, as in Mesos.

use std::collections::BTreeMap;

use model::TaskState;
use serving::metrics::{MetricKind, Snapshot};
use wire::query::encode;
use wire::v1::offer::operation;
use wire::v1::scheduler::{call, event};

use super::known_types;
use crate::logic::{Framework, FrameworkCounters};
use crate::view::View;

const ACTIVE: [TaskState; 6] = [
    TaskState::Staging,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Killing,
    TaskState::Unreachable,
    TaskState::Unknown,
];

/// Adds the metrics of all frameworks in the table.
pub fn add(snapshot: &mut Snapshot, view: &View) {
    let no_counters = FrameworkCounters::default();
    for framework in view.frameworks.values() {
        let counters =
            view.counters.frameworks.get(&framework.id).map_or(&no_counters, |counters| &**counters);
        let count = |state| {
            view.task_counts.of(&framework.id, state) + view.unreachable_task_counts.of(&framework.id, state)
        };
        let tasks = BTreeMap::from(ACTIVE.map(|state| (state, count(state) as u64)));
        let prefix = format!("master/frameworks/{}/{}/", encode(&framework.info.name), framework.id);
        FrameworkWriter { snapshot, prefix, framework }.write(counters, &tasks);
    }
}

struct FrameworkWriter<'a> {
    snapshot: &'a mut Snapshot,
    prefix: String,
    framework: &'a Framework,
}

impl FrameworkWriter<'_> {
    /// Adds a metric. `member` is the label that distinguishes the metrics of a family, if it has several.
    #[allow(clippy::cast_precision_loss)]
    fn put(&mut self, key: &str, kind: MetricKind, value: u64, family: &str, member: Option<(&str, &str)>) {
        let Framework { info, id, .. } = self.framework;
        let mut labels = vec![("framework_name", info.name.as_str()), ("framework_id", id.as_str())];
        labels.extend(member);
        let key = format!("{}{key}", self.prefix);
        self.snapshot.labelled(key, (kind, value as f64), &format!("master/framework/{family}"), &labels);
    }

    fn counter(&mut self, key: &str, count: u64) {
        self.put(key, MetricKind::Counter, count, &key.replace('/', "_"), None);
    }

    /// Adds one metric for each member of a family, also for those whose count is zero.
    fn members<K: Ord>(
        &mut self,
        directory: &str,
        family: &str,
        members: impl Iterator<Item = (K, &'static str)>,
        counts: &BTreeMap<K, u64>,
        kind: MetricKind,
    ) {
        for (member, name) in members {
            let name = name.to_ascii_lowercase();
            let count = counts.get(&member).copied().unwrap_or(0);
            self.put(&format!("{directory}/{name}"), kind, count, family, Some(("type", &name)));
        }
    }

    /// Adds all metrics of the framework. `tasks` has the number of its tasks in each active state.
    fn write(mut self, counters: &FrameworkCounters, tasks: &BTreeMap<TaskState, u64>) {
        let framework = self.framework;
        let subscribed = u64::from(framework.stream.is_some());
        self.put("subscribed", MetricKind::Gauge, subscribed, "subscribed", None);
        self.counter("calls", counters.calls.values().sum());
        self.counter("events", counters.events.values().sum());
        self.counter("operations", counters.operations.values().sum());
        self.counter("offers/sent", counters.offers_sent);
        self.counter("offers/accepted", counters.offers_accepted);
        self.counter("offers/declined", counters.offers_declined);
        self.counter("offers/rescinded", counters.offers_rescinded);

        let calls = known_types::<call::Type>().map(|kind| (kind, kind.as_str_name()));
        self.members("calls", "calls_by_type", calls, &counters.calls, MetricKind::Counter);
        let events = known_types::<event::Type>().map(|kind| (kind, kind.as_str_name()));
        self.members("events", "events_by_type", events, &counters.events, MetricKind::Counter);
        let operations = known_types::<operation::Type>().map(|kind| (kind, kind.as_str_name()));
        self.members(
            "operations",
            "operations_by_type",
            operations,
            &counters.operations,
            MetricKind::Counter,
        );

        let ended = TaskState::ALL.into_iter().filter(|state| state.is_terminal());
        let ended = ended.map(|state| (state, state.name()));
        self.members("tasks/terminal", "tasks_terminal", ended, &counters.ended, MetricKind::Counter);
        let active = ACTIVE.into_iter().map(|state| (state, state.name()));
        self.members("tasks/active", "tasks_active", active, tasks, MetricKind::Gauge);

        for role in &framework.roles {
            let suppressed = u64::from(framework.suppressed.contains(role));
            let key = format!("roles/{role}/suppressed");
            self.put(&key, MetricKind::Gauge, suppressed, "role_suppressed", Some(("role", role.as_str())));
        }
    }
}
