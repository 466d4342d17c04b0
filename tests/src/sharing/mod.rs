//! Simulates a master whose operators keep changing quota and weights, while schedulers of several roles hold, decline
//! and use offers. Registry writes are late or fail, masters die with writes under way, and agents stay away.
//!
//! Agents and schedulers are simple, and messages arrive at once. `check` has the invariants. `SIM_SEEDS` sets the
//! number of seeds, `SIM_SEED` selects one.

mod check;
mod operator;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use master::logic::{
    CallId, Effect, Event, LinkId, Offer, RegistryOperation, RegistryState, RoleTable, SchedulerAction,
    SchedulerEvent, State, StreamId, Subscription, TaskKey, WriteId,
};
use model::random::SeededRng;
use model::{AgentId, FrameworkId, Instant, OfferId, Resources, Role, TaskId};
use wire::link::{self, from_agent, from_master};
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;

use crate::clocks::{jumping, steady};
use crate::master_node::settings;
use crate::messages::{event_of, framework_info, launch, resources, task};
use crate::world::START;
use check::Counts;
use operator::Update;

const ROLES: [&str; 6] = ["*", "eng", "eng/a", "eng/b", "eng/b/x", "ops"];
const TOTALS: [&str; 4] = [
    "cpus:4;mem:1024;ports:[31000-31009]",
    "cpus:8;mem:512;disk:100",
    "cpus:3;mem:512;cpus(eng):2;mem(eng):128",
    "cpus:2;mem:256;cpus(eng/b):1;mem(ops):256",
];
const DEFAULT_SEEDS: u64 = 30;
const ACTIONS: usize = 300;

struct Host {
    total: Resources,
    id: Option<AgentId>,
    link: Option<LinkId>,
    tasks: Vec<v1::Task>,
}

struct Scheduler {
    info: v1::FrameworkInfo,
    roles: Vec<Role>,
    stream: Option<StreamId>,
    is_suppressed: bool,
    /// The end of its last filter.
    declined_until: Instant,
    offers: BTreeMap<OfferId, Offer>,
}

struct Cluster {
    random: SeededRng,
    now: Instant,
    master: State,
    registry: RegistryState,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    hosts: Vec<Host>,
    schedulers: Vec<Scheduler>,
    /// Quota and weights by the calls that were confirmed.
    confirmed: RoleTable,
    /// Calls of operators without an answer, oldest first.
    unanswered: Vec<(CallId, Vec<Update>)>,
    /// The last number of a link, stream, call or task.
    number: u64,
    counts: Counts,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let mut cluster = Cluster {
            random: SeededRng::new(seed),
            now: START,
            master: State::new(settings(0, 0), seed, steady(START)),
            registry: RegistryState::default(),
            writes: VecDeque::new(),
            hosts: Vec::new(),
            schedulers: Vec::new(),
            confirmed: RoleTable::new(),
            unanswered: Vec::new(),
            number: 0,
            counts: Counts::default(),
        };
        for _ in 0..3 + cluster.pick(4) {
            let total = resources(TOTALS[cluster.pick(TOTALS.len())]);
            cluster.hosts.push(Host { total, id: None, link: None, tasks: Vec::new() });
        }
        for name in ROLES {
            let mut info = framework_info(name, &[Capability::MultiRole, Capability::PartitionAware]);
            info.failover_timeout = Some(1e7);
            info.roles = vec![name.to_owned()];
            info.roles.extend(ROLES.get(cluster.pick(4 * ROLES.len())).map(|role| (*role).to_owned()));
            info.roles.dedup();
            let roles = info.roles.iter().map(|name| Role::new(name).unwrap()).collect();
            let (stream, is_suppressed, offers) = Default::default();
            cluster.schedulers.push(Scheduler {
                info,
                roles,
                stream,
                is_suppressed,
                declined_until: START,
                offers,
            });
        }
        cluster
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).unwrap()
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn run(&mut self) -> Result<(), String> {
        self.elect()?;
        for _ in 0..ACTIONS {
            let (host, scheduler) = (self.pick(self.hosts.len()), self.pick(self.schedulers.len()));
            match self.pick(100) {
                0..2 => self.elect()?,
                2..14 => self.change_roles()?,
                14..26 => self.finish_write()?,
                26..28 => self.disconnect_host(host)?,
                28..38 => (host..self.hosts.len()).try_for_each(|host| self.connect_host(host))?,
                38..46 => self.end_task(host)?,
                46 => self.disconnect_scheduler(scheduler)?,
                47..55 => (scheduler..self.schedulers.len()).try_for_each(|index| self.subscribe(index))?,
                55..80 => self.use_offer(scheduler)?,
                80..85 => self.suppress_or_revive(scheduler)?,
                85 => self.wait(Duration::from_secs([30, 30, 30, 700][scheduler % 4]))?,
                86..90 => self.wait(Duration::from_millis(700))?,
                _ => self.check_guarantees()?,
            }
        }
        self.elect()
    }

    /// Replaces the master. Some of its pending writes are still done.
    fn elect(&mut self) -> Result<(), String> {
        let done = self.pick(self.writes.len() + 1);
        for (_, change) in std::mem::take(&mut self.writes).iter().take(done) {
            self.registry.apply(change);
        }
        self.check_registry()?;
        self.registry.epoch += 1;
        let mut settings = settings(self.registry.epoch, self.registry.epoch);
        std::sync::Arc::make_mut(&mut settings.sharing).quota_for_subroles = true;
        self.master = State::new(settings, self.random.next_u64(), steady(self.now));
        self.hosts.iter_mut().for_each(|host| host.link = None);
        self.schedulers
            .iter_mut()
            .for_each(|scheduler| (scheduler.stream, scheduler.offers) = Default::default());
        self.step(Event::Elected(Box::new(self.registry.clone())))
    }

    /// Stores the oldest pending write. If it fails, it may be stored all the same.
    fn finish_write(&mut self) -> Result<(), String> {
        let Some((write_id, change)) = self.writes.front().cloned() else { return Ok(()) };
        if self.pick(25) == 0 {
            self.step(Event::Persisted { write_id, done: false })?;
            return self.elect();
        }
        self.writes.pop_front();
        self.registry.apply(&change);
        self.step(Event::Persisted { write_id, done: true })
    }

    fn wait(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        while let Some(due) = self.master.next_wakeup().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.step(Event::Tick)?;
        }
        self.now = end;
        Ok(())
    }

    fn step(&mut self, event: Event) -> Result<(), String> {
        let (mut effects, mut offered, mut pongs) = (Vec::new(), Vec::new(), Vec::new());
        self.master.step(jumping(self.now, 0), event, &mut effects);
        self.master.check_invariants()?;
        for effect in effects {
            match effect {
                Effect::Persist { write_id, change } => self.writes.push_back((write_id, change)),
                Effect::Answer { call, outcome } => self.on_answer(call, outcome.is_ok()),
                Effect::ToFramework { stream, event } => offered.extend(self.on_event(stream, event)),
                Effect::ToAgent { link, message } => match (*message, self.host_of(link)) {
                    (from_master::Body::Registered(it), Some(host)) => {
                        host.id = Some(AgentId::new(it.agent_id));
                    }
                    (from_master::Body::Ping(_), Some(_)) => pongs.push(link),
                    _ => {}
                },
                Effect::CloseLink { link } => {
                    self.host_of(link).into_iter().for_each(|host| host.link = None);
                }
                _ => {}
            }
        }
        self.check_master()?;
        self.check_limits(&offered)?;
        pongs.into_iter().try_for_each(|link| self.step(Event::Pong { link, problem: None }))
    }

    fn host_of(&mut self, link: LinkId) -> Option<&mut Host> {
        self.hosts.iter_mut().find(|host| host.link == Some(link))
    }

    /// Passes an event to a scheduler. Returns its new offers.
    fn on_event(&mut self, stream: StreamId, event: SchedulerEvent) -> Vec<Offer> {
        let scheduler = self.schedulers.iter_mut().find(|scheduler| scheduler.stream == Some(stream));
        match (event, scheduler) {
            (SchedulerEvent::Subscribed { framework }, Some(it)) => it.info.id = Some((&framework).into()),
            (SchedulerEvent::Rescind(offer), Some(it)) => drop(it.offers.remove(&offer)),
            (SchedulerEvent::Offers(offers), Some(it)) => {
                it.offers.extend(offers.iter().map(|out| (out.offer.id.clone(), out.offer.clone())));
                return offers.into_iter().map(|out| out.offer).collect();
            }
            _ => {}
        }
        Vec::new()
    }

    fn connect_host(&mut self, index: usize) -> Result<(), String> {
        let link = LinkId(self.next_number());
        let host = &mut self.hosts[index];
        if host.link.is_some() {
            return Ok(());
        }
        host.link = Some(link);
        let (id, resources) = (host.id.as_ref().map(Into::into), host.total.to_wire());
        let agent =
            Some(v1::AgentInfo { hostname: format!("host{index}"), id, resources, ..Default::default() });
        let (version, address, incarnation) =
            ("1.11.0".to_owned(), format!("10.0.0.{index}:5051"), "i".to_owned());
        let body = if host.id.is_none() {
            from_agent::Body::Register(link::Register {
                agent,
                version,
                address,
                incarnation,
                level: link::LEVEL,
                ..Default::default()
            })
        } else {
            let infos = self.schedulers.iter().map(|scheduler| scheduler.info.clone());
            let frameworks = infos.filter(|info| info.id.is_some()).collect();
            let tasks = host.tasks.clone();
            let message = link::Reregister {
                agent,
                version,
                address,
                incarnation,
                tasks,
                frameworks,
                level: link::LEVEL,
                ..Default::default()
            };
            from_agent::Body::Reregister(message)
        };
        self.step(event_of(link, body))
    }

    fn disconnect_host(&mut self, index: usize) -> Result<(), String> {
        self.hosts[index].link.take().map_or(Ok(()), |link| self.step(Event::LinkLost { link }))
    }

    /// Ends a task of an agent that is registered.
    fn end_task(&mut self, index: usize) -> Result<(), String> {
        let host = &mut self.hosts[index];
        let registered = host.id.as_ref().and_then(|id| self.master.agents.get(id)?.link);
        let Some((link, task)) = registered.and_then(|link| Some((link, host.tasks.pop()?))) else {
            return Ok(());
        };
        let state = v1::TaskState::TaskFinished.into();
        let (agent_id, uuid) = (Some(task.agent_id), Some(self.random.uuid().to_vec().into()));
        let status =
            Some(v1::TaskStatus { task_id: task.task_id, state, agent_id, uuid, ..Default::default() });
        let framework_id = task.framework_id.value;
        let message = link::Status { framework_id, status, latest_state: state, ..Default::default() };
        self.step(event_of(link, from_agent::Body::Status(message)))
    }

    fn subscribe(&mut self, index: usize) -> Result<(), String> {
        let stream = StreamId(self.next_number());
        let scheduler = &mut self.schedulers[index];
        if scheduler.stream.is_some() {
            return Ok(());
        }
        (scheduler.stream, scheduler.is_suppressed, scheduler.declined_until) = (Some(stream), false, START);
        let (caller, suppressed_roles, constraints) = Default::default();
        let (stream_token, info) = ("token".into(), Box::new(scheduler.info.clone()));
        self.step(Event::Subscribe {
            stream,
            stream_token,
            caller,
            subscription: Subscription { info, suppressed_roles, constraints },
        })
    }

    fn disconnect_scheduler(&mut self, index: usize) -> Result<(), String> {
        self.schedulers[index].offers.clear();
        self.schedulers[index].stream.take().map_or(Ok(()), |stream| self.step(Event::StreamLost { stream }))
    }

    fn call(&mut self, index: usize, action: SchedulerAction) -> Result<(), String> {
        let Some(framework) = self.schedulers[index].info.id.as_ref().map(FrameworkId::from) else {
            return Ok(());
        };
        let (call, stream_token) = (CallId(self.next_number()), Some("token".to_owned()));
        self.step(Event::Scheduler { call, framework, caller: Default::default(), stream_token, action })
    }

    fn suppress_or_revive(&mut self, index: usize) -> Result<(), String> {
        let is_suppressed = self.pick(3) == 0;
        self.schedulers[index].is_suppressed = is_suppressed;
        let roles = Vec::new();
        self.call(
            index,
            if is_suppressed {
                SchedulerAction::Suppress { roles }
            } else {
                SchedulerAction::Revive { roles }
            },
        )
    }

    /// Declines the oldest offer of a scheduler, or launches a task with some of its unreserved resources.
    fn use_offer(&mut self, index: usize) -> Result<(), String> {
        let Some((id, offer)) = self.schedulers[index].offers.pop_first() else { return Ok(()) };
        let seconds = [0, 0, 0, 3][self.pick(4)];
        let until = &mut self.schedulers[index].declined_until;
        *until = (self.now + Duration::from_secs(seconds)).max(*until);
        let (offers, refuse_seconds) = (vec![id], Some(seconds as f64));
        let wanted = resources("cpus:1;mem:64").allocated_to(Some(&offer.role));
        if !offer.resources.contains(&wanted) || self.pick(2) == 0 {
            return self.call(index, SchedulerAction::Decline { offers, refuse_seconds });
        }
        let id = TaskId::new(format!("t{}", self.next_number()));
        let mut info = task(id.as_str(), &offer.agent, 1000, 64);
        info.resources = wanted.to_wire();
        let host = self.hosts.iter_mut().find(|host| host.id.as_ref() == Some(&offer.agent));
        host.ok_or("an offer of an unknown agent")?.tasks.push(v1::Task {
            task_id: info.task_id.clone(),
            framework_id: (&offer.framework).into(),
            agent_id: info.agent_id.clone(),
            state: v1::TaskState::TaskRunning.into(),
            resources: info.resources.clone(),
            ..Default::default()
        });
        self.call(
            index,
            SchedulerAction::Accept { offers, operations: vec![launch(vec![info])], refuse_seconds },
        )?;
        let is_launched = self.master.tasks.contains(&TaskKey::new(&offer.framework, id.clone()));
        is_launched.then_some(()).ok_or(format!("task {id} was refused"))
    }
}

/// In this seed guarantees lack resources twice, the second time less than the first.
#[test]
fn offers_are_rescinded_for_each_new_shortage() {
    assert_eq!(Cluster::new(7_601_172).run(), Ok(()));
}

#[test]
fn quota_holds_under_registry_and_master_faults() {
    let seeds = crate::seeds::selected(DEFAULT_SEEDS);
    let mut counts = Counts::default();
    for seed in seeds.clone() {
        let mut cluster = Cluster { counts, ..Cluster::new(seed) };
        if let Err(why) = cluster.run() {
            for host in &cluster.hosts {
                println!("agent {:?}, {:?}: {} of {}", host.id, host.link, host.used(), host.total);
            }
            for offer in cluster.schedulers.iter().flat_map(|scheduler| scheduler.offers.values()) {
                println!("offer {} on {}: {}", offer.id, offer.agent, offer.resources);
            }
            panic!("SIM_SEED={seed}: {why}\nquota and weights: {:#?}", cluster.confirmed);
        }
        counts = cluster.counts;
    }
    println!("{counts:?}");
    assert!(seeds.count() < 20 || counts.has_all(), "too little happened: {counts:?}");
}
