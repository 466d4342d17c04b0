//! Tests that the new instances of an update must listen where their predecessors did.

use std::time::Duration;

use marathon::api::change::{Update, update_app};
use marathon::logic::{Change, CheckEvent, Effect, Event, InstanceId, Launch, PathId, Request, Status};
use model::TaskState;
use model::listeners::Listeners;
use model::problems::ProblemKind;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills, reports};

const WEB: &str = "/shop/web";
const RULE: &str = "traefik.http.routers.web.rule";
const PORT: &str = "traefik.http.services.web.loadbalancer.server.port";

/// A Compose service with a health check and a route to port 8080.
fn service(command: &str, order: &str) -> Value {
    json!({
        "cmd": command,
        "networks": [{"mode": "container/bridge"}],
        "container": {"docker": {"image": "web"}, "portMappings": [{"containerPort": 8080}]},
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "true"}, "gracePeriodSeconds": 1}],
        "labels": {
            api::labels::STACK_FORMAT_LABEL: "2",
            api::labels::UPDATE_PARALLELISM_LABEL: "1",
            api::labels::UPDATE_ORDER_LABEL: order,
            RULE: "Host(`shop.example`)",
        },
    })
}

fn with_rollback(mut service: Value) -> Value {
    service["labels"][api::labels::DEPLOYMENT_FAILURES_LABEL] = json!("0");
    service
}

/// Sends a definition as `tepui apply` does.
fn apply(scheduler: &mut Scheduler, body: &Value) -> Vec<Effect> {
    apply_with_start_period(scheduler, body, None)
}

fn apply_with_start_period(scheduler: &mut Scheduler, body: &Value, seconds: Option<u64>) -> Vec<Effect> {
    let start_periods = seconds.map(|seconds| (PathId::new(WEB), seconds)).into_iter().collect();
    let update = Update { partial: false, create: true };
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new(WEB), body, update).unwrap();
    let (answer, effects) = scheduler.request(Request::Change(Change {
        force: true,
        awaits_ports: true,
        start_periods,
        ..change
    }));
    answer.unwrap();
    effects
}

fn report_healthy(scheduler: &mut Scheduler, id: &InstanceId) -> Vec<Effect> {
    let status = Status { healthy: Some(true), ..scheduler.status(id, TaskState::Running) };
    scheduler.step(Event::Status(status))
}

/// Launches the waiting instance, which passes its health check.
fn start(scheduler: &mut Scheduler) -> Launch {
    let launch = scheduler.run_all().remove(0);
    report_healthy(scheduler, &launch.id);
    launch
}

/// A scheduler with one instance of a definition.
fn deployed(body: &Value) -> (Scheduler, InstanceId) {
    let mut scheduler = Scheduler::new();
    apply(&mut scheduler, body);
    let launch = start(&mut scheduler);
    assert!(!launch.instance.has_port_gate && !scheduler.is_deploying(), "a first start has no gate");
    (scheduler, launch.id)
}

/// Answers the question where an instance listens.
fn answer(scheduler: &mut Scheduler, id: &InstanceId, ports: &[u16]) -> Vec<Effect> {
    let view = scheduler.view();
    let probes = view.port_probes.get(&id.app).unwrap();
    assert!(probes.iter().any(|probe| probe.instance == *id), "{id} isn't probed");
    let open = ports.iter().map(|port| ([0, 0, 0, 0], *port).into()).collect();
    let listeners = Listeners { open, local: Vec::new() };
    scheduler.step(Event::Check(CheckEvent::Listeners(id.clone(), Some(listeners))))
}

/// Lets an instance listen on the wrong port for longer than it may.
fn time_out(scheduler: &mut Scheduler, id: &InstanceId) -> Vec<Effect> {
    assert!(kills(&answer(scheduler, id, &[3000])).is_empty());
    assert!(kills(&scheduler.wait(20)).is_empty());
    answer(scheduler, id, &[3000])
}

fn progress(scheduler: &Scheduler) -> Value {
    json!(scheduler.view().progress(scheduler.now, &PathId::new(WEB)))
}

#[test]
fn old_instance_stays_until_the_new_one_opens_the_port() {
    let (mut scheduler, old) = deployed(&service("run 1", "start-first"));
    apply(&mut scheduler, &service("run 2", "start-first"));
    answer(&mut scheduler, &old, &[8080]);
    let new = start(&mut scheduler);
    assert!(new.instance.has_readiness_gate(&new.spec));
    let effects = time_out(&mut scheduler, &new.id);
    assert!(kills(&effects).is_empty() && !reports(&effects).contains(&true));

    let cause = "port 8080 is not open to clients after 20 s; it listens on 0.0.0.0:3000";
    assert_eq!(progress(&scheduler)["awaitedPort"], cause);
    assert_eq!(progress(&scheduler)["isPortOverdue"], true);
    let problems = scheduler.view().problems(scheduler.now);
    let is_reported = problems
        .iter()
        .any(|problem| problem.kind == ProblemKind::DeploymentStuck && problem.cause.contains(cause));
    assert!(is_reported, "{problems:?}");

    let mut next = scheduler.fail_over(Duration::ZERO);
    assert!(kills(&report_healthy(&mut next, &old)).is_empty());
    let effects = report_healthy(&mut next, &new.id);
    assert!(kills(&effects).is_empty() && reports(&effects) == [false]);
    let effects = answer(&mut next, &new.id, &[8080]);
    assert_eq!(reports(&effects), [true]);
    assert_eq!(kills(&effects), std::slice::from_ref(&old));
    next.report(&old, TaskState::Killed);
    assert!(!next.is_deploying() && next.view().port_probes.is_empty());
    next.put(WEB, json!({"instances": 2}));
    assert!(!start(&mut next).instance.has_port_gate, "scaling has no gate");
}

#[test]
fn ports_that_were_open_at_a_stop_are_awaited() {
    let (mut scheduler, old) = deployed(&service("run 1", "stop-first"));
    let mut stopped = service("run 1", "stop-first");
    stopped["instances"] = json!(0);
    stopped["labels"][api::labels::STOPPED_LABEL] = json!("1");
    assert!(kills(&apply(&mut scheduler, &stopped)).is_empty());
    assert_eq!(kills(&answer(&mut scheduler, &old, &[8080])), std::slice::from_ref(&old));
    scheduler.report(&old, TaskState::Killed);
    assert!(!scheduler.is_deploying());

    let mut next = scheduler.fail_over(Duration::ZERO);
    let mut update = service("run 2", "stop-first");
    update["instances"] = json!(1);
    apply(&mut next, &update);
    let new = start(&mut next).id;
    time_out(&mut next, &new);
    assert_eq!(progress(&next)["isPortOverdue"], true);
}

/// A scheduler whose instance has replaced one with an open port, and has opened it too.
fn updated() -> (Scheduler, InstanceId) {
    let (mut scheduler, old) = deployed(&service("run 1", "stop-first"));
    apply(&mut scheduler, &service("run 2", "stop-first"));
    answer(&mut scheduler, &old, &[8080]);
    scheduler.report(&old, TaskState::Killed);
    let new = start(&mut scheduler).id;
    answer(&mut scheduler, &new, &[8080]);
    assert!(!scheduler.is_deploying());
    (scheduler, new)
}

#[test]
fn ports_of_the_last_update_are_awaited_after_a_crash() {
    let (mut scheduler, old) = updated();
    scheduler.report(&old, TaskState::Failed);
    apply(&mut scheduler, &service("run 3", "stop-first"));
    assert_eq!(start(&mut scheduler).instance.awaited_ports, [8080]);
}

#[test]
fn start_of_the_same_definition_awaits_no_ports_and_keeps_them_for_an_update() {
    let (mut scheduler, old) = updated();
    let mut stopped = service("run 2", "stop-first");
    stopped["instances"] = json!(0);
    stopped["labels"][api::labels::STOPPED_LABEL] = json!("1");
    apply(&mut scheduler, &stopped);
    answer(&mut scheduler, &old, &[8080]);
    scheduler.report(&old, TaskState::Killed);

    let mut started = service("run 2", "stop-first");
    started["instances"] = json!(1);
    apply(&mut scheduler, &started);
    let new = start(&mut scheduler);
    assert!(!new.instance.has_port_gate && !scheduler.is_deploying());

    scheduler.report(&new.id, TaskState::Failed);
    apply(&mut scheduler, &service("run 3", "stop-first"));
    assert_eq!(start(&mut scheduler).instance.awaited_ports, [8080]);
}

#[test]
fn removed_port_is_forgotten() {
    let (mut scheduler, old) = updated();
    let mut closed = service("run 3", "stop-first");
    closed["container"]["portMappings"] = json!([]);
    closed["labels"].as_object_mut().unwrap().remove(RULE);
    apply(&mut scheduler, &closed);
    answer(&mut scheduler, &old, &[8080]);
    scheduler.report(&old, TaskState::Killed);
    assert!(!start(&mut scheduler).instance.has_port_gate);
    assert_eq!(scheduler.stored.apps[&PathId::new(WEB)].port_gate, None);
}

#[test]
fn closed_port_rolls_a_stop_first_update_back() {
    let (mut scheduler, old) = deployed(&service("run 1", "stop-first"));
    assert!(kills(&apply(&mut scheduler, &with_rollback(service("run 2", "stop-first")))).is_empty());
    assert_eq!(kills(&answer(&mut scheduler, &old, &[8080])), std::slice::from_ref(&old));
    scheduler.report(&old, TaskState::Killed);
    let mut next = scheduler.fail_over(Duration::ZERO);
    let new = start(&mut next).id;
    assert_eq!(kills(&time_out(&mut next, &new)), std::slice::from_ref(&new));
    assert!(progress(&next)["rolledBack"].as_str().unwrap().contains("it listens on 0.0.0.0:3000"));
    next.report(&new, TaskState::Killed);
    let restored = start(&mut next);
    assert_eq!(restored.spec.cmd.as_deref(), Some("run 1"));
    answer(&mut next, &restored.id, &[8080]);
    assert!(!next.is_deploying());
}

#[test]
fn second_broken_update_awaits_the_same_port_and_rolls_back_past_the_first() {
    let (mut scheduler, old) = deployed(&service("run 1", "stop-first"));
    apply(&mut scheduler, &service("run 2", "stop-first"));
    answer(&mut scheduler, &old, &[8080]);
    scheduler.report(&old, TaskState::Killed);
    let second = start(&mut scheduler).id;
    apply(&mut scheduler, &with_rollback(service("run 3", "stop-first")));
    scheduler.report(&second, TaskState::Killed);
    let third = start(&mut scheduler).id;
    time_out(&mut scheduler, &third);
    scheduler.report(&third, TaskState::Killed);
    assert_eq!(start(&mut scheduler).spec.cmd.as_deref(), Some("run 1"));
}

#[test]
fn timeout_follows_the_health_check_and_monitor() {
    let mut with_start_period = service("run 2", "start-first");
    with_start_period["healthChecks"][0]["gracePeriodSeconds"] = json!(60);
    let mut with_monitor = service("run 2", "start-first");
    with_monitor["labels"][api::labels::READY_DELAY_LABEL] = json!("90");
    let mut unchecked = service("run 2", "start-first");
    unchecked["healthChecks"] = json!([]);
    for (body, start_period, seconds) in [
        (&with_start_period, None, 60),
        (&with_start_period, Some(40), 40),
        (&with_start_period, Some(0), 20),
        (&with_monitor, Some(0), 90),
        (&unchecked, None, 300),
    ] {
        let (mut scheduler, old) = deployed(&service("run 1", "start-first"));
        apply_with_start_period(&mut scheduler, body, start_period);
        answer(&mut scheduler, &old, &[8080]);
        let new = start(&mut scheduler).id;
        answer(&mut scheduler, &new, &[]);
        assert_eq!(progress(&scheduler)["portTimeoutSeconds"], seconds);
        assert_eq!(progress(&scheduler)["awaitingPorts"], json!([new.task_id().as_str()]));
        scheduler.wait(seconds - 3);
        answer(&mut scheduler, &new, &[]);
        assert_eq!(progress(&scheduler)["isPortOverdue"], false, "{seconds}");
        answer(&mut scheduler, &new, &[]);
        assert_eq!(progress(&scheduler)["isPortOverdue"], true, "{seconds}");
    }
}

#[test]
fn time_before_the_first_health_check_does_not_count() {
    let (mut scheduler, old) = deployed(&service("run 1", "start-first"));
    apply(&mut scheduler, &with_rollback(service("run 2", "start-first")));
    answer(&mut scheduler, &old, &[8080]);
    let new = scheduler.run_all().remove(0).id;
    assert!(kills(&time_out(&mut scheduler, &new)).is_empty());
    report_healthy(&mut scheduler, &new);
    assert_eq!(kills(&time_out(&mut scheduler, &new)), [new]);
}

#[test]
fn update_is_not_gated_without_an_open_predecessor_or_an_answer() {
    for case in ["closed", "silent", "crashed", "older agent", "older agent of the successor"] {
        let (mut scheduler, old) = deployed(&service("run 1", "start-first"));
        apply(&mut scheduler, &service("run 2", "start-first"));
        let new = start(&mut scheduler).id;
        let unknown = |id: &InstanceId| Event::Check(CheckEvent::Listeners(id.clone(), None));
        let effects = match case {
            "closed" => answer(&mut scheduler, &old, &[3000]),
            "silent" => scheduler.wait(5),
            "crashed" => scheduler.report(&old, TaskState::Failed),
            "older agent" => scheduler.step(unknown(&old)),
            _ => {
                answer(&mut scheduler, &old, &[8080]);
                scheduler.step(unknown(&new))
            }
        };
        assert_eq!(reports(&effects), [true], "{case}");
        assert!(case == "crashed" || kills(&effects) == [old], "{case}");
    }
}

#[test]
fn update_fails_if_the_agent_keeps_giving_no_answer() {
    let (mut scheduler, old) = deployed(&service("run 1", "start-first"));
    apply(&mut scheduler, &with_rollback(service("run 2", "start-first")));
    answer(&mut scheduler, &old, &[8080]);
    let new = scheduler.run_all().remove(0).id;
    let error = || Event::Check(CheckEvent::ListenersFailed(new.clone(), "HTTP 503".to_owned()));
    scheduler.step(error());
    scheduler.wait(100);
    answer(&mut scheduler, &new, &[]);
    for _ in 0..2 {
        assert!(kills(&scheduler.step(error())).is_empty());
        scheduler.wait(100);
    }
    assert_eq!(kills(&scheduler.step(error())), std::slice::from_ref(&new));
    assert!(progress(&scheduler)["rolledBack"].as_str().unwrap().contains("HTTP 503"));
}

#[test]
fn update_through_marathons_own_api_is_not_gated() {
    let (mut scheduler, _) = deployed(&service("run 1", "start-first"));
    scheduler.put(WEB, json!({"cmd": "run 2"}));
    assert!(scheduler.view().port_probes.is_empty());
    assert!(!start(&mut scheduler).instance.has_port_gate);
}

/// The ports that a new instance awaits, if its predecessor had the ports `open`.
fn awaited(before: &Value, open: &[u16], after: &Value) -> Vec<u16> {
    let definition = |command: &str, settings: &Value| {
        let mut body = service(command, "start-first");
        body["container"]["portMappings"] = settings["ports"].clone();
        body["labels"].as_object_mut().unwrap().remove(RULE);
        let labels = settings["labels"].as_object().cloned().unwrap_or_default();
        body["labels"].as_object_mut().unwrap().extend(labels);
        body
    };
    let (mut scheduler, old) = deployed(&definition("run 1", before));
    apply(&mut scheduler, &definition("run 2", after));
    answer(&mut scheduler, &old, open);
    start(&mut scheduler).instance.awaited_ports
}

#[test]
fn awaited_ports_follow_their_routes() {
    let mapped = |ports: &[u16]| Value::from_iter(ports.iter().map(|port| json!({"containerPort": port})));
    let traefik = |host: &str, port: u16| {
        let labels = json!({RULE: format!("Host(`{host}`)"), PORT: port.to_string()});
        json!({"ports": mapped(&[9000, port]), "labels": labels})
    };
    let site = traefik("a.example", 8080);
    // On a bridge, every mapping gets a host port.
    assert_eq!(awaited(&site, &[8080, 9000], &site), [8080, 9000]);
    assert_eq!(awaited(&site, &[8080, 9001], &site), [8080]);
    assert_eq!(awaited(&site, &[8080], &traefik("a.example", 3000)), [3000]);
    let alone =
        |host: &str, port: u16| json!({"ports": mapped(&[port]), "labels": traefik(host, port)["labels"]});
    assert_eq!(awaited(&alone("a.example", 8080), &[8080], &alone("b.example", 3000)), [3000]);

    let labels =
        json!({"HAPROXY_0_VHOST": "a.example", "HAPROXY_1_VHOST": "b.example", "HAPROXY_2_PORT": "5432"});
    let several = |ports: &[u16]| json!({"ports": mapped(ports), "labels": labels});
    assert_eq!(awaited(&several(&[80, 90, 100]), &[80, 100], &several(&[81, 91, 101])), [81, 101]);

    let port =
        |port: u16, protocol: &str| json!({"containerPort": port, "hostPort": 0, "protocol": protocol});
    let ports = [port(21, "tcp"), port(53, "udp"), port(9229, "tcp")];
    let range = (30_000..30_003).map(|number| port(number, "tcp"));
    let published = json!({"ports": Value::from_iter(ports.into_iter().chain(range))});
    assert_eq!(awaited(&published, &[21, 53, 30_001], &published), [21]);
}
