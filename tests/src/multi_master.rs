//! Connects the simulated cluster with an ensemble: three masters contend, and the one that gets a term leads.
//!
//! `election` decides. A contender that has taken over the registry becomes a [`MasterNode`] with the contents found
//! there. When it no longer leads (its lease expired, it was fenced, its process ended), its node is dropped with all
//! connections. Several nodes may exist at a time: a stopped master doesn't know that it was replaced, nor does a
//! master in a forced world, whose session was ended from outside. Each effect of a master needs the permission of its
//! contender. Its writes go through the ensemble as fenced writes, and events for a stopped process wait. Agents and
//! schedulers connect to the master that they consider the leader (`detectors`), over a network with partitions of its
//! own.
//!
//! Invariants besides those of a single master: once a master has acted with an epoch, none acts with a lower one. In
//! forced worlds it may, but agents that have seen the higher epoch refuse it, and so does the registry. The master's
//! knowledge of the registry agrees with the ensemble. In the end one master leads, and all know it.

use std::time::Duration;

use master::logic::{Event, RegistryState};
use model::Instant;

use crate::detectors::Detectors;
use crate::election::{Batch, Election, ElectionEvent, MASTERS};
use crate::faults::Fault;
use crate::master_node::MasterNode;
use crate::world::{START, SimEvent, World};

/// Time without data until a link is checked, and again until it is closed.
const KEEP_ALIVE_SECONDS: u64 = 20;

pub struct MultiMaster {
    /// Decides which master leads.
    pub election: Election,
    /// The master that agents and schedulers consider the leader, and the masters that they can reach.
    pub detectors: Detectors,
    /// The highest epoch with which a master has acted.
    acted: u64,
}

impl MultiMaster {
    /// An election for a cluster with this many agents and schedulers.
    fn new(
        seed: u64,
        max_fault_pause: Duration,
        max_downtime: Duration,
        agents: usize,
        schedulers: usize,
    ) -> MultiMaster {
        let election = Election::new(seed, max_fault_pause, max_downtime);
        MultiMaster { election, detectors: Detectors::new(agents, schedulers), acted: 0 }
    }
}

impl World {
    /// Lets three masters contend from now on.
    pub fn contend(&mut self) {
        let max_fault_pause = Duration::from_secs([12, 40, 120][self.pick(3)]);
        let max_downtime = Duration::from_secs([5, 60][self.pick(2)]);
        let seed = self.seed;
        let mut multi_master =
            MultiMaster::new(seed, max_fault_pause, max_downtime, self.agents.len(), self.schedulers.len());
        multi_master.election.tracing = self.tracing;
        self.multi_master = Some(Box::new(multi_master));
    }

    /// Time of the next event of the election.
    pub(crate) fn next_election_event(&self) -> Option<Instant> {
        self.multi_master.as_ref().map(|multi_master| START + multi_master.election.next())
    }

    /// Handles the next event of the election.
    pub(crate) fn step_election(&mut self) {
        if let Some(multi_master) = &mut self.multi_master {
            multi_master.election.step();
            self.handle_election_events();
        }
    }

    /// Calls the election at the current time, and handles the results.
    fn with_election<T>(&mut self, call: impl FnOnce(&mut Election) -> T) -> Option<T> {
        let multi_master = self.multi_master.as_mut()?;
        multi_master.election.now = multi_master.election.now.max(self.now.since(START));
        let result = call(&mut multi_master.election);
        self.handle_election_events();
        Some(result)
    }

    fn handle_election_events(&mut self) {
        let Some(multi_master) = &mut self.multi_master else { return };
        let (events, trace) = (
            std::mem::take(&mut multi_master.election.events),
            std::mem::take(&mut multi_master.election.trace),
        );
        let violation = multi_master.election.violation.take();
        trace.into_iter().for_each(|line| self.note(|| line));
        violation.into_iter().for_each(|why| self.report_violation(why));
        for event in events {
            match event {
                ElectionEvent::Leads(master, contents) => self.begin_term(master, (*contents).clone()),
                ElectionEvent::Written(master, batch) => self.on_registry_written(master, batch),
                ElectionEvent::Lost(master, why) => self.end_term(master, why, false),
                ElectionEvent::Killed(master) => self.end_term(master, "its process was killed", true),
                ElectionEvent::Stopped(master, pause) => self.break_idle_connections(master, pause),
                ElectionEvent::Forced(master) => self.mislead_clients(master),
                ElectionEvent::Candidates(server) => self.candidates_changed(server),
            }
        }
    }

    /// The node of a master's process, while it leads or believes to lead.
    pub fn node_of(&self, process: usize) -> Option<&MasterNode> {
        self.masters.values().find(|master| master.process == Some(process))
    }

    fn begin_term(&mut self, process: usize, found: RegistryState) {
        if !self.masters.is_empty() {
            self.faults.add(Fault::TwoLeaders);
        }
        self.lead(Some(process), found);
    }

    /// Ends a term: drops the node with its connections. Messages that it sent before may arrive, unless the process
    /// was killed.
    fn end_term(&mut self, process: usize, why: &str, killed: bool) {
        let Some(instance) = self.node_of(process).map(|master| master.instance) else { return };
        self.masters.remove(&instance);
        self.note(|| format!("master {instance} is dropped: {why}"));
        if killed {
            self.faults.add(Fault::MasterKilled);
        }
        for connection in self.network.connections_to(instance) {
            if killed || self.percent(50) {
                self.break_connection(connection);
            } else {
                self.close_connection(connection);
            }
        }
    }

    /// Breaks the connections of a stopped process whose peers time out before it continues.
    fn break_idle_connections(&mut self, process: usize, pause: Duration) {
        let Some(instance) = self.node_of(process).map(|master| master.instance) else { return };
        for connection in self.network.connections_to(instance) {
            let timeout = Duration::from_secs(KEEP_ALIVE_SECONDS) + self.within(KEEP_ALIVE_SECONDS);
            if timeout < pause {
                self.after(timeout, SimEvent::ConnectionBreaks(connection));
            }
        }
    }

    /// While two masters may lead, breaks links and streams, so that some clients return to the former leader. An
    /// operator also sends that one a call that needs a write.
    fn mislead_clients(&mut self, process: usize) {
        for agent in 0..self.agents.len() {
            for limit in [2, 6] {
                let pause = self.within(limit);
                self.after(pause, SimEvent::LinksBreak(agent));
            }
        }
        for scheduler in 0..self.schedulers.len() {
            let pause = self.within(12);
            self.after(pause, SimEvent::StreamsBreak(scheduler));
        }
        let asked = self
            .node_of(process)
            .and_then(|master| Some((master.instance, master.state.agents.keys().next()?.clone())));
        if let (Some((instance, agent)), true) = (asked, self.percent(30)) {
            let pause = self.within(4);
            self.faults.add(Fault::AgentMarkedGone);
            let event = self.mark_gone_event(instance, agent);
            self.after(pause, SimEvent::MasterReceives(instance, event.into()));
        }
    }

    /// Whether a master's effects may be applied. If not, it notices that its lease has expired.
    pub(crate) fn may_act(&mut self, instance: u64) -> bool {
        let Some(master) = self.masters.get(&instance) else { return false };
        let (epoch, Some(process)) = (master.epoch, master.process) else { return true };
        if self.with_election(|election| election.may_act(process)) != Some(true) {
            self.faults.add(Fault::EffectsDiscarded);
            self.with_election(|election| election.check_lease(process));
            return false;
        }
        let Some(multi_master) = &mut self.multi_master else { return true };
        let before = multi_master.acted;
        multi_master.acted = before.max(epoch);
        if epoch < before && !multi_master.election.forced {
            self.report_violation(format!(
                "master {instance} acts with epoch {epoch} after one with epoch {before}"
            ));
        }
        true
    }

    /// Sends a master's writes to the ensemble.
    pub(crate) fn flush(&mut self, instance: u64) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        let (Some(process), false) = (master.process, master.writes.is_empty()) else { return };
        let batch = std::mem::take(&mut master.writes);
        self.with_election(|election| election.write(process, batch));
    }

    fn on_registry_written(&mut self, process: usize, batch: Batch) {
        let Some(instance) = self.node_of(process).map(|master| master.instance) else { return };
        for (write_id, change) in batch {
            let Some(master) = self.masters.get_mut(&instance) else { return };
            master.registry_checker.contents.apply(&change);
            self.step_master(instance, Event::Persisted { write_id, done: true });
        }
        if let (Some(master), Some(multi_master)) = (self.masters.get(&instance), &self.multi_master) {
            let registry = multi_master.election.registry();
            if registry.epoch == master.epoch && *registry != master.registry_checker.contents {
                let why = format!(
                    "{registry:?} is written, master {instance} knows of {:?}",
                    master.registry_checker.contents
                );
                self.report_violation(why);
            }
        }
    }

    /// The time until which the process that should handle this event is stopped.
    pub(crate) fn stopped_until(&self, event: &SimEvent) -> Option<Instant> {
        let multi_master = self.multi_master.as_ref()?;
        let of = |instance: &u64| self.masters.get(instance)?.process;
        let process = match event {
            SimEvent::OperatorWatches(instance)
            | SimEvent::MasterTick(instance)
            | SimEvent::MasterReceives(instance, _) => of(instance)?,
            SimEvent::ToMaster(connection, _) | SimEvent::EndsAtMaster(connection) => {
                of(&self.network.get(*connection)?.instance)?
            }
            SimEvent::Call(call) => call.to?,
            _ => return None,
        };
        let until = START + multi_master.election.stopped_until(process);
        (until > self.now).then_some(until)
    }

    /// Whether a master in a forced world was replaced according to the ensemble, so that its statuses of tasks no
    /// longer count.
    pub fn is_superseded(&self, instance: u64) -> bool {
        let Some(multi_master) =
            self.multi_master.as_ref().filter(|multi_master| multi_master.election.forced)
        else {
            return false;
        };
        self.masters.get(&instance).is_none_or(|master| master.epoch < multi_master.election.registry().epoch)
    }

    /// Ends the faults among masters, and of the network to them.
    pub(crate) fn end_election_faults(&mut self) {
        self.with_election(Election::end_faults);
        if let Some(multi_master) = &mut self.multi_master {
            multi_master.detectors.heal();
        }
    }

    /// Checks that one master leads and all know it.
    pub(crate) fn check_election(&self) -> Result<(), String> {
        let Some(multi_master) = &self.multi_master else { return Ok(()) };
        let leader = multi_master.election.agreed_leader()?;
        let nodes: Vec<_> = self.masters.values().map(|master| (master.instance, master.process)).collect();
        match nodes[..] {
            [(_, Some(process))] if process == leader => Ok(()),
            _ => Err(format!("{leader} leads of {MASTERS}, and there are {nodes:?}")),
        }
    }

    /// All injected faults, including those among masters.
    pub fn all_faults(&self) -> crate::faults::Faults {
        let mut all = self.faults.clone();
        self.multi_master.iter().for_each(|multi_master| all.merge(&multi_master.election.faults));
        all
    }
}
