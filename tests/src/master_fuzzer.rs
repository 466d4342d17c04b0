//! Fuzzes the master's logic with random calls and link messages. Their ids are outdated, foreign, repeated or
//! invented. No message may break the master's invariants or stop it.

use std::time::Duration;

use master::logic::{
    AgentRegistration, AgentReport, CallId, Effect, Event, LaunchId, LinkId, NetworkAction, NewNetwork,
    OperatorAction, ReportedExecutor, ReportedTask, SchedulerAction, SchedulerEvent, State, StreamId,
    Subscription, WriteId,
};
use model::overview::OverlayNetwork;
use model::problems::Unreadiness;
use model::random::{SeededRng, uuid_text};
use model::{AgentId, ExecutorId, FrameworkId, Instant, OfferId, TaskId, TaskState, Timestamp};
use wire::link::{NetworkNeed, NetworkNeeds};
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status;
use wire::v1::executor_info::Type as ExecutorType;
use wire::v1::framework_info::capability::Type as Capability;

use crate::clocks::{jumping, steady};
use crate::maintenance;
use crate::master_node::settings;
use crate::messages::{discovery, framework_info, launch, resources, task};
use crate::script_launch::executor_info;
use crate::subscriber_checker::SubscriberChecker;

/// Number of random steps in each run.
const STEPS_PER_RUN: u64 = 15_000;
/// Number of ids of each kind. It is small, so that messages often refer to the same ones.
const ID_COUNT: u64 = 6;

struct MasterFuzzer {
    state: State,
    now: Instant,
    random: SeededRng,
    calls: u64,
    offers: Vec<OfferId>,
    writes: Vec<WriteId>,
    answers: u64,
    /// Checks the events for operators, who all receive the same.
    subscriber_checker: SubscriberChecker,
}

impl MasterFuzzer {
    fn new(seed: u64) -> MasterFuzzer {
        let now = Instant::from_micros(1_700_000_000_000_000);
        let mut settings = settings(1, 1);
        settings.max_completed_tasks = 3;
        settings.max_completed_frameworks = 2;
        settings.max_unreachable_tasks = 3;
        settings.offer_timeout = Some(Duration::from_secs(20));
        settings.max_operator_subscribers = 2;
        settings.agent_removal_interval = seed.is_multiple_of(2).then_some(Duration::from_secs(7));
        let mut fuzzer = MasterFuzzer {
            state: State::new(settings, seed, steady(now)),
            now,
            random: SeededRng::new(seed),
            calls: 0,
            offers: Vec::new(),
            writes: Vec::new(),
            answers: 0,
            subscriber_checker: SubscriberChecker::default(),
        };
        fuzzer.step(Event::Elected(Box::default()));
        fuzzer
    }

    fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.state.step(jumping(self.now, 0), event, &mut out);
        for effect in out {
            match effect {
                Effect::ToOperators(event) | Effect::ToOperator { event, .. } => {
                    if let Err(why) = self.subscriber_checker.apply(&event, &self.state) {
                        panic!("an operator receives {event:?}: {why}");
                    }
                }
                Effect::Persist { write_id, .. } => self.writes.push(write_id),
                Effect::Answer { .. } => self.answers += 1,
                Effect::ToFramework { event: SchedulerEvent::Offers(offers), .. } => {
                    self.offers.extend(offers.into_iter().map(|offer| offer.offer.id));
                }
                Effect::ToFramework { event: SchedulerEvent::InverseOffers(offers), .. } => {
                    self.offers.extend(offers.into_iter().map(|offer| offer.id));
                }
                _ => {}
            }
        }
        let surplus = self.offers.len().saturating_sub(40);
        self.offers.drain(..surplus);
    }

    fn reset_subscriber_checker(&mut self) -> Result<(), String> {
        self.subscriber_checker = SubscriberChecker::default();
        Ok(())
    }

    fn small_number(&mut self) -> u64 {
        self.random.below(ID_COUNT)
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn agent(&mut self) -> AgentId {
        let number = self.random.below(ID_COUNT * 2);
        AgentId::new(format!("m1-S{number}"))
    }

    fn framework(&mut self) -> FrameworkId {
        let number = self.small_number();
        FrameworkId::new(format!("m1-{number:04}"))
    }

    fn task(&mut self) -> TaskId {
        TaskId::new(format!("t{}", self.small_number()))
    }

    fn offer(&mut self) -> OfferId {
        let count = self.offers.len() as u64;
        match usize::try_from(self.random.below(count + 1)) {
            Ok(at) if at < self.offers.len() => self.offers[at].clone(),
            _ => OfferId::from("made up"),
        }
    }

    fn state_of_task(&mut self) -> TaskState {
        TaskState::ALL[usize::try_from(self.random.below(14)).expect("small")]
    }

    fn link(&mut self) -> LinkId {
        LinkId(self.small_number())
    }

    fn registration(&mut self) -> AgentRegistration {
        let total = ["cpus:8;mem:8192", "cpus:8;mem:8192;gpus:1", "cpus:7;mem:8192;ports:[1-9]"]
            .map(|total| format!("{total};disk:1000"));
        let total = resources(&total[usize::try_from(self.random.below(3)).expect("small")]);
        let number = self.small_number();
        AgentRegistration {
            version: if self.chance(3) { "x".to_owned() } else { "1.0.0".to_owned() },
            info: v1::AgentInfo {
                hostname: format!("h{}", if self.chance(90) { 0 } else { number }),
                resources: total.to_wire(),
                ..Default::default()
            },
            total,
            address: format!("10.0.0.1:{number}"),
            is_located: self.chance(10),
            capabilities: Vec::new(),
            level: if self.chance(90) { wire::link::LEVEL } else { self.random.below(5) as u32 },
            release: String::new(),
            proof: Default::default(),
            problem: self.chance(5).then(|| Unreadiness::new("full")),
            incarnation: format!("{}", self.random.below(2)),
        }
    }

    /// Labels for VIPs, which some tasks have.
    fn discovery(&mut self) -> Option<v1::DiscoveryInfo> {
        let labels = ["/web:80", "/web:81", "11.0.0.1:80", "10.0.0.1:80", "[fd01::1]:80", "web"];
        let label = labels.get(usize::try_from(self.random.below(12)).expect("small"))?;
        Some(discovery(label, u32::try_from(self.small_number()).expect("small")))
    }

    fn reported(&mut self, agent: &AgentId) -> (ReportedTask, v1::FrameworkInfo) {
        let (framework, id) = (self.framework(), self.task());
        let uses = resources("cpus:0.1;mem:10").allocated_to(Some(&model::Role::star()));
        let mut message = v1::Task {
            task_id: (&id).into(),
            framework_id: (&framework).into(),
            agent_id: agent.into(),
            resources: uses.to_wire(),
            discovery: self.discovery().map(Box::new),
            ..Default::default()
        };
        message.set_state(self.state_of_task().into());
        let unacknowledged = self.chance(50).then(|| self.state_of_task());
        let mut info = framework_info("f", &[]);
        info.id = if self.chance(95) { Some((&framework).into()) } else { None };
        (ReportedTask::new(message, self.launch_id(), uses, unacknowledged), info)
    }

    fn executor(&mut self) -> ExecutorId {
        ExecutorId::new(format!("e{}", self.random.below(2)))
    }

    fn reported_executor(&mut self) -> ReportedExecutor {
        let (framework, id) = (self.framework(), self.executor());
        let resources = resources("cpus:0.1;mem:32;disk:1").allocated_to(Some(&model::Role::star()));
        let info = executor_info(&framework, id.as_str(), ExecutorType::Default, &[]);
        ReportedExecutor { framework, id, info, resources }
    }

    /// The id of a launch that the master knows, or another one.
    fn launch_id(&mut self) -> Option<LaunchId> {
        let known: Vec<LaunchId> = self.state.tasks.values().filter_map(|task| task.launch).collect();
        match self.random.below(10) {
            0 => None,
            1 => LaunchId::parse(&uuid_text(&self.random.uuid())),
            at => known.get(usize::try_from(at).expect("small") % known.len().max(1)).copied(),
        }
    }

    /// A LAUNCH of tasks or, sometimes, a LAUNCH_GROUP or a LAUNCH into an executor.
    fn launch(&mut self, framework: &FrameworkId, mut tasks: Vec<v1::TaskInfo>) -> v1::offer::Operation {
        let (kind, executor) = (self.random.below(4), self.executor());
        if kind < 2 {
            return launch(tasks);
        }
        let executor = format!("{executor}/cpus:0.1;mem:32;disk:1");
        if kind == 2 {
            let info = executor_info(framework, &executor, ExecutorType::Custom, &[]);
            for task in &mut tasks {
                (task.command, task.executor) = (None, Some(info.clone()));
            }
            return launch(tasks);
        }
        let mut operation = v1::offer::Operation::default();
        operation.set_type(v1::offer::operation::Type::LaunchGroup);
        operation.launch_group = Some(v1::offer::operation::LaunchGroup {
            executor: executor_info(framework, &executor, ExecutorType::Default, &[]),
            task_group: v1::TaskGroupInfo { tasks },
        });
        operation
    }

    fn link_event(&mut self) -> Event {
        let link = self.link();
        match self.random.below(16) {
            0 | 1 => Event::AgentRegisters { link, registration: Box::new(self.registration()) },
            2..5 => {
                let agent = self.agent();
                let count = self.random.below(4);
                let (tasks, infos): (Vec<_>, Vec<_>) = (0..count).map(|_| self.reported(&agent)).unzip();
                let report = AgentReport {
                    registration: self.registration(),
                    tasks,
                    executors: (0..self.random.below(3)).map(|_| self.reported_executor()).collect(),
                    frameworks: infos.into_iter().map(Into::into).collect(),
                    completed: (0..self.random.below(3)).map(|_| self.reported(&agent).0).collect(),
                    operations: Vec::new(),
                };
                Event::AgentReregisters { link, agent, report: report.into() }
            }
            5 => Event::AgentUnregisters { link },
            6..9 => {
                let mut status = v1::TaskStatus { task_id: (&self.task()).into(), ..Default::default() };
                status.set_state(self.state_of_task().into());
                status.uuid = self.chance(90).then(|| vec![1; 16].into());
                status.healthy = self.chance(20).then(|| self.chance(50));
                let (framework, latest_state) = (self.framework(), self.state_of_task());
                Event::TaskUpdate {
                    link,
                    framework,
                    launch: self.launch_id(),
                    status: Box::new(status),
                    latest_state,
                    end_reason: None,
                }
            }
            9 if self.chance(30) => {
                let since = self.chance(50).then_some(Timestamp::ZERO);
                Event::LinkSilence { link, since }
            }
            9 => Event::Pong { link, problem: self.chance(10).then(|| Unreadiness::new("full")) },
            10 => {
                let agent = self.agent();
                let completed = (0..self.random.below(3)).map(|_| self.reported(&agent).0).collect();
                Event::AgentHistory { link, agent, completed }
            }
            11 => {
                let status = [None, Some(0), Some(9)][usize::try_from(self.random.below(3)).expect("small")];
                Event::ExecutorEnded { link, framework: self.framework(), executor: self.executor(), status }
            }
            12 => {
                let (framework, executor) = (self.framework(), self.executor());
                Event::ExecutorMessage { link, framework, executor, data: vec![1].into() }
            }
            13 => Event::NetworkNeeds { link, needs: Box::new(self.network_needs()) },
            _ => Event::LinkLost { link },
        }
    }

    /// Needs in networks that exist or not, with addresses that are free or not.
    fn network_needs(&mut self) -> NetworkNeeds {
        let need = |fuzzer: &mut MasterFuzzer| NetworkNeed {
            network: format!("n{}", fuzzer.random.below(3)),
            addresses: u32::try_from(fuzzer.random.below(12)).expect("small"),
            chosen: (0..fuzzer.random.below(3))
                .map(|_| format!("10.0.0.{}", fuzzer.random.below(20)))
                .collect(),
        };
        NetworkNeeds {
            sequence: self.random.below(5),
            networks: (0..self.random.below(3)).map(|_| need(self)).collect(),
            endpoint: format!("10.9.0.{}:4789", self.random.below(3)),
            ..NetworkNeeds::default()
        }
    }

    fn network_action(&mut self) -> NetworkAction {
        let name = format!("n{}", self.random.below(3));
        if self.chance(30) {
            return NetworkAction::Remove(name);
        }
        let subnet = if self.chance(80) { "10.0.0.0/28" } else { "10.0.0.0/24" }.to_owned();
        let network = OverlayNetwork { name, subnet, ..Default::default() };
        NetworkAction::Create(Box::new(NewNetwork::parse(&network).expect("a valid network")))
    }

    fn scheduler_event(&mut self) -> Event {
        let stream = StreamId(self.small_number());
        match self.random.below(20) {
            0 => Event::StreamLost { stream },
            3 => {
                // Operators have streams of their own.
                let stream = StreamId(1000 + stream.0);
                self.step(Event::StreamLost { stream });
                Event::Watch { stream, caller: Default::default() }
            }
            1 | 2 => {
                let capabilities: &[Capability] = if self.chance(50) {
                    &[Capability::PartitionAware, Capability::GpuResources]
                } else {
                    &[]
                };
                let mut info = framework_info("f", capabilities);
                info.id = if self.chance(70) { Some((&self.framework()).into()) } else { None };
                info.checkpoint = Some(self.chance(50));
                info.failover_timeout = [None, Some(30.0), Some(-1.0), Some(f64::NAN)]
                    [usize::try_from(self.random.below(4)).expect("small")];
                let stream_token = format!("token-{}", stream.0).into();
                // A stream's number is not reused while the stream is open.
                self.step(Event::StreamLost { stream });
                Event::Subscribe {
                    stream,
                    stream_token,
                    caller: Default::default(),
                    subscription: Subscription {
                        constraints: None,
                        info: Box::new(info),
                        suppressed_roles: Vec::new(),
                    },
                }
            }
            _ => {
                self.calls += 1;
                let (framework, token) = (self.framework(), self.small_number());
                let stream_token = self.chance(95).then(|| {
                    let current_token =
                        self.state.frameworks.get(&framework).and_then(|row| row.stream_token.clone());
                    current_token.map_or_else(|| format!("token-{token}"), |token| token.to_string())
                });
                Event::Scheduler {
                    call: CallId(self.calls),
                    framework,
                    caller: Default::default(),
                    stream_token,
                    action: self.action(),
                }
            }
        }
    }

    fn action(&mut self) -> SchedulerAction {
        let refuse_seconds = [None, Some(0.0), Some(f64::NAN), Some(1e300), Some(-1.0), Some(2.0)]
            [usize::try_from(self.random.below(6)).expect("small")];
        match self.random.below(100) {
            0 => SchedulerAction::Teardown,
            1..40 => {
                let count = self.random.below(3);
                let offers: Vec<_> = (0..count).map(|_| self.offer()).collect();
                let known = offers.first().and_then(|id| self.state.offers.get(id));
                let known = known.map(|offer| (offer.agent.clone(), offer.framework.clone()));
                let (agent, framework) = known.unwrap_or_else(|| (self.agent(), self.framework()));
                let cpus =
                    [100, 0, -5, 4000, 1_000_000][usize::try_from(self.random.below(5)).expect("small")];
                let number = self.random.below(3);
                let new_task = |_| {
                    let discovery = self.discovery();
                    v1::TaskInfo { discovery, ..task(self.task().as_str(), &agent, cpus, 64) }
                };
                let tasks = (0..number).map(new_task).collect();
                SchedulerAction::Accept {
                    offers,
                    operations: vec![self.launch(&framework, tasks)],
                    refuse_seconds,
                }
            }
            40..43 => SchedulerAction::AnswerInverseOffers {
                offers: vec![self.offer()],
                answer: Status::Accept,
                refuse_seconds,
            },
            43..55 => SchedulerAction::Decline { offers: vec![self.offer(), self.offer()], refuse_seconds },
            55..60 => SchedulerAction::Revive { roles: Vec::new() },
            60..63 => SchedulerAction::Suppress { roles: vec!["*".to_owned()] },
            63..75 => {
                let agent = self.chance(50).then(|| self.agent());
                SchedulerAction::Kill { task: self.task(), agent, grace: None }
            }
            75..77 => {
                let capabilities: &[Capability] =
                    if self.chance(50) { &[Capability::PartitionAware] } else { &[] };
                let mut info = framework_info("f", capabilities);
                info.checkpoint = Some(self.chance(50));
                info.role = Some(if self.chance(50) { "*" } else { "other" }.to_owned());
                let suppressed_roles = if self.chance(30) { vec!["*".to_owned()] } else { Vec::new() };
                SchedulerAction::UpdateFramework(Subscription {
                    constraints: None,
                    info: Box::new(info),
                    suppressed_roles,
                })
            }
            77 => {
                let (agent, executor) = (self.agent(), self.executor());
                SchedulerAction::Message { agent, executor, data: vec![1] }
            }
            78 => {
                let custom_executor = self.chance(50).then(|| self.executor());
                let executor = custom_executor.unwrap_or_else(|| self.task().as_str().into());
                SchedulerAction::Shutdown { agent: self.agent(), executor }
            }
            79 => {
                let operation = v1::scheduler::call::reconcile_operations::Operation {
                    operation_id: v1::OperationId { value: "o".to_owned() },
                    agent_id: Some((&self.agent()).into()),
                    resource_provider_id: None,
                };
                SchedulerAction::ReconcileOperations { operations: vec![operation] }
            }
            80..90 => {
                SchedulerAction::Acknowledge { agent: self.agent(), task: self.task(), uuid: vec![1; 16] }
            }
            _ => {
                let count = self.random.below(4);
                let random_task =
                    |fuzzer: &mut MasterFuzzer| (fuzzer.task(), fuzzer.chance(50).then(|| fuzzer.agent()));
                SchedulerAction::Reconcile { tasks: (0..count).map(|_| random_task(self)).collect() }
            }
        }
    }

    fn random_event(&mut self) -> Event {
        match self.random.below(100) {
            0..40 => self.link_event(),
            40..80 => self.scheduler_event(),
            80..90 if !self.writes.is_empty() => {
                let at = usize::try_from(self.random.below(self.writes.len() as u64)).expect("small");
                Event::Persisted { write_id: self.writes.swap_remove(at), done: true }
            }
            91 => {
                self.calls += 1;
                let (agent, down) = (self.agent(), self.state.maintenance.schedule.down_machines());
                let machine = maintenance::machine(&format!("h{}", self.random.below(3)), "10.0.0.1:1");
                let action = maintenance::random_action(&mut self.random, (agent, machine), down);
                let action = OperatorAction::Maintenance(action);
                Event::Operator { call: CallId(self.calls), caller: Default::default(), action }
            }
            90 => {
                self.calls += 1;
                let action = match self.random.below(10) {
                    0 | 1 => OperatorAction::Teardown { framework: self.framework() },
                    2..5 => OperatorAction::Network(self.network_action()),
                    _ => OperatorAction::MarkAgentGone { agent: self.agent() },
                };
                Event::Operator { call: CallId(self.calls), caller: Default::default(), action }
            }
            _ => {
                let limit = if self.chance(5) { 100_000 } else { 2_000 };
                self.now = self.now + Duration::from_millis(self.random.below(limit));
                Event::Tick
            }
        }
    }
}

#[test]
fn random_messages_do_not_break_the_master() {
    // `SIM_FUZZ_RUNS` sets the number of runs.
    let default_runs = if testkit::is_soak() { 4 } else { 2 };
    let runs = std::env::var("SIM_FUZZ_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(default_runs);
    for seed in 0..runs {
        let mut fuzzer = MasterFuzzer::new(seed);
        let mut busy = 0;
        for number in 0..STEPS_PER_RUN {
            let event = fuzzer.random_event();
            let description = event.clone();
            fuzzer.step(event);
            busy += u64::from(!fuzzer.state.tasks.is_empty());
            // No events are sent without subscribers.
            let has_subscribers = fuzzer.state.operator_subscribers() > 0;
            let checked = if has_subscribers {
                fuzzer.subscriber_checker.check_state(&fuzzer.state)
            } else {
                fuzzer.reset_subscriber_checker()
            };
            if let Err(why) = fuzzer.state.check_invariants().and(checked) {
                panic!("seed {seed}, step {number}: {why}\nafter {description:?}");
            }
        }
        assert!(
            busy > STEPS_PER_RUN / 50,
            "seed {seed}: hardly ever a task, so little was tried ({busy} steps)"
        );
    }
}
