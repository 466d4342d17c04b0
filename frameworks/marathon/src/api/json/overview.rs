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

use crate::logic::view::problem_kind;
use crate::logic::{AppState, Goal, PathId, View};

/// Maximum number of apps in the current step of a deployment.
const MAX_ACTIONS: usize = 10;

fn needs_attention(app: &AppRow) -> bool {
    app.state == UNKNOWN_STATE || problem_kind(&app.state).is_some()
}

/// Whether an app is in a state of a query: `attention`, `deploying`, the name of a state, or empty for all.
const STOPPING: &str = "stopping";

fn has_state(app: &AppRow, state: &str) -> bool {
    match state {
        "" => true,
        "attention" => needs_attention(app),
        "deploying" => app.is_deploying,
        name => app.state == name,
    }
}

/// Instances that have succeeded and aren't restarted are not counted, since they are not expected to run.
fn count_by_stack(view: &View, apps: &[&AppRow]) -> BTreeMap<String, StackCounts> {
    let mut stacks = BTreeMap::<String, StackCounts>::new();
    for app in apps {
        let counts = stacks.entry(app.stack.clone()).or_default();
        counts.all += 1;
        counts.attention += usize::from(needs_attention(app));
        counts.suspended += usize::from(app.state == "suspended");
        if app.state == STOPPING {
            counts.stopping += view.counted_instances(&PathId::new(&app.id)).count();
        } else {
            counts.deploying += usize::from(app.is_deploying);
        }

        let succeeded =
            view.run_spec(&PathId::new(&app.id)).map_or(0, |(state, _)| state.record.exits.succeeded());
        let instances = app.instances.saturating_sub(succeeded);
        counts.instances += instances;
        counts.running += app.running.min(instances);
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
        let apps = self.run_specs_below(&PathId::root()).filter(|(app, ..)| id.is_none_or(|id| id == *app));
        let rows: Vec<AppRow> = apps.map(|(id, app, goal)| self.row(now, id, app, goal, silent)).collect();
        let count = |state: &str| rows.iter().filter(|app| has_state(app, state)).count();

        let search_text = |app: &AppRow| format!("{}\n{}\n{}", app.id, app.image, app.state);
        let found =
            rows.iter().filter(|app| has_state(app, &query.state) && query.matches(|| search_text(app)));
        let mut found: Vec<&AppRow> = found.filter(|app| query.has_stack(&app.stack)).collect();
        if query.state == "attention" {
            // Apps without running instances come first, since clients may request the first rows only.
            found.sort_by_key(|app| app.running > 0);
        }

        let (offset, shown) = query.page(&found);
        let shown = shown
            .iter()
            .map(|app| AppRow { headline: self.row_headline(now, app, silent), ..(*app).clone() });
        Apps {
            framework_id: self.framework.as_ref().map(ToString::to_string),
            counts: AppCounts {
                all: rows.len(),
                attention: count("attention"),
                deploying: count("deploying"),
                suspended: count("suspended"),
            },
            instances: rows.iter().map(|app| app.instances).sum(),
            running: rows.iter().map(|app| app.running.min(app.instances)).sum(),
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
    fn row_headline(&self, now: Moment, app: &AppRow, silent: &BTreeSet<String>) -> String {
        let id = PathId::new(&app.id);
        if app.state == UNKNOWN_STATE {
            self.describe_silence(&id, silent)
        } else if needs_attention(app) || self.pull_summary(&id).is_some() {
            self.explanation(now, &id, false).headline
        } else {
            String::new()
        }
    }

    fn row(
        &self,
        now: Moment,
        id: &PathId,
        app: &AppState,
        goal: &Goal,
        silent: &BTreeSet<String>,
    ) -> AppRow {
        let (counts, spec) = (self.task_counts(now, id), &goal.spec);
        let instances = goal.count.number().unwrap_or(app.agents);
        let (waiting, since) = app.missing.unwrap_or((0, now));
        let (delay, is_deploying) = (app.backoff.until.since(now), app.record.rollout.is_some());
        let lost = self.count_lost_residents(id, spec);

        // Instances on silent agents don't count as running.
        let on_silent_agents = self.silent_hosts(id, silent).len();
        let state = match self.app_state(now, id, app, goal, &counts) {
            "running" | "healthy" if on_silent_agents > 0 => UNKNOWN_STATE,
            "deploying" if goal.count.number() == Some(0) => STOPPING,
            state => state,
        };

        AppRow {
            id: id.to_string(),
            stack: spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
            named_volumes: spec
                .external_volumes()
                .flat_map(|volume| of_replicas(&volume.name, id.as_str(), instances))
                .collect(),
            is_pod: spec.is_pod(),
            state: state.to_owned(),
            is_deploying,
            is_crash_looping: app.is_crash_looping(now),
            restarts: app.restarts.count as usize,
            instances: instances as usize,
            staged: counts.tasks_staged as usize,
            running: (counts.tasks_running as usize).saturating_sub(on_silent_agents),
            unhealthy: counts.tasks_unhealthy as usize,
            waiting: waiting as usize + lost,
            since: since.wall.as_secs_f64(),
            delay: delay.as_secs(),
            cpus: spec.cpus.as_f64(),
            mem: spec.mem.as_f64(),
            image: spec.images().collect::<Vec<_>>().join(", "),
            version: goal.version.to_string(),
            headline: String::new(),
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
