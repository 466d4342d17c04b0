//! Tests that images are pulled before old instances are killed, and that placement prefers agents that have them.

use std::time::Duration;

use marathon::logic::{CheckEvent, Effect, Event, Launch, PathId, PullOrder};
use model::TaskState;
use model::image_pull::PullState::{self, Failed, Present, Pulling, Unreachable};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, ended, kills, launches, pull_response};

const PLENTY: &str = "cpus:64;mem:64000;disk:64000;ports:[31000-32000]";

fn image(name: &str) -> Value {
    json!({"container": {"docker": {"image": name}}})
}

/// An app with instances on `a0`, `a1` and so on, which are replaced in place.
fn deployed(instances: u32, labels: Value) -> Scheduler {
    let mut scheduler = Scheduler::new();
    let mut app = image("web:1");
    app["instances"] = json!(instances);
    app["labels"] = labels;
    app["backoffSeconds"] = json!(5);
    app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    scheduler.put("/web", app);
    scheduler.finish_deployment();
    scheduler.answers_pulls = true;
    scheduler
}

fn orders(scheduler: &Scheduler) -> Vec<PullOrder> {
    scheduler.view().pull_orders(scheduler.now)
}

fn answer(scheduler: &mut Scheduler, state: impl Fn(&str) -> PullState) -> Vec<Effect> {
    let orders = orders(scheduler);
    assert!(!orders.is_empty());
    orders.into_iter().flat_map(|order| scheduler.step(pull_response(order, &[], &state))).collect()
}

/// The agents of the instances that these effects kill.
fn killed_on(scheduler: &Scheduler, effects: &[Effect]) -> Vec<String> {
    let view = scheduler.view();
    kills(effects).iter().map(|id| view.instances.get(id).unwrap().record.agent.id.to_string()).collect()
}

fn agents(launches: &[Launch]) -> Vec<&str> {
    launches.iter().map(|launch| launch.instance.agent.id.as_str()).collect()
}

fn headline(scheduler: &Scheduler) -> String {
    scheduler.view().explanation(scheduler.now, &PathId::new("/web"), true).headline
}

#[test]
fn an_old_instance_stays_until_its_agent_has_the_image() {
    let mut scheduler = deployed(3, json!({}));
    assert_eq!(kills(&scheduler.put("/web", image("web:2"))), []);
    // Failed and silent agents hold nothing up once one agent has the image.
    let first = |agent: &str| if agent == "a2" { Unreachable } else { Pulling };
    assert_eq!(kills(&answer(&mut scheduler, first)), []);
    let effects = answer(&mut scheduler, |agent| if agent == "a0" { Present } else { first(agent) });
    let mut killed = killed_on(&scheduler, &effects);
    killed.sort();
    assert_eq!(killed, ["a0", "a2"]);
    assert_eq!(headline(&scheduler), "waiting for web:2 on 1 of 3 agents, 41 %");
    let effects = answer(&mut scheduler, |_| Failed);
    assert_eq!(killed_on(&scheduler, &effects), ["a1"]);
    scheduler.finish_deployment();
    assert!(!scheduler.view().has_pulls());
}

#[test]
fn a_misspelt_tag_kills_nothing_and_counts_as_a_failed_launch() {
    let mut scheduler = deployed(2, json!({"TEPUI_DEPLOYMENT_FAILURES": "1"}));
    let before = scheduler.instances("/web");
    let mut effects = scheduler.put("/web", image("web:typo"));
    effects.extend(answer(&mut scheduler, |_| Failed));
    assert_eq!(headline(&scheduler), "no agent can pull web:typo");
    assert!(orders(&scheduler).is_empty(), "the retry waits for the backoff");
    effects.extend(scheduler.wait(5));
    assert_eq!(ended(&effects), None, "agents that fail together count once");
    effects.extend(answer(&mut scheduler, |_| Failed));
    assert_eq!((ended(&effects), kills(&effects)), (Some(false), Vec::new()));
    assert_eq!((scheduler.instances("/web"), scheduler.is_deploying()), (before, false));
    let view = scheduler.view();
    assert_eq!(
        view.apps.get(&PathId::new("/web")).unwrap().last_failure.as_ref().unwrap().message,
        "no such tag"
    );
}

#[test]
fn an_unauthorized_pull_holds_up_no_app_that_may_fetch_credentials() {
    for (kind, uri, is_unauthorized, killed) in [
        ("DOCKER", "file:///etc/docker.tar.gz", true, 1),
        ("DOCKER", "file:///etc/docker.tar.gz", false, 0),
        ("DOCKER", "file:///etc/motd", true, 0),
        ("MESOS", "file:///etc/docker.tar.gz", true, 0),
    ] {
        let mut scheduler = deployed(1, json!({}));
        let container = json!({"type": kind, "docker": {"image": "web:2"}});
        scheduler.put("/web", json!({"container": container, "fetch": [{"uri": uri}]}));
        let mut event = pull_response(orders(&scheduler).remove(0), &[], |_| Failed);
        let Event::Check(CheckEvent::Pull(_, response)) = &mut event else { unreachable!() };
        response.agents[0].is_unauthorized = is_unauthorized;
        assert_eq!(kills(&scheduler.step(event)).len(), killed, "{kind} {uri} {is_unauthorized}");
    }
}

#[test]
fn new_leader_requests_the_pull_again() {
    let mut scheduler = deployed(1, json!({}));
    scheduler.put("/web", image("web:2"));
    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    let old = scheduler.instances("/web").remove(0);
    assert_eq!(kills(&scheduler.report(&old, TaskState::Running)), []);
    assert_eq!(kills(&answer(&mut scheduler, |_| Present)), [old]);
}

#[test]
fn update_waits_only_for_new_registry_images() {
    let mut turned_off = image("web:2");
    turned_off["labels"] = json!({"TEPUI_PULL_FIRST": " False"});
    let mut suspended = image("web:2");
    suspended["instances"] = json!(0);
    let volume = json!({"containerPath": "/models", "image": "model:7", "mode": "RO"});
    for (change, pulled) in [
        (json!({"mem": 64}), None),
        (image("oci:/images/web"), None),
        (turned_off, None),
        (suspended, None),
        (json!({"container": {"docker": {"image": "web:1", "forcePullImage": true}}}), Some("web:1")),
        (json!({"container": {"docker": {"image": "web:1"}, "volumes": [volume]}}), Some("model:7")),
    ] {
        let mut scheduler = deployed(1, json!({}));
        let killed = kills(&scheduler.put("/web", change.clone()));
        let order = orders(&scheduler).into_iter().find(|order| !order.agents.is_empty());
        assert_eq!(order.as_ref().map(|order| order.image.name.as_str()), pulled, "{change}");
        assert_eq!(killed.is_empty(), pulled.is_some(), "{change}");
    }
}

#[test]
fn a_pod_waits_for_all_its_images() {
    let pod = |tag: &str| {
        let container = |name: &str| {
            let image =
                json!({"kind": "DOCKER", "id": format!("{name}:{tag}"), "pullConfig": {"secret": "hub"}});
            json!({"name": name, "image": image, "resources": {"cpus": 0.1, "mem": 32}})
        };
        json!({
            "id": "/web",
            "containers": [container("server"), container("sidecar")],
            "secrets": {"hub": {"source": "/hub"}},
            "scheduling": {"upgrade": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0}},
        })
    };
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod("1"));
    scheduler.finish_deployment();
    scheduler.answers_pulls = true;
    scheduler.put_pod(&pod("2"));
    let [server, sidecar]: [PullOrder; 2] = orders(&scheduler).try_into().unwrap();
    assert_eq!(sidecar.image.secret.as_deref(), Some("/hub"));
    assert!(kills(&scheduler.step(pull_response(server, &[], |_| Present))).is_empty());
    assert!(!kills(&scheduler.step(pull_response(sidecar, &[], |_| Present))).is_empty());
}

#[test]
fn spreading_takes_priority_over_image_locality() {
    let mut scheduler = Scheduler::new();
    scheduler.answers_pulls = true;
    let mut app = image("web:1");
    app["instances"] = json!(2);
    scheduler.put("/web", app);
    let order = orders(&scheduler).remove(0);
    scheduler.step(pull_response(order, &["a39"], |_| Pulling));
    // The holder is the last of many offers, and has the fewest CPUs.
    let mut offers = vec![PLENTY; 39];
    offers.push("cpus:8;mem:64000;disk:64000;ports:[31000-32000]");
    assert_eq!(agents(&scheduler.offer(&offers)), ["a0", "a39"]);
}

#[test]
fn replacement_waits_for_the_agent_that_pulled_the_image() {
    let mut scheduler = deployed(1, json!({}));
    scheduler.put("/web", image("web:2"));
    let old = kills(&answer(&mut scheduler, |_| Present)).remove(0);
    scheduler.report(&old, TaskState::Killed);
    let other = scheduler.one_offer(1, PLENTY);
    assert!(launches(&scheduler.step(Event::Offers(vec![other]))).is_empty());
    // It may be full, so the wait is short.
    let other = scheduler.one_offer(1, PLENTY);
    assert_eq!(agents(&launches(&scheduler.step(Event::Offers(vec![other])))), ["a1"]);
}
