//! Hosts pause or lose power under a site, its database and an app that must run once. Each seed has every episode.
//!
//! Only the site may ever have a stand-in, and only one. After a wrong guess every instance must still have its task and its
//! files. After a right one the site must serve without a gap until its replacement does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::marathon::logic::spec::{Constraint, HealthCheck, PortDefinition, UnreachableStrategy};
use ::marathon::logic::{Change, InstanceId, PathId, Request, Spec};
use model::Milli;

use super::Simulation;
use super::replicas::as_service;
use crate::framework::FrameworkEvent;
use crate::framework::simulation::{self, Simulation as _};
use crate::world::{SimEvent, World};

const DATABASE: &str = "/back/1";
const SITE: &str = "/front/3";
const SINGLETON: &str = "/front/4";
const SECOND: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers the verdict, slow messages, and a container's start.
const STAND_IN_DEADLINE: Duration = Duration::from_secs(50);
/// Covers the rest of a pause, and the time in which two wrong verdicts make a host unstable.
const CALM: Duration = Duration::from_secs(700);

type Check = Result<(), String>;

#[derive(Clone, Copy, Debug)]
enum Episode {
    ShortPause,
    LongPause,
    /// A new Marathon leader takes over in the middle.
    PauseWithFailover,
    StoppedAgent,
    /// All hosts are cut off, and return one by one.
    SwitchReboot,
    SingletonPause,
    /// The hosts of the site and of its database pause.
    DatabasePause,
    /// The host is back before its agent is lost.
    PowerCut,
    Death,
    /// The site is deleted while its stand-in serves.
    Deletion,
    Flapping,
}

pub(super) struct StandIns {
    sim: Simulation,
    site: Spec,
    episodes: u64,
    failovers: u64,
}

/// A working app on the hosts that match a pattern.
fn app(hosts: &str) -> Spec {
    let items = ["hostname", "LIKE", hosts].map(str::to_owned);
    Spec {
        cmd: Some("run 100".to_owned()),
        cpus: Milli::from_millis(1000),
        mem: Milli::from_millis(100_000),
        port_definitions: Some(vec![PortDefinition::default()]),
        constraints: vec![Constraint::from_items(&items).expect("it is valid")],
        ..Spec::default()
    }
}

fn with_label(mut spec: Spec, key: &str, value: &str) -> Spec {
    spec.labels.insert(key.to_owned(), value.to_owned());
    spec
}

fn routed(spec: Spec, host: &str) -> Spec {
    with_label(with_label(spec, "HAPROXY_GROUP", "external"), "HAPROXY_0_VHOST", host)
}

impl StandIns {
    pub(super) fn new(seed: u64) -> StandIns {
        let mut sim = Simulation::new(8 * seed + 2, None);
        sim.world.has_stand_ins = true;
        sim.replicas.are_recorded = true;
        sim.end_faults();

        let mut site = as_service(routed(app("host[0-2]"), "shop.test"), true);
        site.dependencies = vec![PathId::new(DATABASE)];
        if seed % 2 == 1 {
            // Marathon's own checks fail during a pause, and would kill the instance with or without a stand-in.
            let check =
                HealthCheck { grace_period_seconds: 60, interval_seconds: 5, ..HealthCheck::default() };
            site.health_checks = vec![HealthCheck { max_consecutive_failures: 0, ..check }];
        }
        StandIns { sim, site, episodes: 0, failovers: 0 }
    }

    /// Consecutive seeds have each reason against a second copy in turn.
    fn singleton(&self) -> Spec {
        let spec = routed(app("host[45]"), "single.test");
        match self.sim.world.seed / 8 % 5 {
            0 => app("host[45]"),
            1 => with_label(spec, "TEPUI_STAND_IN", "false"),
            2 => with_label(spec, "TEPUI_UPDATE_ORDER", "stop-first"),
            3 => with_label(spec, "MARATHON_SINGLE_INSTANCE_APP", "true"),
            _ => Spec { unreachable_strategy: UnreachableStrategy::Disabled, ..spec },
        }
    }

    fn send(&mut self, app: &str, spec: Option<Spec>) -> Check {
        let goals = [(PathId::new(app), spec.map(|spec| (spec, 1)))].into();
        let change = Change { force: true, ..self.sim.change(goals) };
        self.sim.send_request(Request::Change(change));
        self.watch(SECOND)
    }

    /// The running instances with their hosts, and whether they are stand-ins.
    fn running(&self, are_stand_ins: bool) -> BTreeMap<InstanceId, usize> {
        let tasks = self
            .sim
            .tasks
            .iter()
            .filter(|(_, task)| task.is_stand_in == are_stand_ins && self.sim.runs(task));
        tasks.filter_map(|(id, task)| Some((id.clone(), task.containers.as_ref()?.0))).collect()
    }

    fn host_of(&self, app: &str) -> Result<usize, String> {
        let found = self.running(false).into_iter().find(|(id, _)| id.app.as_str() == app);
        found.map(|(_, host)| host).ok_or(format!("{app} doesn't run"))
    }

    fn roots(&self) -> BTreeSet<String> {
        self.running(false).keys().filter_map(|id| self.sim.replicas.roots.get(id).cloned()).collect()
    }

    fn launched_stand_ins(&self) -> usize {
        self.sim.tasks.values().filter(|task| task.is_stand_in).count()
    }

    fn is_site_served(&self) -> bool {
        self.sim.tasks.iter().any(|(id, task)| id.app.as_str() == SITE && self.sim.is_reachable(task))
    }

    /// Runs for some time, and checks what must hold at any moment.
    fn watch(&mut self, duration: Duration) -> Check {
        let end = self.sim.world.now + duration;
        while self.sim.world.now < end {
            self.run_for(POLL_INTERVAL)?;

            let stored = self.sim.store.instances.iter();
            let active =
                stored.filter(|(_, instance)| instance.stand_in.is_some() && !instance.is_stopping());
            let active: Vec<_> = active.collect();
            let is_allowed = |(id, instance): &(&InstanceId, &::marathon::logic::Instance)| {
                id.app.as_str() == SITE
                    && instance.replica.is_none()
                    && !self.sim.replicas.roots.contains_key(*id)
            };
            if active.len() > 1 || !active.iter().all(is_allowed) {
                return Err(format!("there are the stand-ins {active:?}"));
            }
        }
        Ok(())
    }

    /// Takes the site's host away, and checks that the site is served from the deadline until the host returns.
    fn outage(&mut self, host: usize, duration: Duration) -> Check {
        let end = self.sim.world.now + duration;
        self.sim.world.pause_host(host, duration);
        self.watch(STAND_IN_DEADLINE)?;

        while self.sim.world.now + POLL_INTERVAL < end {
            if !self.is_site_served() {
                return Err("nothing serves the site".to_owned());
            }
            self.watch(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Returns the range of stand-ins that the episode may have launched.
    fn play(&mut self, episode: Episode) -> Result<std::ops::RangeInclusive<usize>, String> {
        let host = self.host_of(SITE)?;
        match episode {
            Episode::ShortPause => self.sim.world.pause_host(host, 2 * SECOND),
            Episode::StoppedAgent => self.sim.world.silence_agent(host, 40 * SECOND),
            Episode::SwitchReboot => {
                for host in 0..self.sim.hosts.len() {
                    let duration = 10 * SECOND + self.sim.world.within(2);
                    self.sim.world.pause_host(host, duration);
                }
            }
            Episode::SingletonPause => {
                let host = self.host_of(SINGLETON)?;
                self.sim.world.pause_host(host, 40 * SECOND);
            }
            Episode::DatabasePause => {
                // The heartbeats of two hosts aren't overdue at the same moment.
                let database = self.host_of(DATABASE)?;
                self.sim.world.pause_host(database, 40 * SECOND);
                self.watch(3 * SECOND)?;
                self.sim.world.pause_host(host, 30 * SECOND);
            }
            Episode::LongPause => {
                self.outage(host, 55 * SECOND)?;
                return Ok(1..=1);
            }
            Episode::PauseWithFailover => {
                self.sim.world.pause_host(host, 55 * SECOND);
                let delay = self.sim.world.within(20);
                self.watch(delay)?;
                self.failovers += 1;
                self.sim.elect();
                // A launch that the old leader has only stored is repeated.
                return Ok(1..=2);
            }
            Episode::PowerCut => {
                self.sim.world.pause_host(host, 30 * SECOND);
                self.watch(30 * SECOND)?;
                self.sim.world.reboot_host(host);
                // Otherwise it may come after the agent is lost.
                self.sim.world.after(SECOND, SimEvent::AgentStarts(host));
                return Ok(1..=1);
            }
            Episode::Death => {
                self.outage(host, 300 * SECOND)?;
                if !self.running(true).is_empty() {
                    return Err("the stand-in runs beside the replacement".to_owned());
                }
                self.sim.world.reboot_host(host);
                return Ok(1..=1);
            }
            Episode::Deletion => {
                self.sim.world.pause_host(host, 200 * SECOND);
                self.watch(STAND_IN_DEADLINE)?;
                self.send(SITE, None)?;
                self.watch(60 * SECOND)?;
                if !self.running(true).is_empty() {
                    return Err("the stand-in outlives its app".to_owned());
                }
                self.send(SITE, Some(self.site.clone()))?;
                return Ok(1..=1);
            }
            Episode::Flapping => {
                for _ in 0..10 {
                    self.sim.world.pause_host(host, 8 * SECOND);
                    self.watch(30 * SECOND)?;
                }
                return Ok(0..=2);
            }
        }
        Ok(0..=0)
    }

    fn check_episode(&mut self, episode: Episode) -> Check {
        self.log(|| format!("episode: {episode:?}"));
        self.episodes += 1;
        let (tasks, roots, earlier) = (self.running(false), self.roots(), self.launched_stand_ins());
        (0..self.sim.hosts.len()).for_each(|host| self.sim.record_host_fault(host));

        let allowed = self.play(episode)?;
        self.watch(CALM)?;

        let launched = self.launched_stand_ins() - earlier;
        if !allowed.contains(&launched) {
            return Err(format!("{launched} stand-ins were launched instead of {allowed:?}"));
        }
        if !self.running(true).is_empty() || self.running(false).len() != 3 || !self.is_site_served() {
            return Err(format!("{:?} run, and the stand-ins {:?}", self.running(false), self.running(true)));
        }

        let is_replaced = matches!(episode, Episode::Death | Episode::Deletion);
        if !is_replaced && self.roots() != roots {
            return Err(format!("the roots {roots:?} are replaced by {:?}", self.roots()));
        }
        if !is_replaced && !matches!(episode, Episode::PowerCut) && self.running(false) != tasks {
            return Err(format!("{tasks:?} are replaced by {:?}", self.running(false)));
        }
        Ok(())
    }
}

impl simulation::Simulation for StandIns {
    const ONE: &'static str = Simulation::ONE;
    const MANY: &'static str = Simulation::MANY;
    const MODULE: &'static str = Simulation::MODULE;

    fn run(&mut self) -> Check {
        use Episode::*;

        self.run_for(20 * SECOND)?;
        self.send(DATABASE, Some(as_service(app("host3"), true)))?;
        self.send(SINGLETON, Some(self.singleton()))?;
        self.send(SITE, Some(self.site.clone()))?;
        self.watch(120 * SECOND)?;

        let mut episodes = vec![
            ShortPause,
            LongPause,
            PauseWithFailover,
            StoppedAgent,
            SwitchReboot,
            SingletonPause,
            DatabasePause,
            PowerCut,
            Death,
            Deletion,
        ];
        while !episodes.is_empty() {
            let episode = episodes.swap_remove(self.sim.world.pick(episodes.len()));
            self.check_episode(episode).map_err(|why| format!("{episode:?}: {why}"))?;
        }

        // It leaves the host without verdicts for an hour.
        self.check_episode(Flapping).map_err(|why| format!("Flapping: {why}"))?;
        self.sim.calm_since = Some(self.sim.world.now);
        self.sim.converge()
    }

    fn world(&mut self) -> &mut World {
        &mut self.sim.world
    }

    fn counts(&self) -> [u64; 3] {
        [self.episodes, self.launched_stand_ins() as u64, self.failovers]
    }

    fn handle(&mut self, event: FrameworkEvent) {
        self.sim.handle(event);
    }
}
