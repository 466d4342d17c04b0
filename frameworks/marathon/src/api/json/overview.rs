//! The JSON of `/overview/apps`, an overview of all apps and pods for the web console. Marathon has no such API.
//!
//! Responses stay small whatever the number of apps: sums, filters and pages are computed here. Times are seconds since
//! the epoch, memory is in MB.

use std::collections::{BTreeMap, BTreeSet};

use model::Moment;
use model::overview::{
    Action, AppCounts, AppDetails, AppRow, Apps, Deployment, ListQuery, STACK_LABEL, StackCounts,
    UNKNOWN_STATE,
};

use crate::logic::view::{TaskCounts, problem_kind};
use crate::logic::{AppState, Goal, PathId, View};

/// Maximum number of apps in the current step of a deployment.
const MAX_ACTIONS: usize = 10;

const STOPPING: &str = "stopping";

/// What the sums and filters need of an app. Only the apps on the requested page get an [`AppRow`].
struct Entry<'a> {
    id: &'a PathId,
    app: &'a AppState,
    goal: &'a Goal,
    counts: TaskCounts,
    state: &'static str,
    /// The wanted number.
    instances: usize,
    /// Without the instances on silent agents.
    running: usize,
}

impl Entry<'_> {
    fn stack(&self) -> &str {
        self.goal.spec.labels.get(STACK_LABEL).map_or("", String::as_str)
    }

    fn image(&self) -> String {
        self.goal.spec.images().collect::<Vec<_>>().join(", ")
    }

    fn is_deploying(&self) -> bool {
        self.app.record.rollout.is_some()
    }

    fn needs_attention(&self) -> bool {
        self.state == UNKNOWN_STATE || problem_kind(self.state).is_some()
    }

    /// Whether it is in a state of a query: `attention`, `deploying`, the name of a state, or empty for all.
    fn has_state(&self, state: &str) -> bool {
        match state {
            "" => true,
            "attention" => self.needs_attention(),
            "deploying" => self.is_deploying(),
            name => self.state == name,
        }
    }

    fn matches(&self, query: &ListQuery) -> bool {
        self.has_state(&query.state)
            && (query.stack.is_empty() || query.has_stack(self.stack()))
            && query.matches(|| format!("{}\n{}\n{}", self.id, self.image(), self.state))
    }
}

/// Instances that have succeeded and aren't restarted are not counted, since they are not expected to run.
fn count_by_stack(view: &View, entries: &[&Entry<'_>]) -> BTreeMap<String, StackCounts> {
    let mut stacks = BTreeMap::<String, StackCounts>::new();
    for entry in entries {
        let counts = stacks.entry(entry.stack().to_owned()).or_default();
        counts.all += 1;
        counts.attention += usize::from(entry.needs_attention());
        counts.suspended += usize::from(entry.state == "suspended");
        if entry.state == STOPPING {
            counts.stopping += view.counted_instances(entry.id).count();
        } else {
            counts.deploying += usize::from(entry.is_deploying());
        }

        let instances = entry.instances.saturating_sub(entry.app.record.exits.succeeded());
        counts.instances += instances;
        counts.running += entry.running.min(instances);
    }
    stacks
}

impl View {
    /// `GET /overview/apps`. With an id, only this app or pod with all details. `silent` are the ids of the agents that
    /// don't answer the master.
    pub fn overview(
        &self,
        now: Moment,
        query: &ListQuery,
        id: Option<&PathId>,
        silent: &BTreeSet<String>,
    ) -> Apps {
        let entries: Vec<Entry<'_>> = match id {
            Some(id) => {
                let found = self.run_spec(id).into_iter();
                found
                    .map(|(app, goal)| self.entry((id, app, goal), self.task_counts(now, id), now, silent))
                    .collect()
            }
            None => {
                let all = self.run_specs_with_instances().map(|(id, app, goal, instances)| {
                    self.entry((id, app, goal), self.count_tasks(now, id, instances.into_iter()), now, silent)
                });
                all.collect()
            }
        };
        let count = |state: &str| entries.iter().filter(|entry| entry.has_state(state)).count();

        let mut found: Vec<&Entry<'_>> = entries.iter().filter(|entry| entry.matches(query)).collect();
        if query.state == "attention" {
            // Apps without running instances come first, since clients may request the first rows only.
            found.sort_by_key(|entry| entry.running > 0);
        }

        let (offset, shown) = query.page(&found);
        let shown = shown.iter().map(|entry| self.row(now, entry, silent));
        Apps {
            framework_id: self.framework.as_ref().map(ToString::to_string),
            counts: AppCounts {
                all: entries.len(),
                attention: count("attention"),
                deploying: count("deploying"),
                suspended: count("suspended"),
            },
            instances: entries.iter().map(|entry| entry.instances).sum(),
            running: entries.iter().map(|entry| entry.running.min(entry.instances)).sum(),
            found: found.len(),
            offset,
            apps: shown.collect(),
            stacks: if query.stack.is_empty() { BTreeMap::new() } else { count_by_stack(self, &found) },
            details: id.map(|id| AppDetails {
                digests: self.digests(id),
                deployment: self.deployment_of(id),
                volumes: self.volumes(id),
                ended: self.ended_rows(now, id),
                expected_ports: self.expected_ports(id),
                pull: self.pull_summary(id),
                ..AppDetails::default()
            }),
            ..Apps::default()
        }
    }

    /// The sentence beside an app whose state is unknown, that needs attention, or that pulls images; empty for others.
    fn row_headline(&self, now: Moment, entry: &Entry<'_>, silent: &BTreeSet<String>) -> String {
        if entry.state == UNKNOWN_STATE {
            self.describe_silence(entry.id, silent)
        } else if entry.needs_attention() || self.pull_summary(entry.id).is_some() {
            self.explanation(now, entry.id, false).headline
        } else {
            String::new()
        }
    }

    fn entry<'a>(
        &self,
        (id, app, goal): (&'a PathId, &'a AppState, &'a Goal),
        counts: TaskCounts,
        now: Moment,
        silent: &BTreeSet<String>,
    ) -> Entry<'a> {
        let on_silent_agents = self.silent_hosts(id, silent).len();
        let state = match self.app_state(now, id, app, goal, &counts) {
            "running" | "healthy" if on_silent_agents > 0 => UNKNOWN_STATE,
            "deploying" if goal.count.number() == Some(0) => STOPPING,
            state => state,
        };
        Entry {
            id,
            app,
            goal,
            counts,
            state,
            instances: goal.count.number().unwrap_or(app.agents) as usize,
            running: (counts.tasks_running as usize).saturating_sub(on_silent_agents),
        }
    }

    fn row(&self, now: Moment, entry: &Entry<'_>, silent: &BTreeSet<String>) -> AppRow {
        let Entry { id, app, goal, counts, .. } = *entry;
        let spec = &goal.spec;
        let (waiting, since) = app.missing.unwrap_or((0, now));

        AppRow {
            id: id.to_string(),
            stack: entry.stack().to_owned(),
            named_volumes: spec
                .external_volumes()
                .flat_map(|volume| of_replicas(&volume.name, id.as_str(), entry.instances as u32))
                .collect(),
            is_pod: spec.is_pod(),
            state: entry.state.to_owned(),
            is_deploying: entry.is_deploying(),
            is_crash_looping: app.is_crash_looping(now),
            restarts: app.restarts.count as usize,
            instances: entry.instances,
            staged: counts.tasks_staged as usize,
            running: entry.running,
            unhealthy: counts.tasks_unhealthy as usize,
            waiting: waiting as usize + self.count_lost_residents(id, spec),
            since: since.wall.as_secs_f64(),
            delay: app.backoff.until.since(now).as_secs(),
            cpus: spec.cpus.as_f64(),
            mem: spec.mem.as_f64(),
            image: entry.image(),
            version: goal.version.to_string(),
            headline: self.row_headline(now, entry, silent),
        }
    }

    /// The progress of the deployment that changes an app.
    fn deployment_of(&self, app: &PathId) -> Option<Deployment> {
        let rollout = self.apps.get(app)?.record.rollout.as_ref()?;
        let deployment = self.deployments.get(&rollout.deployment)?;
        let (steps, current) = (&deployment.plan.steps, deployment.current_step);
        let actions = steps.get(current).into_iter().flatten().take(MAX_ACTIONS);
        let actions =
            actions.map(|action| Action { action: action.name().to_owned(), app: action.app.to_string() });
        Some(Deployment {
            id: deployment.plan.id.map(|id| id.to_string()),
            step: (current + 1).min(steps.len().max(1)),
            steps: steps.len(),
            actions: actions.collect(),
        })
    }
}

/// A volume of a definition, or those of the first replicas if each has its own.
fn of_replicas<'a>(volume: &'a str, app: &str, instances: u32) -> impl Iterator<Item = String> + use<'a> {
    const MAX_LISTED: u32 = 100;
    let count = if model::replicas::is_per_replica(volume, app) { instances.clamp(1, MAX_LISTED) } else { 1 };
    (1..=count).map(move |replica| model::replicas::for_replica(volume, replica))
}
