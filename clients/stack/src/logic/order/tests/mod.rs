//! Tests the order of deploys, from their plans to their effects.

mod simulation;

use api::labels::{
    START_FIRST, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL, UPDATE_ORDER_LABEL, UPDATE_PARALLELISM_LABEL,
};
use client::{App, view};
use compose::stack::Kind;
use serde_json::{Value, json};

use super::graph::Graph;
use super::*;
use crate::fixtures::{snapshot, stack};
use crate::logic::health::target::Wait;
use crate::logic::planner::plan::{Action, Plan};

/// An app if `id` is a path, and else a job. Each of the `volumes` is a name, with `:ro` if it is read-only.
fn workload(id: &str, volumes: &[&str]) -> Value {
    let mounts = volumes.iter().map(|volume| {
        let (name, mode) = volume.strip_suffix(":ro").map_or((*volume, "RW"), |name| (name, "RO"));
        json!({"containerPath": format!("/{name}"), "mode": mode, "external": {"name": format!("shop/{name}")}})
    });
    let mut workload = if id.starts_with('/') {
        json!({"id": id, "instances": 1})
    } else {
        json!({"name": id, "group": "/shop"})
    };
    workload["container"] = json!({"volumes": Vec::from_iter(mounts)});
    workload["labels"] = json!({"tepui.stack": "shop"});
    workload
}

fn start_first(mut app: Value) -> Value {
    app["labels"][UPDATE_PARALLELISM_LABEL] = json!("1");
    app["labels"][UPDATE_ORDER_LABEL] = json!(START_FIRST);
    app
}

fn stopped_for(mut app: Value, jobs: &[&str]) -> Value {
    app["instances"] = json!(0);
    app["labels"][STOPPED_LABEL] = json!("1");
    app["labels"][STOPPED_FOR_VOLUME_LABEL] = json!(api::job_stop::mark(jobs));
    app
}

fn update(field: &str) -> Action {
    Action::Update(vec![view(&json!({"field": field}))])
}

/// A plan that changes all of these deployed workloads, except for those that are `kept`. A need is a dependent, one of
/// `started`, `ready` and `optional`, and a dependency.
fn plan(deployed: &[Value], needs: &[&str], kept: &[&str]) -> Plan {
    let mut plan = Plan { stack: stack(json!(deployed)), is_compose: true, ..Plan::default() };
    for object in &mut plan.stack.objects {
        object.one_shot = object.kind == Kind::Job;
        plan.actions.push(if kept.contains(&object.id.as_str()) { Action::Keep } else { update("cmd") });
    }
    for need in needs {
        let [dependent, word, id] = Vec::from_iter(need.split(' '))[..] else { panic!("{need}") };
        let condition = if word == "started" { Condition::Started } else { Condition::Ready };
        let need = Need { id: id.to_owned(), condition, is_required: word != "optional" };
        if need.is_required {
            plan.dependencies.entry(dependent.to_owned()).or_default().insert(id.to_owned());
        }
        plan.stack.needs.entry(dependent.to_owned()).or_default().push(need);
    }
    plan.writers = writers::find(&plan, &snapshot(json!(deployed)));
    plan
}

/// The effects of each step of an `up`, if each is answered in the next. The `failing` services never become ready.
fn trace(plan: &Plan, live: &[App], failing: &[&str]) -> Vec<String> {
    let mut order = Order::new(Graph::new(plan, live, Wait::Running, true).services);
    let mut lines = Vec::new();
    let mut events = Vec::new();
    loop {
        let mut effects = Vec::new();
        order.step(std::mem::take(&mut events), &mut effects);
        let words =
            Vec::from_iter(effects.into_iter().filter_map(|effect| answer(effect, failing, &mut events)));
        if !words.is_empty() {
            lines.push(words.join(", "));
        }

        if order.is_finished() {
            if order.is_aborted() {
                lines.push("abort".to_owned());
            }
            return lines;
        }
        assert!(!events.is_empty(), "stuck after {lines:?}");
    }
}

/// Adds the events of an effect, and describes it unless it is of no interest.
fn answer(effect: Effect, failing: &[&str], events: &mut Vec<Event>) -> Option<String> {
    let result = |id: String| {
        if failing.contains(&id.as_str()) { Event::Failed(id) } else { Event::Reached(id, Condition::Ready) }
    };
    let (text, answers) = match effect {
        Effect::Send(apps) => {
            (Some(format!("send {}", apps.join(" "))), apps.into_iter().map(Event::Sent).collect())
        }
        Effect::Await(app, Condition::Started) => (None, vec![Event::Reached(app, Condition::Started)]),
        Effect::Await(app, Condition::Ready) => (Some(format!("await {app}")), vec![result(app)]),
        Effect::Prepare { job, stopping } => (
            (!stopping.is_empty()).then(|| format!("pull {}", stopping.join(" "))),
            vec![Event::Prepared(job)],
        ),
        Effect::Stop(app) => (Some(format!("stop {app}")), vec![Event::Stopped(app)]),
        Effect::Run { job, .. } => (Some(format!("run {job}")), vec![result(job)]),
        Effect::Return(app) => (Some(format!("return {app}")), vec![Event::Returned(app)]),
        Effect::Tolerate(id) => (Some(format!("tolerate {id}")), Vec::new()),
    };
    events.extend(answers);
    text
}

fn migration(app: Value, job_volume: &str, kept: &[&str]) -> Plan {
    plan(&[app, workload("migrate", &[job_volume])], &["/shop/app ready migrate"], kept)
}

fn writer() -> Value {
    workload("/shop/app", &["data"])
}

#[test]
fn dependents_are_sent_only_after_post_start() {
    let mut db = workload("/shop/db", &[]);
    db["container"]["docker"] =
        json!({"parameters": [{"key": "post-start", "value": r#"{"command": ["a"]}"#}]});
    let plan = plan(&[db, workload("/shop/web", &[])], &["/shop/web started /shop/db"], &[]);

    assert_eq!(trace(&plan, &[], &[]), ["send /shop/db", "send /shop/web"]);
}

#[test]
fn apps_without_jobs_go_out_in_one_request() {
    let apps = ["/shop/db", "/shop/proxy", "/shop/web"].map(|id| workload(id, &[]));
    let plan = plan(&apps, &["/shop/web ready /shop/db", "/shop/proxy started /shop/web"], &[]);

    assert_eq!(trace(&plan, &[], &[]), ["send /shop/db /shop/web /shop/proxy"]);
}

#[test]
fn a_writer_stops_after_the_pull_and_before_its_migration() {
    for job_volume in ["data", "data:ro"] {
        let expected = ["pull /shop/app", "stop /shop/app", "run migrate", "send /shop/app"];
        assert_eq!(trace(&migration(writer(), job_volume, &[]), &[], &[]), expected);
    }
}

#[test]
fn other_services_serve_during_a_migration() {
    for app in [start_first(writer()), workload("/shop/app", &["data:ro"]), workload("/shop/app", &["other"])]
    {
        assert_eq!(trace(&migration(app, "data", &[]), &[], &[]), ["run migrate", "send /shop/app"]);
    }

    let unrelated = plan(&[writer(), workload("migrate", &["data"])], &[], &[]);
    assert_eq!(trace(&unrelated, &[], &[]), ["send /shop/app", "run migrate"]);
}

#[test]
fn a_repeated_job_stops_no_unchanged_service() {
    assert_eq!(trace(&migration(writer(), "data", &["/shop/app", "migrate"]), &[], &[]), ["run migrate"]);
}

#[test]
fn a_failed_migration_brings_the_old_version_back() {
    let expected = ["pull /shop/app", "stop /shop/app", "run migrate", "return /shop/app", "abort"];
    assert_eq!(trace(&migration(writer(), "data", &[]), &[], &["migrate"]), expected);
}

#[test]
fn a_writer_stops_only_for_the_job_with_its_volume_also_behind_another_service() {
    let deployed =
        [writer(), workload("/shop/api", &[]), workload("check", &[]), workload("migrate", &["data"])];
    let needs = ["migrate ready check", "/shop/api ready migrate", "/shop/app started /shop/api"];
    let expected =
        ["run check", "pull /shop/app", "stop /shop/app", "run migrate", "send /shop/api", "send /shop/app"];

    assert_eq!(trace(&plan(&deployed, &needs, &[]), &[], &[]), expected);
}

#[test]
fn a_shared_host_path_counts_like_a_volume() {
    let mounting = |id: &str, path: &str| {
        let mut workload = workload(id, &[]);
        workload["container"]["volumes"] =
            json!([{"containerPath": "/data", "hostPath": path, "mode": "RW"}]);
        workload
    };
    for (path, count) in [("/srv", 1), ("/srv/data/orders", 1), ("/srv/database", 0)] {
        let deployed = [mounting("/shop/app", "/srv/data"), mounting("migrate", path)];
        assert_eq!(plan(&deployed, &["/shop/app ready migrate"], &[]).writers.len(), count, "{path}");
    }
}

#[test]
fn a_rollback_starts_the_old_version_only_after_the_interrupted_migration() {
    let deployed =
        [stopped_for(writer(), &["migrate"]), workload("/shop/db", &[]), workload("migrate", &["data"])];
    let plan = plan(&deployed, &[], &["migrate"]);
    let mut order = Order::new(Graph::new(&plan, &[], Wait::Works, false).services);
    let check = || "the earlier run of migrate".to_owned();
    let mut sent = |events| {
        let mut effects = Vec::new();
        order.step(events, &mut effects);
        Vec::from_iter(
            effects.into_iter().filter(|effect| matches!(effect, Effect::Send(_) | Effect::Return(_))),
        )
    };

    assert_eq!(sent(Vec::new()), [Effect::Send(vec!["/shop/db".to_owned()])]);
    assert_eq!(sent(vec![Event::Prepared(check())]), []);
    assert_eq!(
        sent(vec![Event::Reached(check(), Condition::Ready)]),
        [Effect::Send(vec!["/shop/app".to_owned()])]
    );
}

fn database_with_init() -> Plan {
    let deployed = [workload("/shop/app", &[]), workload("/shop/db", &[]), workload("init", &[])];
    plan(&deployed, &["init started /shop/db", "/shop/app ready /shop/db", "/shop/app ready init"], &[])
}

#[test]
fn an_init_service_does_not_wait_for_the_health_that_it_brings() {
    let expected = ["send /shop/db", "await /shop/db", "run init", "abort"];
    assert_eq!(trace(&database_with_init(), &[], &["/shop/db"]), expected);
}

#[test]
fn an_init_service_may_heal_a_database_that_was_unhealthy_before() {
    let mut plan = database_with_init();
    let position = plan.stack.objects.iter().position(|object| object.id == "/shop/db").unwrap();
    plan.actions[position] = Action::Keep;
    plan.broken.ids.insert("/shop/db".to_owned());
    let db =
        json!({"id": "/shop/db", "instances": 1, "healthChecks": [{}], "tasks": [{"state": "TASK_RUNNING"}]});
    assert_eq!(trace(&plan, &[view(&db)], &[]), ["run init", "run /shop/db is Healthy", "send /shop/app"]);

    let down = view(&json!({"id": "/shop/db", "instances": 1}));
    assert!(!trace(&plan, &[down], &["/shop/db is Running"]).join(" ").contains("init"));
}

#[test]
fn a_service_waits_only_for_the_start_of_a_job_if_it_says_so() {
    let plan = plan(&[workload("/shop/app", &[]), workload("seed", &[])], &["/shop/app started seed"], &[]);
    let mut order = Order::new(Graph::new(&plan, &[], Wait::Works, false).services);
    let mut effects = Vec::new();
    order.step(Vec::new(), &mut Vec::new());
    order.step(vec![Event::Prepared("seed".to_owned())], &mut effects);
    order.step(vec![Event::Reached("seed".to_owned(), Condition::Started)], &mut effects);

    let run = Effect::Run { job: "seed".to_owned(), reports_start: true };
    assert_eq!(effects, [run, Effect::Send(vec!["/shop/app".to_owned()])]);
}

#[test]
fn a_need_passes_through_an_unchanged_service() {
    let apps = ["/shop/api", "/shop/db", "/shop/web"].map(|id| workload(id, &[]));
    let plan = plan(&apps, &["/shop/api ready /shop/db", "/shop/web started /shop/api"], &["/shop/api"]);

    assert_eq!(trace(&plan, &[], &[]), ["send /shop/db", "await /shop/db", "send /shop/web"]);
}

#[test]
fn an_optional_dependency_is_awaited_and_may_fail() {
    let deployed = [workload("/shop/app", &[]), workload("/shop/search", &[]), workload("/shop/web", &[])];
    let optional = plan(&deployed[..2], &["/shop/app optional /shop/search"], &[]);
    let expected = ["send /shop/search", "await /shop/search", "tolerate /shop/search, send /shop/app"];
    assert_eq!(trace(&optional, &[], &["/shop/search"]), expected);

    let required = plan(&deployed, &["/shop/app optional /shop/search", "/shop/web ready /shop/search"], &[]);
    assert_eq!(trace(&required, &[], &["/shop/search"]).last().unwrap(), "abort");

    let job = plan(&[workload("/shop/app", &[]), workload("seed", &[])], &["/shop/app optional seed"], &[]);
    assert_eq!(trace(&job, &[], &["seed"]), ["run seed", "tolerate seed, send /shop/app"]);
}

#[test]
fn an_optional_dependency_that_had_exited_is_awaited_too() {
    let deployed = [workload("/shop/app", &[]), workload("/shop/search", &[])];
    let mut plan = plan(&deployed, &["/shop/app optional /shop/search"], &["/shop/search"]);
    plan.broken.ids.insert("/shop/search".to_owned());
    plan.broken.excused = plan.broken.ids.clone();
    let progress = client::AppProgress { finished: 1, is_server: true, ..Default::default() };
    let live = [view(&json!({"id": "/shop/search", "instances": 1, "progress": progress}))];
    let check = "/shop/search is Healthy";

    for (failing, last) in
        [("", "send /shop/app".to_owned()), (check, format!("tolerate {check}, send /shop/app"))]
    {
        let steps = trace(&plan, &live, &[failing]);

        assert!(steps[steps.len() - 2].contains(&format!("run {check}")), "{steps:?}");
        assert_eq!(steps.last(), Some(&last));
    }
}

#[test]
fn an_excused_failure_withholds_only_its_dependents() {
    let deployed =
        [workload("/shop/app", &[]), workload("/shop/web", &[]), workload("a", &[]), workload("b", &[])];
    let mut plan = plan(&deployed, &["/shop/app ready a", "/shop/web ready b"], &[]);
    plan.broken.excused.insert("a".to_owned());

    assert_eq!(trace(&plan, &[], &["a"]), ["run a, run b", "send /shop/web"]);
}

#[test]
fn a_cycle_does_not_block_the_start() {
    let jobs = [workload("a", &[]), workload("b", &[])];
    assert_eq!(trace(&plan(&jobs, &["a ready b", "b ready a"], &[]), &[], &[]), ["run a", "run b"]);
}
