//! Tests that deployments wait for `post_start` hooks, and that a change can set the grace period of its stops.

use std::time::Duration;

use marathon::api::change::{Update, update_app};
use marathon::logic::{Change, Effect, Event, InstanceId, PathId, Request, Status};
use model::TaskState;
use model::docker::PostStart;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills};

const WEB: &str = "/web";

fn report(scheduler: &mut Scheduler, id: &InstanceId, post_start: Option<PostStart>) -> Vec<Effect> {
    let status = Status { post_start, ..scheduler.status(id, TaskState::Running) };
    scheduler.step(Event::Status(status))
}

fn update(scheduler: &mut Scheduler, body: &Value, stop_timeout: Option<Duration>) -> Vec<Effect> {
    let update = Update { partial: true, create: false };
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new(WEB), body, update).unwrap();
    let (answer, effects) = scheduler.request(Request::Change(Change { stop_timeout, ..change }));
    answer.unwrap();
    effects
}

fn grace_periods(effects: &[Effect]) -> Vec<u64> {
    let seconds = |effect: &Effect| match effect {
        Effect::Kill { grace, .. } => grace.map(|grace| grace.as_secs()),
        _ => None,
    };
    effects.iter().filter_map(seconds).collect()
}

#[test]
fn old_instance_stays_until_the_hooks_of_the_new_one_have_ended() {
    for result in [None, Some(PostStart::Failed("it exited with 1".into()))] {
        let mut scheduler = Scheduler::new();
        scheduler.put(WEB, json!({"cmd": "old"}));
        scheduler.finish_deployment();
        let old = scheduler.instances(WEB);

        scheduler.put(WEB, json!({"cmd": "new"}));
        let new = scheduler.offer(&["cpus:4;mem:4000;ports:[31000-32000]"]).remove(0).id;
        let mut effects = report(&mut scheduler, &new, Some(PostStart::Running));
        effects.extend(scheduler.wait(20));
        assert_eq!(kills(&effects), []);

        let mut effects = report(&mut scheduler, &new, result.clone());
        effects.extend(scheduler.wait(20));
        assert_eq!(kills(&effects), old);
        let progress = scheduler.view().progress(scheduler.now, &PathId::new(WEB)).unwrap();
        assert_eq!(progress.post_start.into_values().next(), result);
    }
}

#[test]
fn stop_timeout_holds_for_one_change_also_after_a_failover() {
    let mut scheduler = Scheduler::new();
    let app = json!({"cmd": "db", "instances": 2, "portDefinitions": [], "taskKillGracePeriodSeconds": 10});
    scheduler.put(WEB, app);
    scheduler.finish_deployment();

    let effects = update(&mut scheduler, &json!({"instances": 1}), Some(Duration::from_secs(60)));
    assert_eq!(grace_periods(&effects), [60]);
    let mut scheduler = scheduler.fail_over(Duration::from_secs(1));
    let repeated = scheduler.report(&kills(&effects)[0], TaskState::Running);
    assert_eq!(grace_periods(&repeated), [60]);

    for id in scheduler.instances(WEB) {
        scheduler.report(&id, TaskState::Running);
    }
    scheduler.finish_deployment();
    assert_eq!(grace_periods(&update(&mut scheduler, &json!({"instances": 0}), None)), [10]);
}
