//! A scheduler whose master keeps records of replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use marathon::api::change::restart_app;
use marathon::logic::{Effect, Event, InstanceId, Launch, PathId, Request};
use model::replicas::{
    AgentStanding, Declaration, Need, ReplicaKey, ReplicaRecord, ReplicaState, ReplicaUpdate, Want,
};
use model::{Resources, TaskState};
use serde_json::Value;

use crate::scheduler::{Scheduler, kills, launches};

pub const APP: &str = "/shop/db";
pub const PLENTY: &str = "cpus:8;mem:8000;ports:[80-99,31000-32000]";

pub fn declarations(effects: &[Effect]) -> Vec<Declaration> {
    let batches = effects.iter().filter_map(|effect| match effect {
        Effect::DeclareReplicas(batch) => Some(batch.clone()),
        _ => None,
    });
    batches.flatten().collect()
}

pub struct Fixture {
    pub scheduler: Scheduler,
    pub records: BTreeMap<ReplicaKey, ReplicaState>,
    /// Whether the master refuses further room.
    pub is_full: bool,
    pub killed: Vec<InstanceId>,
}

impl Fixture {
    /// Runs an app on the agent `a0`, and then adds `a1`.
    pub fn running(app: &Value) -> (Fixture, Vec<Launch>) {
        let mut fixture = Fixture {
            scheduler: Scheduler::new(),
            records: BTreeMap::new(),
            is_full: false,
            killed: Vec::new(),
        };
        fixture.publish(Vec::new());
        fixture.put(app);
        let launches = fixture.offer(0, PLENTY);
        for launch in &launches {
            fixture.report(launch, TaskState::Running);
        }
        fixture.offer(1, PLENTY);
        (fixture, launches)
    }

    pub fn first(&self) -> &ReplicaRecord {
        &self.records.values().next().unwrap().record
    }

    pub fn put(&mut self, app: &Value) {
        let effects = self.scheduler.put(app["id"].as_str().unwrap(), app.clone());
        self.answer(&effects);
    }

    pub fn restart(&mut self) {
        let change = restart_app(&self.scheduler.view(), &PathId::new(APP)).unwrap();
        let (result, effects) = self.scheduler.request(Request::Change(change));
        result.unwrap();
        self.answer(&effects);
    }

    pub fn wait(&mut self, seconds: u64) {
        let effects = self.scheduler.wait(seconds);
        self.answer(&effects);
    }

    pub fn fail_over(self) -> Fixture {
        let mut fixture = Fixture { scheduler: self.scheduler.fail_over(Duration::ZERO), ..self };
        fixture.publish(Vec::new());
        fixture
    }

    pub fn offer(&mut self, agent: usize, resources: &str) -> Vec<Launch> {
        let offer = self.scheduler.one_offer(agent, resources);
        let effects = self.scheduler.step(Event::Offers(vec![offer]));
        self.answer(&effects);
        launches(&effects)
    }

    /// Reports a task's state, and waits for the launch delay.
    pub fn report(&mut self, launch: &Launch, state: TaskState) {
        for replica in self.records.values_mut() {
            if state.is_terminal() && replica.record.task == launch.id.task_id() && replica.has_room {
                replica.held = replica.record.resources.clone();
            }
        }
        let effects = self.scheduler.report(&launch.id, state);
        self.answer(&effects);
        self.publish(Vec::new());
        self.wait(3);
    }

    /// Changes all records.
    pub fn change(&mut self, edit: impl Fn(&mut ReplicaState)) {
        self.records.values_mut().for_each(edit);
        self.publish(Vec::new());
    }

    pub fn explain(&self, app: &str) -> String {
        format!("{:?}", self.scheduler.view().explanation(self.scheduler.now, &PathId::new(app), true))
    }

    pub fn reports_lost_files(&self) -> bool {
        self.scheduler
            .view()
            .problems(self.scheduler.now)
            .iter()
            .any(|problem| problem.kind.as_str() == "files_lost")
    }

    fn publish(&mut self, removed: Vec<ReplicaKey>) {
        let update = ReplicaUpdate {
            changed: self.records.values().cloned().collect(),
            removed,
            ..Default::default()
        };
        let effects = self.scheduler.step(Event::Replicas(update.into()));
        self.answer(&effects);
    }

    /// Applies the launches and declarations among some effects.
    pub fn answer(&mut self, effects: &[Effect]) {
        let before = self.records.clone();
        self.killed.extend(kills(effects));

        let mut removed = Vec::new();
        for Declaration { key, want, .. } in declarations(effects) {
            let Some(replica) = self.records.get_mut(&key) else { continue };
            match want {
                Want::Adopted => {}
                Want::Room(need) => {
                    replica.record.need = Some(need);
                    replica.has_room = !self.is_full;
                }
                Want::Files => {
                    replica.record.need = None;
                    replica.has_room = false;
                    replica.held = Resources::none();
                }
                Want::Released => removed.push(key),
            }
        }
        self.records.retain(|key, _| !removed.contains(key));
        launches(effects).iter().for_each(|launch| self.record(launch));

        if self.records != before {
            self.publish(removed);
        }
    }

    fn record(&mut self, launch: &Launch) {
        let Some(replica) = launch.replica.clone() else { return };
        let agent = &launch.instance.agent;
        let record = ReplicaRecord {
            key: replica.key.clone(),
            agent: agent.id.clone(),
            host: agent.host.clone(),
            role: "*".to_owned(),
            task: launch.id.task_id(),
            root: replica
                .definition
                .as_ref()
                .map(|token| format!("{token} {} {:?}", agent.id, replica.key.slot)),
            definition: replica.definition,
            resources: launch.resources.clone(),
            need: Some(Need::default()),
        };
        let state = ReplicaState {
            record,
            held: Resources::none(),
            has_room: true,
            standing: AgentStanding::Open,
            may_return: false,
        };
        self.records.insert(replica.key, state);
    }
}
