//! Simulates the connections between masters and servers, which keep the order of messages. A request on a partitioned
//! connection may arrive later, until one end closes it; its answer doesn't.

use std::time::Duration;

use super::ensemble::{Answer, Head, Operation, Reply, SERVERS, ServerState};
use super::{Connection, ContenderEffect, Election, ElectionEvent, Event, MASTERS, Request, Timer};
use crate::faults::Fault;

impl Election {
    /// Connects a master to a server. ZooKeeper: a client refuses servers that know less than it has already seen.
    pub(super) fn connect(&mut self, master: usize) {
        if self.current[master].is_some() {
            return;
        }
        let (side, server) = (self.sides[master], self.pick(SERVERS));
        let target = &self.ensemble.servers[server];
        let knows = target.tree.zxid >= self.masters[master].last_zxid;
        if target.side != side || target.state != ServerState::Serving || !knows {
            return self.schedule_within(master, 1000, Timer::Connect);
        }
        let connection = Connection {
            master,
            server,
            boot: target.boot,
            is_cut: false,
            is_closed: false,
            delayed_until: self.now,
        };
        self.last_connection += 1;
        self.connections.insert(self.last_connection, connection);
        self.current[master] = Some(self.last_connection);
        let operation = self.masters[master].session.map_or(Operation::Open, Operation::Resume);
        self.apply_effects(master, vec![ContenderEffect::Send(None, operation)]);
    }

    /// Random delay of a message, which never overtakes an earlier one.
    pub(super) fn message_delay(&mut self, master: usize) -> Duration {
        let slow = if self.chaotic && self.random.below(50) == 0 { 3000 } else { 20 };
        let arrival = (self.now + self.millis(slow)).max(self.arrival[master]);
        self.arrival[master] = arrival;
        arrival - self.now
    }

    /// The server, if the network can deliver a request to it.
    fn reaches(&self, connection: &Connection) -> Option<usize> {
        let server = &self.ensemble.servers[connection.server];
        let passes = !connection.is_closed && server.boot == connection.boot && server.up;
        (passes && server.side == self.sides[connection.master]).then_some(connection.server)
    }

    /// The master and the server of a connection, if it still works.
    pub(super) fn endpoints(&self, id: u64) -> Option<(usize, usize)> {
        let connection = self.connections.get(&id).filter(|connection| !connection.is_cut)?;
        if self.current[connection.master] != Some(id) {
            return None;
        }
        self.reaches(connection).map(|server| (connection.master, server))
    }

    pub(super) fn on_request(&mut self, request: Request) {
        let Some(&connection) = self.connections.get(&request.connection) else { return };
        if connection.delayed_until > self.now {
            return self.after(connection.delayed_until - self.now, Event::RequestArrives(request));
        }
        match self.reaches(&connection) {
            Some(server) => self.answer_request(connection.master, server, request),
            // The kernel repeats the request until the connection is closed.
            None if self.random.below(2) == 0 => {
                let pause = self.millis(5000);
                self.delay_request(pause, request);
            }
            None => self.close(request.connection),
        }
    }

    fn close(&mut self, connection: u64) {
        if let Some(connection) = self.connections.get_mut(&connection) {
            connection.is_closed = true;
        }
    }

    /// Delays a request, and with it all later ones on the connection.
    fn delay_request(&mut self, pause: Duration, request: Request) {
        if let Some(connection) = self.connections.get_mut(&request.connection).filter(|it| !it.is_closed) {
            connection.delayed_until = self.now + pause;
            self.after(pause, Event::RequestArrives(request));
        }
    }

    fn answer_request(&mut self, master: usize, server: usize, request: Request) {
        let before = self.ensemble.tree.head.0;
        let at = (server, request.connection);
        let reply = match self.ensemble.answer(at, request.session, &request.operation, self.now) {
            Answer::Now(reply) => reply,
            Answer::Later => {
                if let Operation::Write(_) = request.operation {
                    self.faults.add(Fault::WriteDelayed);
                }
                return self.delay_request(Duration::from_millis(500), request);
            }
            Answer::Never => return,
        };
        if !matches!(request.operation, Operation::Ping) {
            self.note(|| {
                format!("server {server} answers master {master} {:?}: {reply:?}", request.operation)
            });
        }
        self.check_registry_write(master, before, &request.operation, &reply);
        self.notify_watchers();
        self.replicate();
        let (pause, zxid) = (self.message_delay(master), self.ensemble.servers[server].tree.zxid);
        let (connection, by, reply) = (request.connection, request.by, Some(reply));
        self.after(pause, Event::ReplyArrives { connection, by, zxid, reply });
    }

    /// Checks that a write is either a takeover or comes from the master that took over last.
    fn check_registry_write(&mut self, master: usize, before: Head, operation: &Operation, reply: &Reply) {
        let Operation::Write(write) = operation else { return };
        let after = write.head;
        match reply {
            Reply::Written(_) => self.written += 1,
            Reply::NoNode | Reply::BadVersion => return self.faults.add(Fault::WriteFenced),
            _ => return,
        }
        let fits = match after.serial {
            0 => after.epoch > before.epoch,
            serial => (before.epoch, before.writer, before.serial + 1) == (after.epoch, after.writer, serial),
        };
        if !fits {
            self.violation =
                Some(format!("master {master} writes {after:?} into the registry after {before:?}"));
        }
    }

    /// Lets the other servers apply new writes later.
    pub(super) fn replicate(&mut self) {
        for server in 0..SERVERS {
            let target = &mut self.ensemble.servers[server];
            if target.tree.zxid != self.ensemble.tree.zxid
                && !std::mem::replace(&mut target.is_catching_up, true)
            {
                let slow = if self.random.below(20) == 0 { 5000 } else { 200 };
                let pause = self.millis(slow);
                self.after(pause, Event::Replicate(server));
            }
        }
    }

    /// Notifies the masters that watch the nodes at a server of changes. (A notification without a watch does no harm.)
    pub(super) fn notify_watchers(&mut self) {
        for server in std::mem::take(&mut self.ensemble.changed_servers) {
            self.events.push(ElectionEvent::Candidates(server));
            let zxid = self.ensemble.servers[server].tree.zxid;
            for master in 0..MASTERS {
                let Some(connection) = self.current[master] else { continue };
                if self.endpoints(connection) == Some((master, server)) {
                    let pause = self.message_delay(master);
                    self.after(pause, Event::ReplyArrives { connection, by: None, zxid, reply: None });
                }
            }
        }
    }

    pub(super) fn on_reply(&mut self, connection: u64, by: Option<u64>, zxid: u64, reply: Option<Reply>) {
        let Some((master, _)) = self.endpoints(connection) else {
            if let Some(Reply::Written(_)) = reply {
                self.faults.add(Fault::AnswerLost);
            }
            return;
        };
        let (contender, now) = (&mut self.masters[master], self.now);
        contender.last_zxid = contender.last_zxid.max(zxid);
        let mut effects = Vec::new();
        match (reply, by) {
            (Some(reply), Some(writer)) => contender.on_registry_reply(now, writer, reply, &mut effects),
            (Some(reply), None) => contender.on_reply(now, reply, &mut effects),
            (None, _) => contender.read_candidates(now, &mut effects),
        }
        self.apply_effects(master, effects);
    }

    pub(super) fn on_connection_lost(&mut self, connection: u64) {
        let Some(&Connection { master, .. }) = self.connections.get(&connection) else { return };
        if self.current[master] != Some(connection) {
            return;
        }
        self.current[master] = None;
        self.note(|| format!("master {master} has lost its connection"));
        let mut effects = Vec::new();
        self.masters[master].disconnected(self.now, &mut effects);
        self.apply_effects(master, effects);
        self.schedule_within(master, 500, Timer::Connect);
    }

    /// Servers notice that they have lost the majority, and close their connections.
    pub(super) fn notice_lost_quorum(&mut self) {
        self.ensemble.notice_lost_quorum();
        for master in 0..MASTERS {
            let connection = self.current[master].and_then(|id| self.connections.get_mut(&id));
            let Some(connection) = connection else { continue };
            if self.ensemble.servers[connection.server].state == ServerState::Silent {
                connection.is_closed = true;
                self.cut_connection(master);
            }
        }
    }
}
