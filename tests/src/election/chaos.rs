//! Injects faults into an election.

use super::ensemble::{SERVERS, SESSION_TIMEOUT};
use super::{Election, ElectionEvent, Event, MASTERS, SERVER_TIMEOUT, Timer};
use crate::faults::Fault;

impl Election {
    pub(super) fn chaos(&mut self) {
        if !self.chaotic {
            return;
        }
        let pause = self.within(self.max_fault_pause);
        self.after(pause, Event::Chaos);
        let (master, server) = (self.victim(), self.pick(SERVERS));
        match self.random.below(8) {
            0 => self.partition_network(),
            1 | 2 => self.set_sides([0; SERVERS], [0; MASTERS]),
            3 => self.kill_or_start(server),
            4 => self.restart(master),
            5 => self.stop(master),
            6 => self.break_soon(master),
            _ if self.forced => self.force(master),
            _ => {}
        }
    }

    /// A random master, often the leader.
    fn victim(&mut self) -> usize {
        let leads = (0..MASTERS).find(|master| self.may_act(*master));
        let any = self.pick(MASTERS);
        if let Some(leader) = leads
            && self.random.below(2) == 0
        {
            leader
        } else {
            any
        }
    }

    /// Partitions masters and servers at random.
    fn partition_network(&mut self) {
        let servers = [self.pick(2), self.pick(2), self.pick(2)];
        let masters = [self.pick(2), self.pick(2), self.pick(2)];
        if (0..MASTERS)
            .any(|master| self.may_act(master) && servers.iter().any(|side| *side != masters[master]))
        {
            self.faults.add(Fault::LeaderPartitioned);
        }
        self.set_sides(servers, masters);
    }

    fn set_sides(&mut self, servers: [usize; SERVERS], masters: [usize; MASTERS]) {
        self.note(|| format!("the network: servers {servers:?}, masters {masters:?}"));
        for (server, side) in self.ensemble.servers.iter_mut().zip(servers) {
            server.side = side;
        }
        self.sides = masters;
        self.servers_changed();
        self.cut_connections();
    }

    fn kill_or_start(&mut self, server: usize) {
        let target = &mut self.ensemble.servers[server];
        target.up = !target.up;
        target.boot += u64::from(target.up);
        let up = target.up;
        self.note(|| format!("server {server} runs: {up}"));
        self.servers_changed();
        self.cut_connections();
    }

    /// Servers that lose contact wait for each other for some time, but not after a restart or a closed connection. So
    /// the others may form a majority long before the old leader notices that it has lost its own.
    fn servers_changed(&mut self) {
        let decided = self.ensemble.has_quorum();
        let electing = self.ensemble.update_quorum();
        let generation = self.ensemble.generation;
        let noticed = self.millis(20_000);
        self.after(noticed, Event::QuorumLossNoticed(generation));
        if electing {
            let formed = self.millis(10_000) + self.millis(1000);
            self.after(formed, Event::QuorumFormed(generation));
        } else if decided {
            self.faults.add(Fault::QuorumLost);
        }
    }

    /// Connections over a partition transfer nothing more, which the master notices later. A server that answers no
    /// requests has the same effect.
    fn cut_connections(&mut self) {
        for master in 0..MASTERS {
            match self.current[master] {
                Some(id) if self.endpoints(id).is_none() => self.cut_connection(master),
                _ => self.break_soon(master),
            }
        }
    }

    pub(super) fn cut_connection(&mut self, master: usize) {
        let Some(id) = self.current[master] else { return };
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.is_cut = true;
        }
        let pause = self.within(SERVER_TIMEOUT);
        self.after(pause, Event::ConnectionLost(id));
    }

    fn break_soon(&mut self, master: usize) {
        if self.random.below(2) == 0 {
            self.cut_connection(master);
        }
    }

    fn restart(&mut self, master: usize) {
        self.note(|| format!("master {master} is killed and starts again"));
        if self.masters[master].epoch().is_some() {
            self.faults.add(Fault::LeaderKilled);
        }
        self.masters[master].restart();
        self.current[master] = None;
        self.stopped_until[master] = self.now;
        let away = self.within(self.max_downtime);
        self.schedule(master, away, Timer::Connect);
        self.schedule(master, away, Timer::Ping);
        self.events.push(ElectionEvent::Killed(master));
    }

    fn stop(&mut self, master: usize) {
        let pause = self.within(SESSION_TIMEOUT * 3);
        self.note(|| format!("master {master} is stopped for {pause:?}"));
        if self.may_act(master) && pause > SESSION_TIMEOUT {
            self.faults.add(Fault::LeaderStopped);
        }
        // A new stop never shortens the previous one, because waiting events would be reordered.
        self.stopped_until[master] = self.stopped_until[master].max(self.now + pause);
        self.events.push(ElectionEvent::Stopped(master, pause));
    }

    /// Ends a master's session or removes its candidate node from outside, often while the master is partitioned and
    /// can't notice.
    fn force(&mut self, master: usize) {
        if self.random.below(4) > 0 {
            self.cut_connection(master);
        }
        let (session, node) = (self.masters[master].session, self.masters[master].election.own());
        let node = node.map(str::to_owned);
        match (self.random.below(2), session, node) {
            (0, Some(session), _) if self.ensemble.end_session(session) => {
                self.note(|| format!("the session of master {master} is ended"));
                self.faults.add(Fault::SessionEnded);
            }
            (1, _, Some(node)) if self.ensemble.remove_node(&node) => {
                self.note(|| format!("the candidate of master {master} is removed"));
                self.faults.add(Fault::CandidateRemoved);
            }
            _ => return,
        }
        self.events.push(ElectionEvent::Forced(master));
        self.replicate();
    }

    /// Ends all faults.
    pub fn end_faults(&mut self) {
        self.chaotic = false;
        for server in &mut self.ensemble.servers {
            server.boot += u64::from(!server.up);
            server.up = true;
        }
        self.set_sides([0; SERVERS], [0; MASTERS]);
    }

    /// Returns the leader after the last fault. Fails unless exactly one master leads and all know it.
    pub fn agreed_leader(&self) -> Result<usize, String> {
        let leading: Vec<usize> = (0..MASTERS).filter(|&master| self.may_act(master)).collect();
        let [leader] = leading[..] else { return Err(format!("{leading:?} lead in the end")) };
        match (0..MASTERS).find(|&master| self.leader_for(master) != Some(leader)) {
            Some(other) => Err(format!("{leader} leads, for {other} it is {:?}", self.leader_for(other))),
            None => Ok(leader),
        }
    }
}
