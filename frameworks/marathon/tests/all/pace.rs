//! Tests of what lets an update go faster: one trial per host, overlapping drains, and shorter trials.

use std::sync::Arc;
use std::time::Duration;

use api::labels::{READY_DELAY_LABEL, STACK_FORMAT_LABEL, UPDATE_ORDER_LABEL, UPDATE_PARALLELISM_LABEL};
use marathon::api::change::{Update, update_app};
use marathon::logic::{Change, CheckEvent, Event, InstanceId, Pace, PathId, QuotaLimit, Request, Settings};
use model::services::STACK_LABEL;
use model::{Milli, TaskState};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

const WEB: &str = "/shop/web";
const PLENTY: &str = "cpus:64;mem:64000;ports:[31000-32000]";
const OVERLAP: Pace = Pace { overlaps_drains: true, max_trial: None };
const NO_TRIAL: Pace = Pace { overlaps_drains: true, max_trial: Some(Duration::ZERO) };

/// An update of a service with six replicas, whose drains outlast each test.
struct Rollout(Scheduler);

impl Rollout {
    fn begin(pace: Pace, labels: &Value) -> Rollout {
        Rollout::begin_with(Settings::default(), pace, labels)
    }

    fn begin_with(settings: Settings, pace: Pace, labels: &Value) -> Rollout {
        let mut scheduler = Scheduler::with(Settings { drain_delay: Duration::from_secs(600), ..settings });
        let mut all = json!({STACK_LABEL: "shop", STACK_FORMAT_LABEL: "2", UPDATE_PARALLELISM_LABEL: "1"});
        all.as_object_mut().unwrap().extend(labels.as_object().unwrap().clone());
        scheduler.put(WEB, json!({"cmd": "run 1", "instances": 6, "labels": all}));
        let mut rollout = Rollout(scheduler);
        assert_eq!(rollout.launch(0).len(), 6);
        let scheduler = &mut rollout.0;

        let (id, update) = (PathId::new(WEB), Update { partial: true, create: false });
        let change =
            update_app(&scheduler.view(), &cluster(), &id, &json!({"cmd": "run 2"}), update).unwrap();
        scheduler.request(Request::Change(Change { paces: [(id, pace)].into(), ..change })).0.unwrap();
        rollout
    }

    /// Starts what is pending on one agent.
    fn launch(&mut self, agent: usize) -> Vec<InstanceId> {
        let mut offers = vec![""; agent];
        offers.push(PLENTY);
        let ids = Vec::from_iter(self.0.offer(&offers).into_iter().map(|launch| launch.id));
        ids.iter().for_each(|id| drop(self.0.report(id, TaskState::Running)));
        ids
    }

    fn draining(&self) -> Vec<InstanceId> {
        let view = self.0.view();
        let stopping = view.instances.iter().filter(|(_, instance)| instance.record.is_stopping());
        stopping.map(|(id, _)| id.clone()).collect()
    }

    fn pass_first_trial(&mut self) -> InstanceId {
        let first = self.launch(0);
        assert_eq!((first.len(), self.draining().len(), self.launch(0).len()), (1, 0, 0));
        self.0.wait(10);
        assert_eq!(self.draining().len(), 1);
        first[0].clone()
    }

    fn end_drains(&mut self) {
        for id in self.draining() {
            self.0.report(&id, TaskState::Killed);
        }
    }
}

#[test]
fn only_the_first_instance_on_each_host_is_on_trial() {
    let mut rollout = Rollout::begin(Pace::default(), &json!({}));
    rollout.pass_first_trial();
    assert!(rollout.launch(0).is_empty(), "a written parallelism counts draining instances");

    rollout.end_drains();
    assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (1, 1));

    rollout.end_drains();
    assert_eq!((rollout.launch(1).len(), rollout.draining().len()), (1, 0));
    rollout.0.wait(10);
    assert_eq!(rollout.draining().len(), 1);
}

#[test]
fn drains_overlap_with_at_most_three_extra_instances_that_have_numbers_of_their_own() {
    let mut rollout = Rollout::begin(OVERLAP, &json!({}));
    rollout.pass_first_trial();
    assert!(rollout.0.offer(&["cpus:0.1;mem:1"]).is_empty());
    assert_eq!(rollout.0.view().apps.get(&PathId::new(WEB)).unwrap().missing, None, "no room is no problem");

    assert_eq!([0; 3].map(|agent| rollout.launch(agent).len()), [1, 1, 0]);
    let view = rollout.0.view();
    let mut numbers = Vec::from_iter(view.instances.values().filter_map(|instance| instance.record.replica));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=9));

    let mut successor = Rollout(rollout.0.fail_over(Duration::ZERO));
    for id in successor.0.instances(WEB) {
        successor.0.report(&id, TaskState::Running);
    }
    successor.end_drains();
    assert_eq!([0; 3].map(|agent| successor.launch(agent).len()), [1, 1, 1]);
    successor.end_drains();
    assert!(!successor.0.is_deploying());
}

#[test]
fn a_stop_first_update_has_one_trial_and_no_extra_instance() {
    let mut rollout = Rollout::begin(OVERLAP, &json!({UPDATE_ORDER_LABEL: "stop-first"}));
    assert_eq!((rollout.draining().len(), rollout.launch(0).len()), (1, 0));
    rollout.end_drains();
    rollout.pass_first_trial();

    assert!(rollout.launch(0).is_empty());
    rollout.end_drains();
    assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (1, 1));
}

#[test]
fn a_crash_within_the_trial_replaces_no_instance() {
    let mut rollout = Rollout::begin(OVERLAP, &json!({}));
    for _ in 0..3 {
        let new = rollout.launch(0);
        rollout.0.wait(6);
        rollout.0.report(&new[0], TaskState::Failed);
        rollout.0.wait(10);
        assert_eq!((new.len(), rollout.draining().len()), (1, 0));
    }
}

#[test]
fn a_crash_within_the_trial_costs_a_stop_first_update_one_instance() {
    let mut rollout = Rollout::begin(OVERLAP, &json!({UPDATE_ORDER_LABEL: "stop-first"}));
    rollout.end_drains();
    for _ in 0..3 {
        let new = rollout.launch(0);
        rollout.0.wait(7);
        rollout.0.report(&new[0], TaskState::Failed);
        rollout.0.wait(10);
        assert_eq!((new.len(), rollout.draining().len()), (1, 0));
    }
}

#[test]
fn launches_beside_drains_are_spread_if_a_quota_allows_one_offer_at_a_time() {
    let mut rollout = Rollout::begin(OVERLAP, &json!({}));
    let cpus = QuotaLimit { limit: Milli::from_millis(20_000), consumed: Milli::ZERO };
    let quotas = [("*".to_owned(), [("cpus".to_owned(), cpus)].into())].into();
    rollout.0.step(Event::Check(CheckEvent::Quotas(Arc::new(quotas))));
    assert_eq!((rollout.launch(0).len(), rollout.0.offer(&[PLENTY; 6]).len()), (1, 0));

    rollout.0.wait(10);
    assert_eq!([0, 1].map(|agent| rollout.launch(agent).len()), [0, 1]);
}

#[test]
fn after_a_failure_each_instance_is_on_trial_and_they_go_one_by_one() {
    for pace in [OVERLAP, NO_TRIAL] {
        let mut rollout = Rollout::begin(pace, &json!({}));
        let first = rollout.launch(0);
        rollout.0.wait(10);
        rollout.0.report(&first[0], TaskState::Failed);
        rollout.end_drains();
        rollout.0.wait(5);

        assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (2, 0));
        rollout.0.wait(10);
        assert_eq!((rollout.draining().len(), rollout.launch(0).len()), (1, 0));
        rollout.end_drains();
        assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (1, 0));
    }
}

#[test]
fn a_request_can_skip_the_trial() {
    let mut rollout = Rollout::begin(NO_TRIAL, &json!({}));
    assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (1, 1));
}

#[test]
fn a_chosen_delay_holds_for_every_instance() {
    let by_flag = Settings { is_ready_delay_chosen: true, ..Settings::default() };
    for (settings, labels) in [(by_flag, json!({})), (Settings::default(), json!({READY_DELAY_LABEL: "10"}))]
    {
        let mut rollout = Rollout::begin_with(settings, NO_TRIAL, &labels);
        rollout.pass_first_trial();
        assert_eq!((rollout.launch(0).len(), rollout.draining().len()), (1, 1));
    }
}
