//! A leading scheduler with a simulated master, which the tests control.

use std::sync::Arc;
use std::time::Duration;

use marathon::api::change::{Update, create_app, delete_app, update_app, update_group, update_pod};
use marathon::api::schema::Cluster;
use marathon::logic::{
    Accepted, Agent, Change, CheckEvent, Effect, Event, InstanceId, InstanceState, Launch, NoticeKind, Offer,
    PathId, PullOrder, RecordChange, Request, RequestError, Settings, State, Status, StoredState, View,
};
use model::image_pull::{AgentPull, PullResponse, PullState};
use model::resources::parse;
use model::{AgentId, FrameworkId, Moment, OfferId, Role, TaskState};
use serde_json::Value;

pub struct Scheduler {
    pub state: State,
    pub now: Moment,
    pub stored: StoredState,
    /// Whether the test answers the orders to pull images. Otherwise the agents are too old for them.
    pub answers_pulls: bool,
    /// The same for the checks of new definitions.
    pub answers_checks: bool,
    last_offer: u64,
}

pub fn cluster() -> Cluster {
    Cluster { role: "*".to_owned(), ..Cluster::default() }
}

/// Settings without delays: instances are killed at once, and count as serving as soon as they run.
fn settings() -> Settings {
    Settings { drain_delay: Duration::ZERO, ready_delay: Duration::ZERO, ..Settings::default() }
}

impl Scheduler {
    /// A new leader that has subscribed to the master.
    pub fn start(stored: StoredState, now: Moment, settings: Settings) -> Scheduler {
        Scheduler::start_with(stored, now, settings, false)
    }

    fn start_with(stored: StoredState, now: Moment, settings: Settings, answers_pulls: bool) -> Scheduler {
        let state = State::new(settings, stored.epoch);
        let mut scheduler = Scheduler {
            state,
            now,
            stored: stored.clone(),
            answers_pulls,
            answers_checks: false,
            last_offer: 0,
        };
        scheduler.step(Event::Elected(Box::new(stored)));
        scheduler.step(Event::Subscribed(FrameworkId::new("F")));
        scheduler
    }

    pub fn new() -> Scheduler {
        Scheduler::with(settings())
    }

    pub fn with(settings: Settings) -> Scheduler {
        let stored = StoredState { epoch: 1, ..StoredState::default() };
        Scheduler::start(stored, Moment::from_micros(1_500_000_000_000_000), settings)
    }

    /// Another process becomes leader, `pause` after this one ended.
    pub fn fail_over(self, pause: Duration) -> Scheduler {
        let records: Vec<(String, Vec<u8>)> = records_of(&self.stored);
        let records = records.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
        let stored = StoredState::read(self.stored.epoch + 1, records).unwrap();
        let stored = StoredState { restore_point: self.stored.restore_point, ..stored };
        let settings = (*self.view().settings).clone();
        let successor = Scheduler::start_with(stored, self.now.after(pause), settings, self.answers_pulls);
        Scheduler { answers_checks: self.answers_checks, ..successor }
    }

    /// A new leader begins with a backup that has no instances.
    pub fn restore(mut self) -> Scheduler {
        self.stored.instances.clear();
        self.fail_over(Duration::ZERO)
    }

    /// Applies an event one second later. Records are written at once.
    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut out = Vec::new();
        self.now = self.now.after(Duration::from_secs(1));
        self.state.step(self.now, event, &mut out);
        if !self.answers_pulls {
            for order in self.view().pull_orders(self.now) {
                self.state.step(self.now, pull_response(order, &[], |_| PullState::Unsupported), &mut out);
            }
        }
        if !self.answers_checks {
            for question in self.view().open_launch_checks() {
                self.state.step(self.now, Event::Check(CheckEvent::Launch(question.into(), None)), &mut out);
            }
        }
        for effect in &out {
            if let Effect::Store(change) = effect {
                self.stored.apply(change.clone());
            }
        }
        out
    }

    pub fn wait(&mut self, seconds: u64) -> Vec<Effect> {
        self.now = self.now.after(Duration::from_secs(seconds));
        self.step(Event::Tick)
    }

    pub fn view(&self) -> View {
        self.state.view()
    }

    pub fn request(&mut self, request: Request) -> (Result<Accepted, RequestError>, Vec<Effect>) {
        let effects = self.step(Event::Request(7, request));
        let answer = effects.iter().find_map(|effect| match effect {
            Effect::Respond(7, result) => Some(result.clone()),
            _ => None,
        });
        (answer.expect("each request is answered"), effects)
    }

    /// Creates or changes an app with a forced PUT.
    pub fn put(&mut self, id: &str, body: Value) -> Vec<Effect> {
        let update = Update { partial: true, create: true };
        let change = update_app(&self.view(), &cluster(), &PathId::new(id), &body, update).unwrap();
        let (answer, effects) = self.request(Request::Change(Change { force: true, ..change }));
        answer.unwrap();
        effects
    }

    /// Creates or changes a pod with a forced PUT.
    pub fn put_pod(&mut self, body: &Value) -> Vec<Effect> {
        let id = PathId::new(body["id"].as_str().unwrap());
        let change = update_pod(&self.view(), &cluster(), &id, body).unwrap();
        let (answer, effects) = self.request(Request::Change(Change { force: true, ..change }));
        answer.unwrap();
        effects
    }

    pub fn post(&mut self, body: Value) -> Result<Accepted, RequestError> {
        let change = create_app(&self.view(), &cluster(), &body).unwrap();
        self.request(Request::Change(change)).0
    }

    pub fn put_group(&mut self, body: Value) -> Result<Accepted, RequestError> {
        let change = update_group(&self.view(), &cluster(), None, &body).unwrap();
        self.request(Request::Change(change)).0
    }

    pub fn delete(&mut self, id: &str) -> Vec<Effect> {
        let change = delete_app(&self.view(), &PathId::new(id)).unwrap();
        self.request(Request::Change(Change { force: true, ..change })).1
    }

    /// Sends an offer for each text of resources, from agents `a0`, `a1` and so on in racks `r0` and `r1`.
    pub fn offer(&mut self, resources: &[&str]) -> Vec<Launch> {
        launches(&self.send_offers(resources))
    }

    pub fn send_offers(&mut self, resources: &[&str]) -> Vec<Effect> {
        let offers =
            resources.iter().enumerate().map(|(i, resources)| self.one_offer(i, resources)).collect();
        self.step(Event::Offers(offers))
    }

    pub fn one_offer(&mut self, agent: usize, resources: &str) -> Offer {
        self.last_offer += 1;
        let facts = Agent {
            id: AgentId::new(format!("a{agent}")),
            host: format!("a{agent}.example.org"),
            region: None,
            zone: None,
            attributes: [("rack".to_owned(), format!("r{}", agent % 2))].into(),
        };
        Offer {
            id: OfferId::new(format!("O{}", self.last_offer)),
            agent: Arc::new(facts),
            role: "*".to_owned(),
            resources: parse(resources, &Role::star()).unwrap(),
            maintenance: None,
        }
    }

    /// Offers enough resources for everything, and reports launched tasks as running.
    pub fn run_all(&mut self) -> Vec<Launch> {
        let plenty = "cpus:64;mem:64000;disk:64000;ports:[80-99,31000-32000]";
        let launches = self.offer(&[plenty; 4]);
        launches.iter().for_each(|launch| drop(self.report(&launch.id, TaskState::Running)));
        launches
    }

    /// Ends killed tasks and runs launched ones until the deployment is finished.
    pub fn finish_deployment(&mut self) {
        for _ in 0..5 {
            let stopping = |(id, instance): (&InstanceId, &Arc<InstanceState>)| {
                instance.record.is_stopping().then(|| id.clone())
            };
            let killed: Vec<InstanceId> = self.view().instances.iter().filter_map(stopping).collect();
            killed.iter().for_each(|id| drop(self.report(id, TaskState::Killed)));
            self.run_all();
        }
        assert!(!self.is_deploying());
    }

    /// Reports the state of all tasks of an instance: one for an app, and several for a pod.
    pub fn report(&mut self, instance: &InstanceId, state: TaskState) -> Vec<Effect> {
        let view = self.view();
        let Some(known) = view.instances.get(instance) else {
            return self.report_task(instance, None, state);
        };
        let containers =
            known.spec.tasks().map(|container| container.map(|container| container.name.as_str()));
        containers.flat_map(|container| self.report_task(instance, container, state)).collect()
    }

    /// Reports the state of a pod's container, or of an app's task.
    pub fn report_task(
        &mut self,
        instance: &InstanceId,
        container: Option<&str>,
        state: TaskState,
    ) -> Vec<Effect> {
        let task = instance.task_id_of(container);
        let status = Status { task, ..self.status(instance, state) };
        self.step(Event::Status(status))
    }

    /// The status that an agent sends for an app's task.
    pub fn status(&self, instance: &InstanceId, state: TaskState) -> Status {
        let agent = self.view().instances.get(instance).map(|known| known.record.agent.id.clone());
        Status {
            task: instance.task_id(),
            agent: agent.or_else(|| Some(AgentId::new("a0"))),
            state,
            is_agent_gone: false,
            is_interrupted: false,
            is_oom_kill: false,
            is_refused: false,
            post_start: None,
            facts: None,
            healthy: None,
            message: "as the test says".to_owned(),
            networks: Vec::new(),
            acknowledge: vec![1],
        }
    }

    pub fn check(&mut self, instance: &InstanceId, passed: bool) -> Vec<Effect> {
        let result = if passed { Ok(()) } else { Err("no answer".to_owned()) };
        self.step(Event::Check(CheckEvent::Health { instance: instance.clone(), check: 0, result }))
    }

    pub fn instances(&self, app: &str) -> Vec<InstanceId> {
        self.view().instances_of(&PathId::new(app)).map(|(id, _)| id.clone()).collect()
    }

    pub fn is_deploying(&self) -> bool {
        !self.view().deployments.is_empty()
    }
}

fn records_of(stored: &StoredState) -> Vec<(String, Vec<u8>)> {
    let StoredState { framework, groups, specs, apps, instances, reservations, survivors, .. } =
        stored.clone();
    let survivors = survivors.into_iter().map(|(task, agent)| RecordChange::Survivor(task, Some(agent)));
    let hosts =
        stored.volume_hosts.iter().map(|(id, hosts)| RecordChange::VolumeHosts(id.clone(), hosts.clone()));
    let framework = framework.into_iter().map(RecordChange::Framework);
    let groups = groups.into_iter().map(|(id, group)| RecordChange::Group(id, Some(group)));
    let specs = specs.into_iter().map(|((id, config), spec)| RecordChange::Spec(id, config, Some(spec)));
    let apps = apps.into_iter().map(|(id, app)| RecordChange::App(id, Some(Box::new(app))));
    let instances = instances.into_iter().map(|(id, i)| RecordChange::Instance(id, Some(Box::new(i))));
    let reservations = reservations
        .into_iter()
        .map(|(id, reservation)| RecordChange::Reservation(id, Some(reservation.into())));
    let all = framework.chain(groups).chain(specs).chain(apps).chain(instances).chain(reservations);
    let holds = stored.holds.iter().map(|(id, hold)| RecordChange::Hold(id.clone(), Some(hold.clone())));
    all.chain(holds)
        .chain(survivors)
        .chain(hosts)
        .map(|change| (change.key(), change.content().unwrap()))
        .collect()
}

/// The master's response to an order, with the state on each of its agents. Running pulls are at 41 %.
pub fn pull_response(order: PullOrder, holders: &[&str], state: impl Fn(&str) -> PullState) -> Event {
    let row = |agent: &AgentId| AgentPull {
        id: agent.to_string(),
        state: state(agent.as_str()),
        bytes: 41,
        total_bytes: 100,
        message: "no such tag".to_owned(),
        ..AgentPull::default()
    };
    let agents = order.agents.iter().map(row).collect();
    let holders = holders.iter().map(ToString::to_string).collect();
    Event::Check(CheckEvent::Pull(order.into(), PullResponse { agents, holders }))
}

pub fn launches(effects: &[Effect]) -> Vec<Launch> {
    let accepted = effects.iter().filter_map(|effect| match effect {
        Effect::Accept { launches, .. } => Some(launches.clone()),
        _ => None,
    });
    accepted.flatten().collect()
}

pub fn kills(effects: &[Effect]) -> Vec<InstanceId> {
    let killed = effects.iter().filter_map(|effect| match effect {
        Effect::Kill { task, .. } => InstanceId::of_task(task.as_str()),
        _ => None,
    });
    killed.collect()
}

/// Whether each report to the master says that its instance is ready.
pub fn reports(effects: &[Effect]) -> Vec<bool> {
    let report = |effect: &Effect| match effect {
        Effect::ReportReadiness { is_ready, .. } => Some(*is_ready),
        _ => None,
    };
    effects.iter().filter_map(report).collect()
}

/// Whether a deployment ended successfully; `None` if none ended.
pub fn ended(effects: &[Effect]) -> Option<bool> {
    effects.iter().find_map(|effect| match effect {
        Effect::Publish(notice) => match &notice.kind {
            NoticeKind::DeploymentEnded { result, .. } => Some(result.is_ok()),
            _ => None,
        },
        _ => None,
    })
}
