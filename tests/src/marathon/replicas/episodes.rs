//! Takes two services through each operation and fault, in random order and with failovers at random moments.
//!
//! The cluster converges after each episode, so it is certain which replicas must have kept their files. The database is
//! tied to a full host, where an instance of another role waits for its room.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ::marathon::logic::spec::{Constraint, PortDefinition, Share, UnreachableStrategy, UpgradeStrategy};
use ::marathon::logic::{Change, InstanceId, PathId, Request, Spec};
use master::logic::{RoleConfig, RoleQuota};
use model::replicas::RESTARTS_LABEL;
use model::{Milli, Role};

use super::{STOPPED_LABEL, as_service};
use crate::framework::FrameworkEvent;
use crate::framework::simulation::{self, Simulation as _};
use crate::marathon::Simulation;
use crate::marathon::logic::{count, host_of};
use crate::marathon::mutations::Mutation;
use crate::world::World;

const DATABASE: &str = "/back/1";
const WEB: &str = "/front/3";
const WAITING: &str = "/waiting";
const TEAM: &str = "shop";
const TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for a failover, and for the master to mark an agent unreachable after it.
const LONG_WAIT: Duration = Duration::from_secs(200);

type Check = Result<(), String>;

#[derive(Clone, Copy, Debug)]
enum Episode {
    Crash,
    Restart,
    RestartWithEditedFiles,
    /// A restart with a newer translation of the service.
    Retranslate,
    /// A restart with other rights, which must not get the files.
    RestartAsOtherUser,
    Reboot,
    /// A reboot that lasts until the agent is unreachable.
    Outage,
    StopAndStart,
    ScaleUpAndDown,
    Update,
    Grow,
    /// An update that needs more than the host or the quota has.
    Outgrow,
    DownAndUp,
    Drain,
    LoseHost,
}

const COMMON: [Episode; 7] = [
    Episode::Crash,
    Episode::Restart,
    Episode::RestartWithEditedFiles,
    Episode::Retranslate,
    Episode::RestartAsOtherUser,
    Episode::Reboot,
    Episode::Update,
];
const TIED: [Episode; 3] = [Episode::Outage, Episode::Grow, Episode::Outgrow];
const UNTIED: [Episode; 5] =
    [Episode::StopAndStart, Episode::ScaleUpAndDown, Episode::DownAndUp, Episode::Drain, Episode::LoseHost];

pub(in crate::marathon) struct Episodes {
    sim: Simulation,
    has_quota: bool,
    /// Whether this episode has failovers.
    is_disturbed: bool,
    failovers: u64,
}

/// A stop-first app that runs on the first host (`IS`), or on the others (`UNLIKE`).
fn definition(cpus: i64, operator: &str, role: Option<&str>) -> Spec {
    let constraint = ["hostname", operator, "host0"].map(str::to_owned);
    Spec {
        cmd: Some("run 0".to_owned()),
        cpus: Milli::from_millis(1000 * cpus),
        mem: Milli::from_millis(100_000),
        role: role.map(str::to_owned),
        port_definitions: Some(vec![PortDefinition::default()]),
        constraints: vec![Constraint::from_items(&constraint).expect("it is valid")],
        upgrade_strategy: UpgradeStrategy {
            minimum_health_capacity: Share::NONE,
            maximum_over_capacity: Share::NONE,
        },
        unreachable_strategy: UnreachableStrategy::Replace {
            inactive_after_seconds: 60,
            expunge_after_seconds: 60,
        },
        ..Spec::default()
    }
}

fn with_label(mut spec: Spec, key: &str, value: &str) -> Spec {
    spec.labels.insert(key.to_owned(), value.to_owned());
    spec
}

fn restarted(spec: Spec) -> Spec {
    let count =
        spec.labels.get(RESTARTS_LABEL).and_then(|count| count.parse::<u64>().ok()).unwrap_or_default();
    with_label(spec, RESTARTS_LABEL, &(count + 1).to_string())
}

fn ensure(holds: bool, violation: &str) -> Check {
    if holds { Ok(()) } else { Err(violation.to_owned()) }
}

impl Episodes {
    pub(in crate::marathon) fn new(seed: u64, mutation: Option<Mutation>) -> Episodes {
        // In this kind of simulation hosts have 12 CPUs, and masters don't forget lost agents.
        let mut sim = Simulation::with_replicas(8 * seed + 6, mutation);
        sim.replicas.are_recorded = false;
        sim.end_faults();

        let has_quota = seed.is_multiple_of(2);
        if has_quota {
            let limits = [("cpus".to_owned(), 9.0), ("mem".to_owned(), 400.0)].into();
            let config =
                RoleConfig { quota: Some(RoleQuota { limits, ..RoleQuota::default() }), weight: None };
            sim.world.registry.contents.roles.insert(Role::new(TEAM).expect("it is valid"), Arc::new(config));
        }
        Episodes { sim, has_quota, is_disturbed: false, failovers: 0 }
    }

    fn instances(&self, app: &str) -> BTreeSet<InstanceId> {
        let running =
            self.sim.tasks.iter().filter(|(id, task)| id.app.as_str() == app && self.sim.runs(task));
        running.map(|(id, _)| id.clone()).collect()
    }

    fn roots<'a>(&self, instances: impl IntoIterator<Item = &'a InstanceId>) -> BTreeSet<String> {
        instances.into_iter().filter_map(|id| self.sim.replicas.roots.get(id).cloned()).collect()
    }

    fn goal(&self, app: &str) -> (Spec, u32) {
        let stored = self.sim.store.apps.get(&PathId::new(app));
        let goal = stored.and_then(|app| app.desired.as_ref()).expect("it is deployed");
        ((*goal.spec).clone(), count(goal))
    }

    /// Sends a change, and waits until it is stored.
    fn send(&mut self, change: Change) -> Check {
        self.sim.send_request(Request::Change(Change { force: true, ..change }));
        self.run_for(Duration::from_millis(200))
    }

    fn change(&self, app: &str, goal: Option<(Spec, u32)>) -> Change {
        self.sim.change([(PathId::new(app), goal)].into())
    }

    fn deploy(&mut self, app: &str, spec: Spec, count: u32) -> Check {
        self.send(self.change(app, Some((spec, count))))?;
        self.converge()
    }

    /// Lets the master, Marathon or their connection fail soon, if this episode has failovers.
    fn disturb(&mut self) -> Check {
        if !self.is_disturbed {
            return Ok(());
        }
        let limit = self.one_of(&[50, 2_000, 15_000]);
        let pause = self.below(limit);
        self.run_for(Duration::from_millis(pause))?;

        self.failovers += 1;
        match self.below(4) {
            0 => self.sim.elect(),
            1 => self.sim.world.break_framework_streams(),
            _ => self.sim.world.kill_leader(),
        }
        Ok(())
    }

    fn check_converged(&self) -> Check {
        let sim = &self.sim;
        let master = &sim.world.leader().ok_or("no master leads")?.state;
        let connected = master.agents.values().filter(|agent| agent.link.is_some()).count();
        let reachable = (0..sim.hosts.len()).filter(|host| !sim.is_partitioned(*host)).count();
        ensure(connected == reachable, "an agent is not back")?;

        let mut hosts = sim.store.instances.values().map(host_of);
        ensure(hosts.all(|host| Some(host) != sim.residents.drained), "a replica stays on a drained agent")?;
        // An update stops an instance at once if Marathon doesn't know that it runs.
        let has_started = sim.store.instances.values().all(|instance| instance.started.is_some());
        ensure(has_started, "Marathon waits for the start of an instance")?;
        sim.final_state(&[PathId::new(WAITING)].into())
    }

    fn converge(&mut self) -> Check {
        self.disturb()?;
        let deadline = self.sim.world.now + TIMEOUT;
        loop {
            self.run_for(POLL_INTERVAL)?;
            ensure(self.instances(WAITING).len() < 2, "the waiting instance has taken the database's room")?;
            if self.is_disturbed {
                self.sim.expire_roots();
            }

            let outcome = self.check_converged();
            if outcome.is_ok() || self.sim.world.now > deadline {
                return outcome;
            }
        }
    }

    /// Deploys the apps with a Marathon that knows neither records nor kept roots.
    fn deploy_all(&mut self) -> Check {
        self.run_for(Duration::from_secs(30))?;
        let role = self.has_quota.then_some(TEAM);
        let mut web = definition(1, "UNLIKE", role);
        web.upgrade_strategy.minimum_health_capacity = Share::percent(self.one_of(&[50, 100]));

        self.deploy(DATABASE, as_service(definition(5, "IS", role), false), 1)?;
        self.deploy(WEB, as_service(web, false), 2)?;
        self.deploy(WAITING, definition(6, "IS", Some("other")), 2)?;
        self.run_for(Duration::from_secs(30))?;
        ensure(self.instances(WAITING).len() == 1, "the database's host is not full")
    }

    fn upgrade(&mut self) -> Check {
        let before = [DATABASE, WEB].map(|app| self.instances(app));
        self.sim.world.kill_leader();
        self.sim.replicas.are_recorded = self.sim.mutation != Some(Mutation::UnrecordedReplicas);
        self.sim.elect();
        for host in 0..self.sim.hosts.len() {
            self.sim.world.crash_agent(host);
            self.sim.world.start_agent(host);
        }

        self.run_for(LONG_WAIT)?;
        self.converge()?;
        ensure([DATABASE, WEB].map(|app| self.instances(app)) == before, "the upgrade has killed a task")
    }

    /// Reboots a host, whose agent reaches the master again after this time.
    fn reboot(&mut self, host: usize, downtime: Duration) {
        self.sim.record_host_fault(host);
        let world = &mut self.sim.world;
        world.agents[host].partitioned_until = world.now + downtime;
        world.reboot_host(host);
        world.start_agent(host);
    }

    fn outgrow(&mut self, app: &str) -> Check {
        let (spec, count) = self.goal(app);
        let before = self.instances(app);
        let mem = Milli::from_millis(if self.has_quota { 300_000 } else { 11_950_000 });

        self.send(self.change(app, Some((Spec { mem, ..spec.clone() }, count))))?;
        self.disturb()?;
        self.run_for(LONG_WAIT)?;
        ensure(self.instances(app) == before, "it was stopped before its successor had room")?;

        self.deploy(app, with_label(spec, "size", "as before"), count)
    }

    /// Plays an episode, which concerns `host` if it concerns any.
    fn play(&mut self, episode: Episode, app: &str, host: usize) -> Check {
        let (spec, count) = self.goal(app);
        match episode {
            Episode::Crash => self.instances(app).iter().for_each(|id| self.sim.crash(id)),
            Episode::Restart => {
                let mut change = self.change(app, Some((spec, count)));
                change
                    .apps
                    .values_mut()
                    .filter_map(|app| app.target.as_mut())
                    .for_each(|target| target.restart = true);
                self.send(change)?;
            }
            Episode::RestartWithEditedFiles => {
                return self.deploy(app, restarted(with_label(spec, "files", "edited")), count);
            }
            Episode::Retranslate => {
                let translated =
                    Spec { mem: Milli::from_millis(90_000), ..with_label(spec, "translation", "newer") };
                return self.deploy(app, restarted(translated), count);
            }
            Episode::RestartAsOtherUser => {
                return self.deploy(app, restarted(Spec { user: Some("other".to_owned()), ..spec }), count);
            }
            Episode::Reboot => self.reboot(host, Duration::ZERO),
            Episode::Outage => self.reboot(host, LONG_WAIT),
            Episode::StopAndStart => {
                self.deploy(app, with_label(spec.clone(), STOPPED_LABEL, &count.to_string()), 0)?;
                return self.deploy(app, spec, count);
            }
            Episode::ScaleUpAndDown => {
                self.deploy(app, spec.clone(), count + 1)?;
                return self.deploy(app, spec, count);
            }
            Episode::Update => {
                return self.deploy(app, Spec { cmd: Some("run 1".to_owned()), ..spec }, count);
            }
            Episode::Grow => return self.deploy(app, Spec { cpus: Milli::from_millis(6000), ..spec }, count),
            Episode::Outgrow => return self.outgrow(app),
            Episode::DownAndUp => {
                self.send(self.change(app, None))?;
                self.converge()?;
                return self.deploy(app, spec, count);
            }
            Episode::Drain => {
                self.sim.residents.drained = Some(host);
                self.sim.send_inverse_offer(self.sim.store.epoch);
                self.converge()?;
                self.sim.toggle_drain();
            }
            Episode::LoseHost => {
                self.reboot(host, 2 * TIMEOUT);
                self.converge()?;
                self.sim.world.agents[host].partitioned_until = self.sim.world.now;
            }
        }
        self.converge()
    }

    /// Plays an episode, and checks which tasks and which files have survived it.
    fn check_episode(&mut self, episode: Episode, app: &str) -> Check {
        self.log(|| format!("episode: {episode:?} of {app}"));
        let before = self.instances(app);
        let place = |id: &InstanceId| host_of(&self.sim.store.instances[id]);
        let host = before.first().map(place).ok_or("it doesn't run")?;
        let elsewhere: BTreeSet<InstanceId> = before.iter().filter(|id| place(id) != host).cloned().collect();

        self.play(episode, app, host)?;

        let after = self.instances(app);
        let surviving_tasks = match episode {
            Episode::ScaleUpAndDown => before.clone(),
            Episode::Reboot | Episode::Drain | Episode::LoseHost => elsewhere.clone(),
            _ => BTreeSet::new(),
        };
        let surviving_roots = match episode {
            Episode::Update
            | Episode::RestartAsOtherUser
            | Episode::Grow
            | Episode::Outgrow
            | Episode::DownAndUp => BTreeSet::new(),
            Episode::Drain | Episode::LoseHost => self.roots(&elsewhere),
            _ => self.roots(&before),
        };
        let tasks = &before & &after;
        let roots = &self.roots(&before) & &self.roots(&after);
        ensure(
            tasks == surviving_tasks,
            &format!("the tasks {tasks:?} survive instead of {surviving_tasks:?}"),
        )?;
        ensure(
            roots == surviving_roots,
            &format!("the roots {roots:?} survive instead of {surviving_roots:?}"),
        )
    }
}

impl simulation::Simulation for Episodes {
    const ONE: &'static str = Simulation::ONE;
    const MANY: &'static str = Simulation::MANY;
    const MODULE: &'static str = Simulation::MODULE;

    fn run(&mut self) -> Check {
        self.deploy_all()?;
        self.upgrade()?;
        // A service from before the upgrade has its room, and keeps files from its next change on.
        self.check_episode(Episode::Crash, DATABASE)?;
        for app in [DATABASE, WEB] {
            let (spec, count) = self.goal(app);
            self.deploy(app, as_service(spec, true), count)?;
        }

        let mut deck = Vec::new();
        deck.extend(COMMON.into_iter().chain(TIED).map(|episode| (episode, DATABASE)));
        deck.extend(COMMON.into_iter().chain(UNTIED).map(|episode| (episode, WEB)));
        self.sim.world.random.shuffle(&mut deck);
        for (episode, app) in deck {
            let instances = self.instances(app);
            ensure(self.roots(&instances).len() == instances.len(), "a replica has no root")?;

            self.is_disturbed = self.percent(60);
            self.check_episode(episode, app).map_err(|why| format!("{episode:?} of {app}: {why}"))?;
        }
        Ok(())
    }

    fn world(&mut self) -> &mut World {
        &mut self.sim.world
    }

    fn counts(&self) -> [u64; 3] {
        [self.failovers, self.sim.replicas.used_holds, self.sim.replicas.reused_roots]
    }

    fn handle(&mut self, event: FrameworkEvent) {
        self.sim.handle(event);
    }
}
