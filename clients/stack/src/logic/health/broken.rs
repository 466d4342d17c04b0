//! The services that are broken before a deploy, and what follows for it.
//!
//! A deploy answers for the services that it changes, and for those that worked. Any other may go on failing: only its
//! dependents are withheld, and the rest of the deploy stands.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{PathId, Version};
use client::{App, Instance, StackStatus};
use compose::stack::{Kind, Object};
use model::stacks::{INTERRUPTED, NOT_FINISHED, StackRecord};

use super::target::Target;
use super::verdict::{Demand, Evidence, Verdict, judge, without_finished_deployments};
use crate::logic::definitions::restarts::is_scaling;
use crate::logic::planner::plan::{Action, Plan};
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::release::Release;

/// How long a deploy waits for an excused service, which it may have repaired.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// An instance that had run this long when another one failed is no part of a crash loop.
const LONG_RUN: Duration = Duration::from_secs(30);

/// The services that don't work before a deploy, and that it doesn't change.
#[derive(Clone, Debug, Default)]
pub struct Broken {
    pub ids: BTreeSet<String>,
    /// Those for which the deploy doesn't answer.
    pub excused: BTreeSet<String>,
    /// Whether the wait for those is limited. A command without changes has nothing else to do.
    pub limits_wait: bool,
    /// The end of `--timeout`.
    pub deadline: Option<Instant>,
}

impl Broken {
    /// `failing` has the result of [`failing_apps`]. A rollback leaves one-shot jobs as the rejected deploy has defined
    /// them, so after one a failed job isn't excused.
    pub fn new(
        plan: &Plan,
        failing: &BTreeSet<String>,
        snapshot: &Snapshot,
        follows_rollback: bool,
    ) -> Broken {
        let mut apps = failing.clone();
        let mut jobs = BTreeSet::new();
        for (object, action) in plan.steps() {
            let job = snapshot.find(object).and_then(|deployed| deployed.definition.job());
            if action.is_change() {
                apps.remove(&object.id);
            } else if matches!(action, Action::Rerun)
                && job.is_some_and(|job| job.errors_since_last_success != 0.into())
            {
                jobs.insert(object.id.clone());
            }
        }

        let mut broken =
            Broken { ids: &apps | &jobs, excused: apps, limits_wait: plan.has_changes(), deadline: None };
        if !follows_rollback && !broken.may_resume(plan) {
            broken.excused.extend(jobs);
        }
        broken
    }

    /// Whether the plan may only be the rest of a failed deploy, which has broken these services. That has sent all apps
    /// that don't depend on them. If so, only the services of [`spared_since`] stay excused.
    pub fn may_resume(&self, plan: &Plan) -> bool {
        let is_edit = |(object, action): (&Object, &Action)| {
            matches!(object.kind, Kind::App | Kind::Pod)
                && action.is_change()
                && blockers(plan, object, &self.ids).is_empty()
        };
        !plan.steps().any(is_edit)
    }

    /// When to give up on these services. It leaves time for the rest, since a timeout would fail the whole deploy.
    pub fn wait_limits(&self, ids: &BTreeSet<String>, need: Need, now: Instant) -> WaitLimits {
        if !self.limits_wait || !ids.is_subset(&self.excused) {
            return WaitLimits::default();
        }

        let halfway = self.deadline.map(|deadline| now + deadline.saturating_duration_since(now) / 2);
        let soon = now + RECOVERY_TIMEOUT;
        let failing = Some(halfway.map_or(soon, |halfway| halfway.min(soon)));
        // Docker: `depends_on` waits for as long as a dependency is starting.
        let starting = if need == Need::Dependency { halfway } else { failing };
        WaitLimits { failing, starting, recovered: halfway }
    }
}

/// Why a deploy waits for broken services.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// Other changes can be sent only once they work.
    Dependency,
    /// Only the command's result depends on them.
    Result,
}

/// When a wait gives up on a service that doesn't work yet. `None` is never.
#[derive(Clone, Copy, Debug, Default)]
pub struct WaitLimits {
    failing: Option<Instant>,
    /// For a service whose instances have all been launched, and haven't failed during the wait.
    starting: Option<Instant>,
    /// For such a service if it is healthy, and only has to outlast its last crash.
    recovered: Option<Instant>,
}

impl WaitLimits {
    pub fn is_reached(&self, app: &App, target: &Target, now: Instant) -> bool {
        let launched = app
            .new_instances()
            .filter(|task| matches!(task.state.as_str(), "TASK_STAGING" | "TASK_STARTING" | "TASK_RUNNING"));
        let is_starting = launched.count() as u64 >= app.instances && target.failures.is_empty();
        let has_recovered = app.progress.watch_millis > 0
            && judge(app, Demand::Healthy, &Evidence::new(app)) == Verdict::Working;

        let limit = if !is_starting {
            self.failing
        } else if has_recovered {
            self.recovered
        } else {
            self.starting
        };
        limit.is_some_and(|limit| now >= limit)
    }
}

/// The apps and pods that don't work, or have an instance on one of the `silent` agents.
pub fn failing_apps(status: StackStatus, silent: &[String]) -> BTreeSet<String> {
    let mut failing = BTreeSet::new();
    for app in without_finished_deployments(status).apps {
        let is_cut_off = app.tasks.iter().any(|task| task.is_running() && silent.contains(&task.slave_id));
        if is_cut_off || judge(&app, Demand::Settled, &Evidence::new(&app)) != Verdict::Working {
            failing.insert(app.id);
        }
    }
    failing
}

/// Whether no instance runs and is healthy. In a crash loop, only one counts that has long outlasted the others.
pub fn has_no_working_instance(app: &App) -> bool {
    let time = |text: &str| text.parse::<Version>().ok().map(Version::time);
    let last_failure = app.last_task_failure.as_ref().and_then(|failure| time(&failure.timestamp));
    let works = |task: &Instance| {
        let is_old = time(&task.started_at)
            .zip(last_failure)
            .is_none_or(|(start, failure)| start + LONG_RUN < failure);
        task.is_running() && task.is_healthy() != Some(false) && (is_old || app.progress.state != "crashing")
    };
    !app.tasks.iter().any(works)
}

/// The services whose failure isn't due to a deploy since `release`. `unchanged` are those that still have its definitions.
/// A deploy may break those too, so all do only if no app has changed, or if the deploy was interrupted without a verdict.
pub fn spared_since(
    release: &Release,
    unchanged: BTreeSet<String>,
    record: &StackRecord,
) -> BTreeSet<String> {
    let mut apps = release.objects.iter().filter(|object| matches!(object.kind, Kind::App | Kind::Pod));
    let is_interrupted = record
        .last_result
        .as_ref()
        .is_some_and(|last| [INTERRUPTED, NOT_FINISHED].contains(&last.message.as_str()));
    if is_interrupted || apps.all(|app| unchanged.contains(&app.id)) {
        return unchanged;
    }
    &unchanged & &release.excused
}

/// Whether a step waits for broken dependencies: it brings a new version, or runs a one-shot job.
pub fn needs_dependencies(object: &Object, action: &Action, reruns: bool) -> bool {
    match action {
        Action::Keep => reruns && object.is_repeated_by_up(),
        Action::Update(changes) => action.replaces() && !changes.iter().all(is_scaling),
        Action::Create | Action::Rerun => true,
    }
}

/// Those of the `broken` services on which an object depends, also through others.
pub fn blockers(plan: &Plan, object: &Object, broken: &BTreeSet<String>) -> BTreeSet<String> {
    // A rollback must undo all of a deploy.
    if broken.is_empty() || plan.is_rollback {
        return BTreeSet::new();
    }

    let mut reached = BTreeSet::new();
    let mut unvisited = vec![object];
    while let Some(dependent) = unvisited.pop() {
        for other in plan.stack.objects.iter().filter(|other| depends_on(plan, dependent, other)) {
            if !plan.skipped.contains(&other.id) && reached.insert(other.id.clone()) {
                unvisited.push(other);
            }
        }
    }
    &reached & broken
}

fn depends_on(plan: &Plan, dependent: &Object, other: &Object) -> bool {
    if plan.is_compose {
        return plan.dependencies.get(&dependent.id).is_some_and(|ids| ids.contains(&other.id));
    }

    // Marathon: a dependency may be a group, but not one around the app itself.
    let paths = dependent.definition.app().into_iter().flat_map(|app| app.dependencies.items());
    matches!(other.kind, Kind::App | Kind::Pod)
        && paths
            .map(|path| PathId::new(path))
            .any(|path| path.contains(&PathId::new(&other.id)) && !path.contains(&PathId::new(&dependent.id)))
}

/// What a deploy has left undone because of excused services.
#[derive(Debug, Default)]
pub struct Shortfall {
    /// The error of each that still fails, by id.
    pub failures: BTreeMap<String, String>,
    /// The objects that were left as they are, with the services that they wait for.
    pub withheld: BTreeMap<String, BTreeSet<String>>,
}

impl Shortfall {
    /// Whether the plan has changes, and all of them were withheld.
    pub fn is_total(&self, plan: &Plan) -> bool {
        let mut changed = plan.steps().filter(|(_, action)| action.is_change());
        !self.withheld.is_empty() && changed.all(|(object, _)| self.withheld.contains_key(&object.id))
    }

    /// The command's error, which ends with `result`. `None` if all services work.
    pub fn describe(&self, plan: &Plan, result: &str) -> Option<String> {
        if self.failures.is_empty() {
            return None;
        }

        let mut lines: Vec<String> = self.failures.values().cloned().collect();
        for (object, action) in plan.steps() {
            let Some(blockers) = self.withheld.get(&object.id) else { continue };
            let is_update = matches!(action, Action::Update(_));
            let state = if is_update { "keeps its old version" } else { "was not started" };
            lines.push(format!(
                "tepui: {}: {state}, since it depends on {}",
                object.id,
                list(blockers.iter())
            ));
        }

        let failed = list(self.failures.keys());
        lines
            .push(format!("tepui: {}: {result}; {failed} did not work before this command", plan.stack.name));
        Some(lines.join("\n"))
    }

    /// What has become of the changes of an apply.
    pub fn result(&self, plan: &Plan) -> &'static str {
        if self.is_total(plan) {
            "no service was changed"
        } else if !self.withheld.is_empty() {
            "the edit stands for the other services"
        } else if plan.has_changes() {
            "the edit stands"
        } else {
            "the definitions are up to date"
        }
    }
}

fn list<'a>(ids: impl Iterator<Item = &'a String>) -> String {
    Vec::from_iter(ids.map(String::as_str)).join(", ")
}

#[cfg(test)]
mod tests {
    use client::AppProgress;
    use client::view;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn ids(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    /// A project in which `/web` and `report` need `/db`, the former through `migrate`, which has failed.
    fn project(changed: &[&str]) -> (Plan, Snapshot) {
        let definitions = json!([
            {"id": "/db"}, {"id": "/web"}, {"id": "/worker"}, {"name": "report"},
            {"name": "migrate", "errorsSinceLastSuccess": 1},
        ]);
        let stack = stack(definitions.clone());
        let action = |object: &Object| match object.id.as_str() {
            id if changed.contains(&id) => Action::Update(vec![view(&json!({"field": "cmd"}))]),
            "migrate" => Action::Rerun,
            _ => Action::Keep,
        };
        let dependencies = [("/web", "migrate"), ("migrate", "/db"), ("report", "/db")];

        let plan = Plan {
            actions: stack.objects.iter().map(action).collect(),
            dependencies: dependencies.map(|(id, needed)| (id.to_owned(), ids(&[needed]))).into(),
            is_compose: true,
            stack,
            ..Plan::default()
        };
        (plan, snapshot(definitions))
    }

    fn blocked(plan: &Plan, broken: &str) -> BTreeSet<String> {
        let objects = plan.stack.objects.iter();
        let blocked = objects.filter(|object| !blockers(plan, object, &ids(&[broken])).is_empty());
        blocked.map(|object| object.id.clone()).collect()
    }

    #[test]
    fn every_kind_of_lasting_failure_is_found() {
        let running = json!([{"state": "TASK_RUNNING", "slaveId": "a1"}]);
        let is_failing = |fields: Value, silent: &[String]| {
            let mut app = json!({"id": "/db", "instances": 1, "tasks": running});
            app.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            !failing_apps(
                serde_json::from_value(json!({"token": "", "apps": [app], "unfinished": []})).unwrap(),
                silent,
            )
            .is_empty()
        };

        assert!(!is_failing(json!({}), &[]));
        assert!(is_failing(json!({}), &["a1".to_owned()]));
        for fields in [
            json!({"tasks": []}),
            json!({"tasks": [{"state": "TASK_UNREACHABLE"}]}),
            json!({"healthChecks": [{}]}),
            json!({"deployments": [{"id": "d"}]}),
            json!({"lastTaskFailure": {}, "progress": AppProgress { watch_millis: 900, ..AppProgress::default() }}),
        ] {
            assert!(is_failing(fields.clone(), &[]), "{fields}");
        }
    }

    #[test]
    fn a_deploy_answers_for_the_services_that_it_changes() {
        let (plan, snapshot) = project(&["/worker", "migrate"]);
        let broken = Broken::new(&plan, &ids(&["/db", "/worker"]), &snapshot, false);
        assert_eq!(broken.excused, ids(&["/db"]));
        assert!(!broken.may_resume(&plan));
    }

    #[test]
    fn a_failed_migration_is_not_excused_when_its_deploy_is_repeated() {
        let is_excused = |changed: &[&str], follows_rollback| {
            let (plan, snapshot) = project(changed);
            Broken::new(&plan, &ids(&[]), &snapshot, follows_rollback).excused.contains("migrate")
        };
        assert!(is_excused(&["/web", "/worker"], false));
        assert!(!is_excused(&["/web", "/worker"], true));
        assert!(!is_excused(&["/web", "report"], false));
    }

    #[test]
    fn repeating_a_failed_deploy_does_not_excuse_what_it_has_broken() {
        let spared = |unchanged: &[&str], excused: &[&str], message: &str| {
            let objects = ["/db", "/web"].map(|id| json!({"kind": "app", "id": id, "definition": {}}));
            let release =
                Release::parse(&json!({"format": 1, "objects": objects, "excused": excused})).unwrap();
            spared_since(&release, ids(unchanged), &view(&json!({"last_result": {"message": message}})))
        };
        assert_eq!(spared(&["/db", "/web"], &[], "applied"), ids(&["/db", "/web"]));
        assert_eq!(spared(&["/web"], &[], "/web fails"), ids(&[]));
        assert_eq!(spared(&["/web"], &["/db", "/web"], "/web fails"), ids(&["/web"]));
        assert_eq!(spared(&["/web"], &[], INTERRUPTED), ids(&["/web"]));
    }

    #[test]
    fn dependents_are_blocked_except_with_no_deps_and_in_a_rollback() {
        let (mut plan, _) = project(&[]);
        assert_eq!(blocked(&plan, "/db"), ids(&["/web", "migrate", "report"]));
        assert_eq!(blocked(&plan, "migrate"), ids(&["/web"]));

        plan.skipped.insert("migrate".to_owned());
        assert_eq!(blocked(&plan, "/db"), ids(&["migrate", "report"]));
        plan.is_rollback = true;
        assert_eq!(blocked(&plan, "/db"), ids(&[]));
    }

    #[test]
    fn a_native_app_depends_on_the_members_of_a_group() {
        let apps = json!([{"id": "/data/db"}, {"id": "/web", "dependencies": ["/data"]}, {"id": "/other"}]);
        let plan = Plan { stack: stack(apps), ..Plan::default() };
        assert_eq!(blocked(&plan, "/data/db"), ids(&["/web"]));
    }

    #[test]
    fn scaling_does_not_wait_for_dependencies() {
        let web = stack(json!([{"id": "/web"}])).objects.remove(0);
        let update = |field: &str| Action::Update(vec![view(&json!({"field": field}))]);
        assert!(needs_dependencies(&web, &update("cmd"), false));
        assert!(!needs_dependencies(&web, &update("instances"), false));
    }

    #[test]
    fn the_wait_for_an_excused_service_ends_before_the_timeout() {
        let now = Instant::now();
        let mut broken = Broken { excused: ids(&["/db"]), limits_wait: true, ..Broken::default() };
        let limit = |broken: &Broken, names| broken.wait_limits(&ids(names), Need::Result, now).failing;
        assert_eq!(limit(&broken, &["/db"]), Some(now + RECOVERY_TIMEOUT));
        assert_eq!(limit(&broken, &["/db", "/web"]), None);

        broken.deadline = Some(now + Duration::from_secs(4));
        assert_eq!(limit(&broken, &["/db"]), Some(now + Duration::from_secs(2)));
    }

    #[test]
    fn a_slow_dependency_is_awaited_until_it_fails() {
        let now = Instant::now();
        let broken = Broken { excused: ids(&["/db"]), limits_wait: true, ..Broken::default() };
        let gives_up = |need, state: &str, target: &Target| {
            let app = view(&json!({"instances": 1, "tasks": [{"state": state}]}));
            broken.wait_limits(&ids(&["/db"]), need, now).is_reached(
                &app,
                target,
                now + 10 * RECOVERY_TIMEOUT,
            )
        };

        let mut target = Target::default();
        assert!(!gives_up(Need::Dependency, "TASK_RUNNING", &target));
        assert!(!gives_up(Need::Dependency, "TASK_STAGING", &target));
        assert!(gives_up(Need::Dependency, "TASK_UNREACHABLE", &target));
        assert!(gives_up(Need::Result, "TASK_RUNNING", &target));

        target.failures.insert("2027".to_owned());
        assert!(gives_up(Need::Dependency, "TASK_RUNNING", &target));
    }

    #[test]
    fn a_service_that_runs_again_after_a_crash_is_awaited_until_its_watch_ends() {
        let now = Instant::now();
        let deadline = Some(now + 20 * RECOVERY_TIMEOUT);
        let broken = Broken { excused: ids(&["/db"]), limits_wait: true, deadline, ..Broken::default() };
        let limits = broken.wait_limits(&ids(&["/db"]), Need::Result, now);
        let progress = AppProgress { watch_millis: 9000, ..AppProgress::default() };
        let app =
            |state: &str| view(&json!({"instances": 1, "tasks": [{"state": state}], "progress": progress}));

        let mut target = Target::default();
        assert!(!limits.is_reached(&app("TASK_RUNNING"), &target, now + RECOVERY_TIMEOUT));
        assert!(limits.is_reached(&app("TASK_RUNNING"), &target, now + 10 * RECOVERY_TIMEOUT));
        assert!(limits.is_reached(&app("TASK_STAGING"), &target, now + RECOVERY_TIMEOUT));

        target.failures.insert("2027".to_owned());
        assert!(limits.is_reached(&app("TASK_RUNNING"), &target, now + RECOVERY_TIMEOUT));
    }

    #[test]
    fn one_working_instance_keeps_the_trial_of_a_rollback() {
        let task = |minute: u8, alive: bool| json!({"state": "TASK_RUNNING", "startedAt": format!("2027-01-01T00:0{minute}:00.000Z"), "healthCheckResults": [{"alive": alive}]});
        for (state, tasks, is_down) in [
            ("delayed", vec![], true),
            ("unhealthy", vec![task(0, false), task(0, false)], true),
            ("unhealthy", vec![task(0, false), task(0, true)], false),
            ("crashing", vec![task(5, true), task(6, true)], true),
            ("crashing", vec![task(0, true), task(6, true)], false),
            ("running", vec![task(5, true)], false),
        ] {
            let failure = json!({"timestamp": "2027-01-01T00:05:02.000Z"});
            let mut app: App = client::view(&json!({"tasks": tasks, "lastTaskFailure": failure}));
            app.progress.state = state.to_owned();
            assert_eq!(has_no_working_instance(&app), is_down, "{state} {tasks:?}");
        }
    }
}
