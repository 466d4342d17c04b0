//! Named volumes under the real master and the schedulers' copy of its records, with hosts that model their disks.
//!
//! Each task appends a line to a volume, and must find all earlier lines there. Messages and registry writes are late
//! or lost. Hosts fail, are renamed, readdressed, reinstalled, reverted or get a new agent id, and disks are unmounted. The master
//! fails over, or is restored from an old backup. Some launches ignore the placement rule. When the faults stop, every
//! volume must be usable again. `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

mod clock_jumps;
mod host;
mod lines;
mod mount_points;
mod operations;
mod protection;
mod replacements;
mod restores;
mod reverts;
mod room;
mod unmounted;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use master::logic::{
    CallId, Effect, Event, ForgottenVolume, LinkId, MOVES_TASKS_LABEL, OperatorAction, RegistryOperation,
    RegistryState, SchedulerAction, SchedulerEvent, Settings, State, StreamId, Subscription, WriteId,
};
use model::named_volumes::NamedVolume;
use model::random::SeededRng;
use model::replicas::{self, ReplicaUpdate};
use model::volumes::{Terms, VolumeUpdate, WATCH_LABEL};
use model::{FrameworkId, Instant, Moment, OfferId, Role, resources};
use scheduling::{Agent, KnownVolumes};
use security::access::PATH_LABEL;
use wire::v1;

use crate::{master_node, messages};
use host::Host;

const HOSTS: usize = 3;
const VOLUMES: usize = 6;
const STEPS: usize = 400;
const DEFAULT_SEEDS: u64 = 20;
const FRAMEWORK: &str = "scheduler";

struct Cluster {
    random: SeededRng,
    now: Instant,
    /// The seconds by which the wall clock is ahead.
    clock_error: i64,
    /// The source of ids.
    count: u64,
    master: State,
    registry: RegistryState,
    backup: RegistryState,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    known: KnownVolumes,
    hosts: Vec<Host>,
    /// The number of lines that were written to each volume.
    lines: BTreeMap<String, u64>,
    /// Whether the next leader is one of `tepui server`.
    is_server: bool,
    /// Whether the tasks with volumes are one replica, which the master records.
    has_replica: bool,
}

impl Cluster {
    fn new(seed: u64, checks_ids: bool) -> Cluster {
        Cluster {
            random: SeededRng::new(seed),
            now: Instant::ZERO,
            clock_error: 0,
            count: 0,
            master: State::new(master_node::settings(0, 0), seed, Moment::ZERO),
            registry: RegistryState::default(),
            backup: RegistryState::default(),
            writes: VecDeque::new(),
            known: KnownVolumes::default(),
            hosts: (0..HOSTS).map(|index| Host::new(index, checks_ids)).collect(),
            lines: BTreeMap::new(),
            is_server: false,
            has_replica: false,
        }
    }

    fn clocks(&self) -> Moment {
        crate::clocks::wrong(self.now, self.clock_error)
    }

    fn pick(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.master.step(self.clocks(), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Persist { write_id, change } => self.writes.push_back((write_id, change)),
                Effect::ToAgent { link, message } => {
                    if let Some(host) = self.hosts.iter_mut().find(|host| host.link == Some(link)) {
                        host.inbox.push_back(*message);
                    }
                }
                Effect::CloseLink { link } => {
                    if let Some(index) = self.hosts.iter().position(|host| host.link == Some(link)) {
                        self.disconnect(index);
                    }
                }
                Effect::ToFramework { event: SchedulerEvent::Message(message), .. }
                    if ReplicaUpdate::from_message(&message).is_none() =>
                {
                    self.known.apply(VolumeUpdate::from_message(&message).expect("there are no executors"));
                }
                _ => {}
            }
        }
    }

    /// Starts a new leader. The writes of the previous one are lost.
    fn elect(&mut self) {
        (0..HOSTS).for_each(|index| self.disconnect(index));
        self.writes.clear();
        let term = self.next();
        // The hosts answer no pings.
        let settings = Settings {
            agent_ping_timeout: Duration::from_secs(86_400),
            backup_purge_delay: Duration::from_secs(3 * 86_400),
            server_ports: self.is_server.then(Default::default),
            ..master_node::settings(term, term)
        };
        self.master = State::new(settings, self.random.next_u64(), self.clocks());
        self.step(Event::Elected(self.registry.clone().into()));
        self.subscribe(StreamId(term));
    }

    /// Starts a new scheduler.
    fn subscribe(&mut self, stream: StreamId) {
        self.known = KnownVolumes::default();
        let mut labels = vec![(WATCH_LABEL, "*"), (MOVES_TASKS_LABEL, "true")];
        if self.has_replica {
            labels.push((replicas::WATCH_LABEL, "true"));
        }

        let info = v1::FrameworkInfo {
            id: Some((&FrameworkId::from(FRAMEWORK)).into()),
            name: FRAMEWORK.to_owned(),
            user: "u".to_owned(),
            checkpoint: Some(true),
            labels: sdk::launch::labels(labels),
            ..Default::default()
        };
        let subscription =
            Subscription { info: info.into(), suppressed_roles: Vec::new(), constraints: None };
        self.step(Event::Subscribe {
            stream,
            stream_token: "t".into(),
            caller: Default::default(),
            subscription,
        });
    }

    fn restore(&mut self) {
        self.registry = self.backup.clone();
        self.registry.volumes.unlisted = None;
        Arc::make_mut(&mut self.registry.grants)
            .mark_restored(1 + self.now.micros().unsigned_abs() / 1_000_000);
        self.elect();
    }

    fn connect(&mut self, index: usize) {
        let link = LinkId(self.next());
        self.hosts[index].connect(link);
    }

    fn disconnect(&mut self, index: usize) {
        if let Some(link) = self.hosts[index].disconnect() {
            self.step(Event::LinkLost { link });
        }
    }

    fn store(&mut self) {
        if let Some((write_id, change)) = self.writes.pop_front() {
            self.registry.apply(&change);
            self.step(Event::Persisted { write_id, done: true });
        }
    }

    /// Delivers one message in each direction.
    fn deliver(&mut self, index: usize) -> Result<(), String> {
        let host = &mut self.hosts[index];
        if let Some((link, message)) = host.link.zip(host.outbox.pop_front()) {
            self.step(messages::event_of(link, message));
        }
        self.hosts[index].receive(&mut self.lines)
    }

    /// Connects all hosts, and delivers everything.
    fn settle(&mut self) -> Result<(), String> {
        while !self.writes.is_empty() || !self.hosts.iter().all(Host::is_idle) {
            self.store();
            for index in 0..HOSTS {
                self.connect(index);
                self.deliver(index)?;
            }
        }
        Ok(())
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.known.expire(self.now);
        self.step(Event::Tick);
    }

    fn launch(&mut self, volume: usize, follows_rule: bool) {
        self.launch_task(volume, follows_rule, false);
    }

    fn launch_task(&mut self, volume: usize, follows_rule: bool, keeps_running: bool) {
        let workload = if self.has_replica { room::APP.to_owned() } else { format!("/app{}", self.pick(2)) };
        self.launch_workload(workload, volume, follows_rule, keeps_running);
    }

    fn launch_workload(&mut self, workload: String, volume: usize, follows_rule: bool, keeps_running: bool) {
        self.pass(1);
        let named = NamedVolume::new(&format!("v{volume}")).expect("a valid name");
        let demand = self.known.map.demand(&workload, "*", std::slice::from_ref(&named), Terms::single());
        let placement = self.known.map.place(&demand);
        let mut offers: Vec<_> = self.master.offers.values().cloned().collect();
        offers.retain(|offer| {
            !follows_rule || placement.as_ref().is_ok_and(|placement| placement.allows(offer.agent.as_str()))
        });
        self.random.shuffle(&mut offers);
        let Some(agent) = offers.first().map(|offer| offer.agent.clone()) else { return };
        if follows_rule {
            self.known.assume(self.now, &demand, &Agent::new(agent.clone(), String::new()));
        }
        let mut task = v1::TaskInfo {
            name: format!("/v{volume}"),
            task_id: v1::TaskId {
                value: format!("{}{}", if keeps_running { host::WRITER } else { "t" }, self.next()),
            },
            agent_id: (&agent).into(),
            resources: resources::parse("cpus:0.1;mem:32", &Role::star()).expect("valid resources").to_wire(),
            command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
            container: Some(v1::ContainerInfo {
                r#type: v1::container_info::Type::Mesos.into(),
                volumes: vec![named.to_wire("/data", v1::volume::Mode::Rw)],
                ..Default::default()
            }),
            labels: sdk::launch::labels(
                demand.label().into_iter().chain([(PATH_LABEL.to_owned(), workload)]),
            ),
            ..Default::default()
        };
        if self.has_replica {
            task.labels.get_or_insert_default().labels.push(room::replica_label());
        }

        offers.retain(|offer| offer.agent == agent);
        self.accept(offers.iter().map(|offer| offer.id.clone()).collect(), task);
    }

    fn accept(&mut self, offers: Vec<OfferId>, task: v1::TaskInfo) {
        let action = SchedulerAction::Accept {
            offers,
            operations: vec![sdk::launch::launch_tasks(vec![task])],
            refuse_seconds: Some(0.0),
        };
        let stream_token = Some("t".to_owned());
        self.step(Event::Scheduler {
            call: CallId(0),
            framework: FRAMEWORK.into(),
            caller: Box::default(),
            stream_token,
            action,
        });
    }

    fn operate(&mut self, action: OperatorAction) {
        self.step(Event::Operator { call: CallId(0), caller: Default::default(), action });
    }

    /// Does what the list of problems advises: mounts disks, removes former agents, forgets destroyed volumes, and
    /// restores or accepts reverted ones.
    fn repair(&mut self) -> Result<(), String> {
        self.hosts.iter_mut().for_each(|host| host.mount(true));
        self.settle()?;
        let members = self.registry.admitted.keys().chain(self.registry.unreachable.keys());
        let former: Vec<_> = members
            .filter(|id| self.hosts.iter().all(|host| host.id.as_ref() != Some(*id)))
            .cloned()
            .collect();
        former.into_iter().for_each(|agent| self.operate(OperatorAction::MarkAgentGone { agent }));
        self.settle()?;
        for record in self.master.volumes.map.clone().all().filter(|record| record.is_lost()) {
            let path = record.path.clone();
            if !self.hosts.iter().any(|host| host.has(&path)) {
                self.lines.remove(&path);
            }
            let volume = ForgottenVolume { path, id: record.id.clone(), agent_id: record.agent_id.clone() };
            self.operate(OperatorAction::ForgetVolume(volume.into()));
        }
        self.settle()?;
        self.decide_about_reverts()
    }

    /// A fault that takes a reboot or an operator, and so comes after the last reports have arrived.
    fn slow_fault(&mut self, index: usize) -> Result<(), String> {
        self.settle()?;
        match self.pick(11) {
            0 | 1 => self.hosts[index].mount(false),
            2 => self.repair()?,
            3 => self.backup = self.registry.clone(),
            4 => {
                self.repair()?;
                self.restore();
            }
            5 => {
                if let Some(path) = self.hosts[index].delete_volume() {
                    self.lines.remove(&path);
                }
                self.settle()?;
            }
            6 => self.hosts[index].take_snapshot(),
            7 => self.back_up_host(index)?,
            8 => self.revert(index)?,
            _ => {
                self.disconnect(index);
                let choice = self.pick(4);
                let number = self.next();
                self.hosts[index].change_identity(choice, number);
                self.settle()?;
            }
        }
        Ok(())
    }

    fn run(&mut self) -> Result<(), String> {
        self.elect();
        self.settle()?;
        self.backup = self.registry.clone();
        for _ in 0..STEPS {
            let index = self.pick(HOSTS);
            let volume = self.pick(VOLUMES);
            match self.pick(40) {
                0 => self.elect(),
                1 => self.disconnect(index),
                2 | 3 => self.slow_fault(index)?,
                4..8 => self.connect(index),
                8..14 => self.store(),
                14..16 => self.launch(volume, false),
                16..23 => self.launch(volume, true),
                _ => self.deliver(index)?,
            }
        }
        self.repair()?;
        (0..4).for_each(|_| self.pass(6));
        for volume in 0..VOLUMES {
            let before = self.lines.clone();
            self.launch(volume, true);
            self.settle()?;
            if self.lines == before {
                return Err(format!("/v{volume} can't be used: {:?}", self.master.volumes));
            }
        }
        Ok(())
    }
}

fn seeds() -> std::ops::Range<u64> {
    crate::seeds::selected(DEFAULT_SEEDS)
}

#[test]
fn no_task_starts_on_an_empty_or_stale_volume() {
    for seed in seeds() {
        assert_eq!(Cluster::new(seed, true).run(), Ok(()), "SIM_SEED={seed}");
    }
}

#[test]
fn a_volume_starts_empty_if_agents_ignore_its_id() {
    assert!((0..200).any(|seed| Cluster::new(seed, false).run().is_err_and(|why| why.contains("has 0 of"))));
}

/// A cluster that has written a line to `/v0`.
fn with_volume(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, true);
    cluster.elect();
    assert!(can_write(&mut cluster, 0));
    cluster
}

fn can_write(cluster: &mut Cluster, volume: usize) -> bool {
    cluster.settle().unwrap();
    let before = cluster.lines.clone();
    cluster.launch(volume, true);
    cluster.settle().unwrap();
    cluster.lines != before
}

#[test]
fn volume_deleted_after_the_backup_is_not_created_again_by_a_restore() {
    for seed in 0..12 {
        let is_recreated = seed % 2 == 1;
        let mut cluster = with_volume(seed);
        cluster.backup = cluster.registry.clone();
        cluster.hosts.iter_mut().find_map(Host::delete_volume).unwrap();
        cluster.lines.clear();
        assert!(!is_recreated || can_write(&mut cluster, 0));
        for start in [Cluster::restore, Cluster::elect] {
            start(&mut cluster);
            cluster.settle().unwrap();
            (0..4).for_each(|_| cluster.pass(6));
            assert_eq!(can_write(&mut cluster, 0), is_recreated, "seed {seed}");
        }
        cluster.repair().unwrap();
        assert!(can_write(&mut cluster, 0), "seed {seed}");
    }
}

#[test]
fn upgrade_delays_new_volumes_only_until_all_agents_have_reported() {
    let mut cluster = with_volume(0);
    cluster.registry.volumes = Default::default();
    cluster.elect();
    assert!(cluster.master.volumes.map.context.unlisted.is_some());
    assert!(can_write(&mut cluster, 1));
}
