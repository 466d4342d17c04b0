//! Simulates a ZooKeeper ensemble with the guarantees that masters rely on, and no more.
//!
//! A majority of the servers decides writes, in one order. Each server applies them in its own time. A read returns the
//! server's own state; after a `sync` that is at least the majority's state at the time of the request. Servers that
//! have lost the majority keep answering reads for a while, even after the others have elected a new leader. This
//! includes `sync`, since their leader may be the old one. Sessions expire by the clock of the majority's leader; a new
//! leader restarts their timeouts. The nodes of a session are removed with it, and not before. A session belongs to the
//! connection on which it was last resumed: requests on an older one are ignored. Watches are notified before anything
//! newer is read from the same server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use master::logic::{RegistryOperation, RegistryState};

/// Number of servers.
pub const SERVERS: usize = 3;
/// Session timeout.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The head of the registry: identifies the last write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Head {
    /// Epoch of the leader.
    pub epoch: u64,
    /// Number of the leader's write.
    pub serial: u64,
    /// Unique number of the writer.
    pub writer: u64,
}

/// The replicated data.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// Number of the last write.
    pub zxid: u64,
    /// Candidate nodes by name, with their session and content.
    pub nodes: BTreeMap<String, (u64, String)>,
    /// The registry's head and its version; 0 before the first write.
    pub head: (Head, u64),
    /// The registry's contents.
    pub registry: Arc<RegistryState>,
    created: u64,
}

/// Relation of a server to the majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerState {
    /// Belongs to the majority.
    Serving,
    /// Has lost the majority, and doesn't know it yet.
    Stale,
    /// Answers no requests.
    Silent,
}

#[derive(Clone, Debug)]
pub struct Server {
    /// The data that this server has applied.
    pub tree: Tree,
    pub state: ServerState,
    /// Whether the server runs.
    pub up: bool,
    /// Number of restarts.
    pub boot: u64,
    /// Whether the server is about to apply the latest writes.
    pub is_catching_up: bool,
    /// The server's side of a partitioned network.
    pub side: usize,
}

#[derive(Debug)]
struct Session {
    last_contact: Duration,
    /// The connection that the session belongs to.
    connection: u64,
}

/// All servers, and the data that the majority has decided.
#[derive(Debug)]
pub struct Ensemble {
    pub servers: Vec<Server>,
    /// The data that the majority has decided.
    pub tree: Tree,
    /// Servers that have learned of other candidates, and still have to notify watches.
    pub changed_servers: Vec<usize>,
    leader: Option<usize>,
    /// The previous leader, as long as it doesn't know that it lost the majority.
    stale_leader: Option<usize>,
    sessions: BTreeMap<u64, Session>,
    last_session: u64,
    /// Raised by each change of servers or network, which invalidates events planned before.
    pub generation: u64,
}

/// A client's request.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Open a session.
    Open,
    /// Resume a session.
    Resume(u64),
    /// Keep the session alive.
    Ping,
    /// A write that needs a majority, or only a `sync`; then the names of all nodes.
    ReadCandidates {
        /// Whether a majority must confirm it.
        confirmed: bool,
    },
    /// Read the content of a node, as the server knows it.
    Read(String),
    /// Create an ephemeral sequential node with this content.
    Create(String),
    /// Delete a node.
    Delete(String),
    /// `sync`, then read the registry's head.
    Head,
    /// Read the registry's contents, as the server knows them.
    Registry,
    /// Write the head and the changes, if the conditions hold.
    Write(Box<Write>),
}

/// A transaction with its conditions.
#[derive(Clone, Debug)]
pub struct Write {
    /// Condition: this candidate's node exists.
    pub own_node: String,
    /// Condition: the head has this version.
    pub version: u64,
    /// The new head.
    pub head: Head,
    /// Changes of the registry.
    pub changes: Vec<RegistryOperation>,
}

/// An answer to a client.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The session is open. Its number may be new.
    Session(u64),
    /// The session doesn't exist.
    Expired,
    /// Success without data.
    Done,
    /// All nodes, and the node of this session.
    Nodes(Vec<String>, Option<String>),
    /// A node's name and content; no content if it doesn't exist.
    Content(String, Option<String>),
    /// The name of the new node.
    Created(String),
    /// The node was deleted.
    Deleted,
    /// The head and its version.
    Head(Head, u64),
    /// The registry's contents.
    Registry(Arc<RegistryState>),
    /// The write was done, and the head has this version now.
    Written(u64),
    /// The writer's own node doesn't exist.
    NoNode,
    /// The head has another version.
    BadVersion,
}

/// How a server handles a request.
#[derive(Debug)]
pub enum Answer {
    /// Answers it at once.
    Now(Reply),
    /// Delays it until the server belongs to a majority.
    Later,
    /// Ignores it, because the session has moved to another connection.
    Never,
}

impl Ensemble {
    /// A healthy ensemble without data.
    pub fn new() -> Ensemble {
        let server = Server {
            tree: Tree::default(),
            state: ServerState::Serving,
            up: true,
            boot: 0,
            is_catching_up: false,
            side: 0,
        };
        Ensemble {
            servers: vec![server; SERVERS],
            tree: Tree::default(),
            changed_servers: Vec::new(),
            leader: Some(0),
            stale_leader: None,
            sessions: BTreeMap::new(),
            last_session: 0,
            generation: 0,
        }
    }

    /// Whether a majority decides writes.
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some()
    }

    /// The servers that can form a majority now.
    fn majority(&self) -> Vec<usize> {
        let on = |side: usize| {
            let servers = self.servers.iter().enumerate();
            servers.filter(|(_, s)| s.up && s.side == side).map(|(i, _)| i).collect::<Vec<_>>()
        };
        [on(0), on(1)].into_iter().find(|side| side.len() > SERVERS / 2).unwrap_or_default()
    }

    /// Handles a change of servers or network. Returns whether a majority is possible, which may first need an
    /// election.
    pub fn update_quorum(&mut self) -> bool {
        self.generation += 1;
        let majority = self.majority();
        let led = self.leader.is_some_and(|leader| majority.contains(&leader));
        for (i, server) in self.servers.iter_mut().enumerate() {
            if !server.up {
                server.state = ServerState::Silent;
            } else if server.state == ServerState::Serving && !(led && majority.contains(&i)) {
                server.state = ServerState::Stale;
            }
        }
        if let (false, Some(leader)) = (led, self.leader) {
            // The old leader knows all that it has decided.
            self.catch_up(leader);
            (self.leader, self.stale_leader) = (None, Some(leader));
        }
        !majority.is_empty()
    }

    /// Servers that lost the majority notice it.
    pub fn notice_lost_quorum(&mut self) {
        self.stale_leader = None;
        for server in self.servers.iter_mut().filter(|server| server.state == ServerState::Stale) {
            server.state = ServerState::Silent;
        }
    }

    /// Forms a majority, whose leader knows all decided writes.
    pub fn form_quorum(&mut self, now: Duration) {
        let majority = self.majority();
        if majority.is_empty() {
            return;
        }
        if self.leader.is_none() {
            self.leader = majority.first().copied();
            self.sessions.values_mut().for_each(|session| session.last_contact = now);
        }
        if self.stale_leader.is_some_and(|leader| majority.contains(&leader)) {
            self.stale_leader = None;
        }
        for i in majority {
            self.servers[i].state = ServerState::Serving;
            self.catch_up(i);
        }
    }

    /// A server applies all decided writes.
    pub fn replicate_to(&mut self, server: usize) {
        self.servers[server].is_catching_up = false;
        if self.servers[server].state == ServerState::Serving {
            self.catch_up(server);
        }
    }

    fn catch_up(&mut self, server: usize) {
        let known = &mut self.servers[server].tree;
        if known.zxid != self.tree.zxid {
            if !known.nodes.keys().eq(self.tree.nodes.keys()) {
                self.changed_servers.push(server);
            }
            *known = self.tree.clone();
        }
    }

    /// Expires sessions that were idle for too long, and removes their nodes.
    pub fn expire(&mut self, now: Duration) {
        let silent = |session: &Session| now.saturating_sub(session.last_contact) > SESSION_TIMEOUT;
        if self.leader.is_some() && self.sessions.values().any(silent) {
            self.sessions.retain(|_, session| !silent(session));
            self.tree.nodes.retain(|_, (owner, _)| self.sessions.contains_key(owner));
            self.tree.zxid += 1;
        }
    }

    /// An operator ends a session. Returns false if it doesn't exist.
    pub fn end_session(&mut self, session: u64) -> bool {
        let ended = self.leader.is_some() && self.sessions.remove(&session).is_some();
        if ended {
            self.tree.nodes.retain(|_, (owner, _)| *owner != session);
            self.tree.zxid += 1;
        }
        ended
    }

    /// An operator removes a candidate's node. Returns false if it doesn't exist.
    pub fn remove_node(&mut self, node: &str) -> bool {
        let removed = self.leader.is_some() && self.tree.nodes.remove(node).is_some();
        self.tree.zxid += u64::from(removed);
        removed
    }

    /// Handles a client's request at a server.
    pub fn answer(
        &mut self,
        (server, connection): (usize, u64),
        session: Option<u64>,
        operation: &Operation,
        now: Duration,
    ) -> Answer {
        match self.servers[server].state {
            ServerState::Silent => return Answer::Later,
            ServerState::Stale => return self.answer_stale(server, session, operation),
            ServerState::Serving => {}
        }
        if let Operation::Open = operation {
            self.last_session += 1;
            self.sessions.insert(self.last_session, Session { last_contact: now, connection });
            return Answer::Now(Reply::Session(self.last_session));
        }
        let id = if let Operation::Resume(session) = operation { Some(*session) } else { session };
        let Some((id, session)) = id.and_then(|id| Some((id, self.sessions.get_mut(&id)?))) else {
            return Answer::Now(Reply::Expired);
        };
        if let Operation::Resume(_) = operation {
            session.connection = connection;
        } else if session.connection != connection {
            return Answer::Never;
        }
        session.last_contact = now;
        Answer::Now(self.execute(server, id, operation))
    }

    /// Handles a request at a server that has lost the majority. Followers get no answer from their old leader, but
    /// that one still believes to lead.
    fn answer_stale(&self, server: usize, session: Option<u64>, operation: &Operation) -> Answer {
        let (tree, leads) = (&self.servers[server].tree, self.stale_leader == Some(server));
        match operation {
            Operation::ReadCandidates { confirmed: false } if leads => Answer::Now(nodes(tree, session)),
            Operation::Head if leads => Answer::Now(Reply::Head(tree.head.0, tree.head.1)),
            // Servers answer pings themselves.
            Operation::Ping => Answer::Now(Reply::Done),
            Operation::Read(node) => Answer::Now(content(tree, node)),
            Operation::Registry => Answer::Now(Reply::Registry(tree.registry.clone())),
            _ => Answer::Later,
        }
    }

    fn execute(&mut self, server: usize, session: u64, operation: &Operation) -> Reply {
        match operation {
            Operation::Open | Operation::Resume(_) => Reply::Session(session),
            Operation::Ping => Reply::Done,
            Operation::ReadCandidates { confirmed } => {
                self.tree.zxid += u64::from(*confirmed);
                self.catch_up(server);
                nodes(&self.tree, Some(session))
            }
            Operation::Read(node) => content(&self.servers[server].tree, node),
            Operation::Head => {
                self.catch_up(server);
                Reply::Head(self.tree.head.0, self.tree.head.1)
            }
            Operation::Registry => Reply::Registry(self.servers[server].tree.registry.clone()),
            Operation::Create(_) | Operation::Delete(_) | Operation::Write(_) => {
                let reply = self.write_tree(session, operation);
                // After a write a client can read it from the same server.
                self.catch_up(server);
                reply
            }
        }
    }

    fn write_tree(&mut self, session: u64, operation: &Operation) -> Reply {
        let tree = &mut self.tree;
        match operation {
            Operation::Create(content) => {
                let name = format!("json.info_{:010}", tree.created);
                tree.created += 1;
                tree.nodes.insert(name.clone(), (session, content.clone()));
                tree.zxid += 1;
                Reply::Created(name)
            }
            Operation::Delete(node) => {
                tree.zxid += u64::from(tree.nodes.remove(node).is_some());
                Reply::Deleted
            }
            Operation::Write(write) => tree.write(write),
            _ => Reply::Done,
        }
    }
}

impl Tree {
    fn write(&mut self, write: &Write) -> Reply {
        if !self.nodes.contains_key(&write.own_node) {
            return Reply::NoNode;
        }
        if self.head.1 != write.version {
            return Reply::BadVersion;
        }
        self.zxid += 1;
        self.head = (write.head, self.head.1 + 1);
        let registry = Arc::make_mut(&mut self.registry);
        registry.epoch = write.head.epoch;
        write.changes.iter().for_each(|change| registry.apply(change));
        Reply::Written(self.head.1)
    }

    /// Address of the leading candidate.
    pub fn leader(&self) -> Option<&str> {
        self.nodes.values().next().map(|(_, content)| content.as_str())
    }
}

fn nodes(tree: &Tree, session: Option<u64>) -> Reply {
    let session_node = tree.nodes.iter().find(|(_, (owner, _))| Some(*owner) == session);
    Reply::Nodes(tree.nodes.keys().cloned().collect(), session_node.map(|(name, _)| name.clone()))
}

fn content(tree: &Tree, node: &str) -> Reply {
    Reply::Content(node.to_owned(), tree.nodes.get(node).map(|(_, content)| content.clone()))
}
