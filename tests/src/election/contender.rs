//! Simulates how a master's process contends and leads. The election and the lease are the product's; this file takes
//! the steps around them in the product's order. The process' clock is a little faster or slower than others'.
//!
//! Each step returns a list of [`ContenderEffect`]s. A term has one lease. When the lease ends, the whole term is
//! dropped. Only a write in progress may continue (`abandoned_writers`), like that of the product's abandoned thread. A
//! master that fails while its lease holds leaves the election for a while.

use std::sync::Arc;
use std::time::Duration;

use coordination::election::{Election, ElectionResult};
use coordination::lease::BootInstant;
use master::logic::RegistryState;

use super::ensemble::{Operation, Reply, SESSION_TIMEOUT};
use super::registry_writer::{Batch, Outcome, RegistryWriter};

/// Pauses before the candidates are read again: as leader, otherwise, and after a failure.
const LEADER_READ_INTERVAL: Duration = Duration::from_millis(SESSION_TIMEOUT.as_millis() as u64 / 8);
const STANDBY_READ_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Whether reading the candidates needs the confirmation of a majority.
const IS_CONFIRMED: bool = true;
/// Pause before a master that gave up contends again.
const CONTEND_PAUSE: Duration = Duration::from_secs(2);

/// An effect of the contender on the simulation.
#[derive(Debug)]
pub enum ContenderEffect {
    /// Send a request to the ensemble, for this writer of the registry or for the election.
    Send(Option<u64>, Operation),
    /// Read the candidates again after this time.
    ReadCandidatesIn(Duration),
    /// Continue a writer of the registry after this time.
    ContinueWriterIn(Duration, u64),
    /// Contend again after this time.
    ContendIn(Duration),
    /// The master leads, with these contents of the registry.
    Leads(Arc<RegistryState>),
    /// This batch was written.
    Written(Batch),
    /// The master no longer leads, for this reason.
    Lost(&'static str),
}

/// Progress of the contender.
#[derive(Debug)]
enum ContenderState {
    Standby,
    TakingOver {
        lease: u64,
        registry: RegistryWriter,
    },
    Leading {
        lease: u64,
        registry: RegistryWriter,
    },
    /// Its candidate node is being removed.
    Withdrawing,
    Paused,
}

#[derive(Debug)]
pub struct Contender {
    /// Index of the master.
    index: usize,
    /// The address in its candidate node.
    pub address: String,
    /// Number of the process, raised at each restart.
    pub instance: u64,
    /// The session, as far as the master knows.
    pub session: Option<u64>,
    /// The product's election within the session.
    pub election: Election,
    /// The highest zxid that it has received from a server.
    pub last_zxid: u64,
    state: ContenderState,
    /// Writers of earlier terms whose last write is still in progress.
    abandoned_writers: Vec<RegistryWriter>,
    lease: Option<(u64, BootInstant)>,
    read_started: Option<BootInstant>,
    connected: bool,
    /// Requests that wait for a connection.
    unsent: Vec<(Option<u64>, Operation)>,
    /// Number of leases and writers so far.
    count: u64,
    boot: Duration,
    /// Speed of its clock, in thousandths of the true speed.
    rate: u32,
}

impl Contender {
    pub fn new(index: usize, boot: Duration, rate: u32) -> Contender {
        Contender {
            index,
            address: format!("10.0.0.{}:5050", index + 1),
            instance: 0,
            session: None,
            election: Election::new(SESSION_TIMEOUT),
            last_zxid: 0,
            state: ContenderState::Standby,
            abandoned_writers: Vec::new(),
            lease: None,
            read_started: None,
            connected: false,
            unsent: Vec::new(),
            count: 0,
            boot,
            rate,
        }
    }

    /// Restarts the process without its state.
    pub fn restart(&mut self) {
        let fresh = Contender::new(self.index, self.boot, self.rate);
        *self = Contender { instance: self.instance + 1, count: self.count, ..fresh };
    }

    fn clock(&self, now: Duration) -> BootInstant {
        BootInstant::after_boot(self.boot + now * self.rate / 1000)
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Whether the master leads and may act. Checked before each of its effects.
    pub fn may_act(&self, now: Duration) -> bool {
        matches!(self.state, ContenderState::Leading { lease, .. } if self.holds(lease, now))
    }

    /// The epoch in which the master leads, or believes to lead.
    pub fn epoch(&self) -> Option<u64> {
        match &self.state {
            ContenderState::Leading { registry, .. } => Some(registry.epoch()),
            _ => None,
        }
    }

    fn holds(&self, lease: u64, now: Duration) -> bool {
        self.lease.is_some_and(|(id, end)| id == lease && self.clock(now) < end)
    }

    /// Ends an expired lease and its term. Begins a term if there is a new lease.
    pub fn check_lease(&mut self, now: Duration, out: &mut Vec<ContenderEffect>) {
        if self.lease.is_some_and(|(id, _)| !self.holds(id, now)) {
            self.lease = None;
        }
        match &self.state {
            ContenderState::Leading { lease, .. } if !self.holds(*lease, now) => {
                self.end_term("its lease is over", out);
            }
            ContenderState::Standby => self.begin_term(out),
            _ => {}
        }
    }

    fn begin_term(&mut self, out: &mut Vec<ContenderEffect>) {
        let (Some((lease, _)), Some(own_node)) = (self.lease, self.election.own().map(str::to_owned)) else {
            return;
        };
        let writer = self.next() * 100 + self.index as u64;
        let mut registry = RegistryWriter::new(writer, &own_node);
        let first = registry.take_over();
        self.state = ContenderState::TakingOver { lease, registry };
        if let Outcome::Send(operation) = first {
            self.send(Some(writer), operation, out);
        }
    }

    fn end_term(&mut self, why: &'static str, out: &mut Vec<ContenderEffect>) {
        if let ContenderState::Leading { mut registry, .. } =
            std::mem::replace(&mut self.state, ContenderState::Standby)
        {
            if registry.is_abandoned() {
                self.abandoned_writers.push(registry);
            }
            out.push(ContenderEffect::Lost(why));
        }
    }

    /// Sends a request, or keeps it until there is a connection.
    fn send(&mut self, by: Option<u64>, operation: Operation, out: &mut Vec<ContenderEffect>) {
        if self.connected {
            out.push(ContenderEffect::Send(by, operation));
        } else {
            self.unsent.push((by, operation));
        }
    }

    /// Reads the candidate nodes, if connected and not already reading.
    pub fn read_candidates(&mut self, now: Duration, out: &mut Vec<ContenderEffect>) {
        self.check_lease(now, out);
        if self.connected && self.read_started.is_none() && !matches!(self.state, ContenderState::Withdrawing)
        {
            self.read_started = Some(self.clock(now));
            out.push(ContenderEffect::Send(None, Operation::ReadCandidates { confirmed: IS_CONFIRMED }));
        }
    }

    /// Handles a lost connection: pending requests get no answer.
    pub fn disconnected(&mut self, now: Duration, out: &mut Vec<ContenderEffect>) {
        self.check_lease(now, out);
        (self.read_started, self.connected) = (None, false);
        // Requests that were not sent yet keep waiting.
        let unsent_writers: Vec<u64> = self.unsent.iter().filter_map(|(by, _)| *by).collect();
        for writer in self.writers().into_iter().filter(|writer| !unsent_writers.contains(writer)) {
            self.update_writer(writer, now, out, RegistryWriter::disconnected);
        }
        if let (ContenderState::Withdrawing, true) = (&self.state, self.unsent.is_empty()) {
            self.pause(out);
        }
        out.push(ContenderEffect::ReadCandidatesIn(RETRY_PAUSE));
    }

    fn writers(&self) -> Vec<u64> {
        let current_writer = match &self.state {
            ContenderState::TakingOver { registry, .. } | ContenderState::Leading { registry, .. } => {
                Some(registry.writer)
            }
            _ => None,
        };
        current_writer
            .into_iter()
            .chain(self.abandoned_writers.iter().map(|registry| registry.writer))
            .collect()
    }

    /// Handles an answer for the election.
    pub fn on_reply(&mut self, now: Duration, reply: Reply, out: &mut Vec<ContenderEffect>) {
        self.check_lease(now, out);
        match reply {
            Reply::Session(id) => self.on_session(now, id, out),
            Reply::Expired => self.on_expired(now, out),
            Reply::Nodes(nodes, own_node) => self.on_candidates(now, &nodes, own_node, out),
            Reply::Created(node) => {
                self.election.set_own(&node);
                self.read_candidates(now, out);
            }
            Reply::Content(node, content) => match content {
                Some(content) => self.election.read(&node, content.as_bytes()).expect("all of ours are good"),
                None => self.read_candidates(now, out),
            },
            Reply::Deleted => {
                if let ContenderState::Withdrawing = self.state {
                    self.pause(out);
                }
            }
            Reply::Done
            | Reply::Head(..)
            | Reply::Registry(_)
            | Reply::Written(_)
            | Reply::NoNode
            | Reply::BadVersion => {}
        }
        self.check_lease(now, out);
    }

    fn on_session(&mut self, now: Duration, id: u64, out: &mut Vec<ContenderEffect>) {
        (self.read_started, self.connected) = (None, true);
        if self.session.replace(id) != Some(id) {
            self.election = Election::new(SESSION_TIMEOUT);
        }
        out.extend(self.unsent.drain(..).map(|(by, operation)| ContenderEffect::Send(by, operation)));
        self.read_candidates(now, out);
    }

    fn on_expired(&mut self, now: Duration, out: &mut Vec<ContenderEffect>) {
        // Every request of an expired session gets this answer; only the first one counts.
        if self.session.take().is_none() {
            return;
        }
        (self.read_started, self.lease) = (None, None);
        self.unsent.clear();
        self.end_term("its session is over", out);
        self.abandoned_writers.clear();
        match self.state {
            ContenderState::Withdrawing => self.pause(out),
            ContenderState::TakingOver { .. } => self.state = ContenderState::Standby,
            _ => {}
        }
        self.connected = false;
        self.check_lease(now, out);
        out.push(ContenderEffect::Send(None, Operation::Open));
    }

    /// Handles an answer for a writer of the registry.
    pub fn on_registry_reply(
        &mut self,
        now: Duration,
        writer: u64,
        reply: Reply,
        out: &mut Vec<ContenderEffect>,
    ) {
        self.check_lease(now, out);
        if let Reply::Expired = reply {
            return self.on_expired(now, out);
        }
        self.update_writer(writer, now, out, |registry, outcomes| registry.on_reply(reply, outcomes));
    }

    /// Continues a writer of the registry after a pause.
    pub fn continue_writer(&mut self, now: Duration, writer: u64, out: &mut Vec<ContenderEffect>) {
        self.check_lease(now, out);
        self.update_writer(writer, now, out, RegistryWriter::resume);
    }

    /// Writes a batch to the registry, if the master leads.
    pub fn write(&mut self, now: Duration, batch: Batch, out: &mut Vec<ContenderEffect>) {
        if let ContenderState::Leading { registry, .. } = &self.state {
            let writer = registry.writer;
            self.update_writer(writer, now, out, |registry, outcomes| registry.write(batch, outcomes));
        }
    }

    fn update_writer(
        &mut self,
        writer: u64,
        now: Duration,
        out: &mut Vec<ContenderEffect>,
        action: impl FnOnce(&mut RegistryWriter, &mut Vec<Outcome>),
    ) {
        let mut outcomes = Vec::new();
        match &mut self.state {
            ContenderState::TakingOver { registry, .. } | ContenderState::Leading { registry, .. }
                if registry.writer == writer =>
            {
                action(registry, &mut outcomes);
            }
            _ => {
                if let Some(abandoned) =
                    self.abandoned_writers.iter_mut().find(|abandoned| abandoned.writer == writer)
                {
                    action(abandoned, &mut outcomes);
                }
                self.abandoned_writers
                    .retain_mut(|abandoned| abandoned.writer != writer || abandoned.is_abandoned());
                outcomes.retain(|outcome| matches!(outcome, Outcome::Send(_) | Outcome::ContinueIn(_)));
            }
        }
        outcomes.into_iter().for_each(|outcome| self.apply_outcome(writer, outcome, now, out));
    }

    fn apply_outcome(
        &mut self,
        writer: u64,
        outcome: Outcome,
        now: Duration,
        out: &mut Vec<ContenderEffect>,
    ) {
        match outcome {
            Outcome::Send(operation) => self.send(Some(writer), operation, out),
            Outcome::ContinueIn(pause) => out.push(ContenderEffect::ContinueWriterIn(pause, writer)),
            Outcome::Written(batch) => out.push(ContenderEffect::Written(batch)),
            Outcome::Failed(why) => self.on_failure(now, why, out),
            Outcome::TakenOver(contents) => match std::mem::replace(&mut self.state, ContenderState::Standby)
            {
                ContenderState::TakingOver { lease, registry } if self.holds(lease, now) => {
                    self.state = ContenderState::Leading { lease, registry };
                    out.push(ContenderEffect::Leads(contents));
                }
                _ => self.check_lease(now, out),
            },
        }
    }

    /// Handles a failure. If the lease still holds, the master withdraws, so that another one can lead.
    fn on_failure(&mut self, now: Duration, why: &'static str, out: &mut Vec<ContenderEffect>) {
        let (ContenderState::TakingOver { lease, .. } | ContenderState::Leading { lease, .. }) = self.state
        else {
            return;
        };
        let was_held = self.holds(lease, now);
        self.end_term(why, out);
        self.state = ContenderState::Standby;
        if !was_held {
            return;
        }
        self.lease = None;
        match self.election.own().map(str::to_owned) {
            Some(own_node) => {
                self.state = ContenderState::Withdrawing;
                self.send(None, Operation::Delete(own_node), out);
            }
            None => self.pause(out),
        }
    }

    fn pause(&mut self, out: &mut Vec<ContenderEffect>) {
        self.state = ContenderState::Paused;
        out.push(ContenderEffect::ContendIn(CONTEND_PAUSE));
    }

    /// Contends again after a pause.
    pub fn contend(&mut self, now: Duration, out: &mut Vec<ContenderEffect>) {
        if let ContenderState::Paused = self.state {
            self.state = ContenderState::Standby;
        }
        self.read_candidates(now, out);
    }

    fn on_candidates(
        &mut self,
        now: Duration,
        nodes: &[String],
        own_node: Option<String>,
        out: &mut Vec<ContenderEffect>,
    ) {
        let Some(read_started) = self.read_started.take() else { return };
        if matches!(self.state, ContenderState::Withdrawing) {
            return;
        }
        match self.election.update(read_started, nodes.iter().map(String::as_str)) {
            ElectionResult::Leads { until } => {
                let id = self.lease.map_or_else(|| self.next(), |(id, _)| id);
                self.lease = Some((id, self.lease.map_or(until, |(_, end)| end.max(until))));
                out.push(ContenderEffect::ReadCandidatesIn(LEADER_READ_INTERVAL));
            }
            ElectionResult::Standby => {
                self.lease = None;
                out.push(ContenderEffect::ReadCandidatesIn(STANDBY_READ_INTERVAL));
            }
            ElectionResult::Absent => {
                self.lease = None;
                self.join(now, own_node, out);
            }
        }
        if let Some(node) = self.election.unread().map(str::to_owned) {
            out.push(ContenderEffect::Send(None, Operation::Read(node)));
        }
    }

    fn join(&mut self, now: Duration, own_node: Option<String>, out: &mut Vec<ContenderEffect>) {
        match (&self.state, own_node) {
            (ContenderState::Withdrawing | ContenderState::Paused, _) => {
                out.push(ContenderEffect::ReadCandidatesIn(STANDBY_READ_INTERVAL));
            }
            // The node was created, but the answer was lost.
            (_, Some(node)) => {
                self.election.set_own(&node);
                self.read_candidates(now, out);
            }
            (_, None) => out.push(ContenderEffect::Send(None, Operation::Create(self.content()))),
        }
    }

    fn content(&self) -> String {
        format!(r#"{{"pid":"master@{}"}}"#, self.address)
    }

    /// Address of the leader, as far as this master knows.
    pub fn leader(&self) -> Option<String> {
        self.election.leader().map(|leader| leader.address.to_string())
    }
}
