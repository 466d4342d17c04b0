//! Rows of the agent table.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::replicas::ReplicaKey;
use model::{AgentId, FrameworkId, Moment, OfferId, Resources, Timestamp};
use wire::link::{self, LEVEL};
use wire::v1;

use super::HeldImages;
use crate::logic::ids::LinkId;

/// Description of an agent from its registration, as offers and views show it.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentFacts {
    pub id: AgentId,
    /// The registered info, with `id` set.
    pub info: v1::AgentInfo,
    /// `ip:port` of its HTTP API.
    pub address: String,
    /// SemVer version of the agent.
    pub version: String,
    /// Version of tepui for display; empty at level 0.
    pub release: String,
    pub capabilities: Vec<String>,
    /// Its [protocol level](wire::link::LEVEL).
    pub level: u32,
}

impl AgentFacts {
    /// Whether its level mixes with the master's. Any other agent may enforce neither policies nor grants, so its tasks
    /// run on, but it gets no new work and no tunnel.
    pub fn is_compatible(&self) -> bool {
        link::mixes_with(self.level)
    }

    pub fn has_capability(&self, name: &str) -> bool {
        self.capabilities.iter().any(|capability| capability == name)
    }
}

/// A replica of any framework.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    pub framework: FrameworkId,
    pub key: ReplicaKey,
}

/// A registered agent.
#[derive(Clone, Debug)]
pub struct Agent {
    pub facts: Arc<AgentFacts>,
    /// Total resources, with dynamic reservations and persistent volumes.
    pub total: Resources,
    /// Resources used by tasks and executors, by framework, allocated to their roles.
    pub used: BTreeMap<FrameworkId, Resources>,
    pub offers: BTreeMap<OfferId, Resources>,
    /// Resources that are kept for replicas, and are neither used nor offered. They are allocated to their roles, except for
    /// replicas that are still on another agent, and count there.
    pub holds: BTreeMap<ReplicaId, Resources>,
    /// Its link while the agent is connected.
    pub link: Option<LinkId>,
    /// Set while an operator has deactivated the agent.
    pub deactivation: Option<Arc<Deactivation>>,
    /// Time of the first registration with this leader.
    pub registered: Moment,
    /// Time of the last re-registration.
    pub reregistered: Option<Moment>,
    /// Time when the link was lost.
    pub disconnected: Option<Moment>,
    /// Time of the last message while the agent is connected but doesn't respond.
    pub silent_since: Option<Timestamp>,
    /// Whether the agent is silent or has been disconnected for some seconds. Its tasks are then only a fallback.
    pub is_cut_off: bool,
    /// Whether its host answers no handshake. That makes its tasks a fallback, too.
    pub is_host_dead: bool,
    /// The reported reason why the agent can't run new tasks, if any.
    pub reported_problem: Option<AgentProblem>,
    /// Since when `--whitelist` lacks its host.
    pub unlisted_since: Option<Timestamp>,
    /// Whether its disk is too full even for the tasks whose volumes it has.
    pub is_out_of_disk: bool,
    /// The images that it used last.
    pub images: HeldImages,
    /// Id of the agent process. It stays the same when the process repeats its registration.
    pub incarnation: String,
}

impl Agent {
    /// Whether the agent's resources may be offered: it is connected and not deactivated.
    pub fn is_active(&self) -> bool {
        self.link.is_some() && self.deactivation.is_none()
    }

    /// The resources that nothing uses, including offered and held ones.
    /// Whether new tasks can start on it now.
    pub fn takes_work(&self) -> bool {
        let is_lost = self.silent_since.is_some() || self.is_host_dead;
        self.is_active() && !is_lost && self.unlisted_since.is_none() && self.reported_problem.is_none()
    }

    pub fn unused(&self) -> Resources {
        let mut unused = self.total.clone();
        self.used.values().for_each(|used| unused.subtract_up_to(&used.allocated_to(None)));
        unused
    }

    /// What frameworks use or hold, in parts. Mesos has no holds, so its clients must see them as used.
    pub fn allocations(&self) -> impl Iterator<Item = (&FrameworkId, &Resources)> {
        let held = self.holds.iter().map(|(replica, held)| (&replica.framework, held));
        self.used.iter().chain(held)
    }

    /// The sum of its holds.
    pub fn held(&self) -> Resources {
        self.holds.values().flatten().cloned().collect()
    }

    /// The drain of the agent, if an operator has requested one.
    pub fn drain(&self) -> Option<Drain> {
        self.deactivation.as_ref()?.drain
    }

    /// The agent's current problem, if any.
    pub fn problem(&self) -> Option<AgentProblem> {
        if self.link.is_none() {
            return self.disconnected.map(|since| AgentProblem::disconnected(since.wall));
        }
        self.silent_since.map(AgentProblem::silent).or_else(|| self.reported_problem.clone())
    }

    /// Its problem, or else why it is closed to new work although it is healthy.
    pub fn obstacle(&self) -> Option<AgentProblem> {
        self.problem().or_else(|| self.level_problem()).or_else(|| self.whitelist_problem())
    }

    pub fn level_problem(&self) -> Option<AgentProblem> {
        if self.facts.is_compatible() {
            return None;
        }

        let level = self.facts.level;
        let age = if level < LEVEL { "old" } else { "new" };
        let text =
            format!("it is too {age} for the servers (protocol level {level}, but the leader has {LEVEL})");
        let since = self.reregistered.unwrap_or(self.registered).wall;
        Some(AgentProblem { since, text, is_disk_full: false })
    }

    pub fn whitelist_problem(&self) -> Option<AgentProblem> {
        let since = self.unlisted_since?;
        let text = format!("its host name {} is not in the master's --whitelist", self.facts.info.hostname);
        Some(AgentProblem { since, text, is_disk_full: false })
    }

    /// Whether the used and offered resources exceed the total. Only the agent's own report can cause that.
    pub fn is_overcommitted(&self) -> bool {
        let mut taken = Resources::none();
        // A task whose launch was lost may name a shared volume that was never created. It takes nothing.
        for used in self.used.values() {
            taken.add(&used.filter(|resource| !resource.kind.shared).allocated_to(None));
        }
        self.offers.values().for_each(|offered| taken.add(&offered.allocated_to(None)));
        !self.total.contains(&taken.without_copies())
    }
}

/// An agent that was marked unreachable.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LostAgent {
    pub since: Timestamp,
    /// Hostname; empty if an earlier version marked the agent.
    pub hostname: String,
    /// `ip:port` of its HTTP API, or `hostname:port`; empty if an earlier version marked the agent.
    pub address: String,
}

impl LostAgent {
    /// Describes an agent that was lost at `since`. `address` is missing if the agent never registered with this
    /// leader.
    pub fn new(since: Timestamp, info: Option<&v1::AgentInfo>, address: Option<&str>) -> LostAgent {
        let hostname = info.map(|info| info.hostname.clone()).unwrap_or_default();
        let address_from_info = || info.map(|info| format!("{hostname}:{}", info.port()));
        let address = address.map(str::to_owned).or_else(address_from_info).unwrap_or_default();
        LostAgent { since, hostname, address }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AgentProblem {
    pub since: Timestamp,
    /// One sentence for operators, the same on all pages and in logs.
    pub text: String,
    pub is_disk_full: bool,
}

impl AgentProblem {
    /// The problem of an agent without a connection.
    pub fn disconnected(since: Timestamp) -> AgentProblem {
        AgentProblem { since, text: format!("no connection since {since}"), is_disk_full: false }
    }

    pub fn silent(since: Timestamp) -> AgentProblem {
        AgentProblem { since, text: format!("no answer since {since}"), is_disk_full: false }
    }

    /// The problem of an agent that was marked unreachable.
    pub fn lost(since: Timestamp) -> AgentProblem {
        AgentProblem { since, text: format!("lost since {since}"), is_disk_full: false }
    }
}

/// An agent that an operator has deactivated: it is not offered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Deactivation {
    pub drain: Option<Drain>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drain {
    pub phase: DrainPhase,
    pub config: v1::DrainConfig,
    /// Time of the last request.
    pub since: Timestamp,
}

impl Drain {
    /// The drain as a message. Mesos has no state for tasks that move.
    pub fn to_wire(&self) -> v1::DrainInfo {
        let is_over = self.phase == DrainPhase::Drained;
        let state = if is_over { v1::DrainState::Drained } else { v1::DrainState::Draining };
        v1::DrainInfo { state: state.into(), config: self.config }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainPhase {
    /// Frameworks with `MOVES_TASKS_LABEL` move their tasks away. The master kills nothing yet.
    Moving,
    /// All tasks are being killed.
    Draining,
    /// All tasks have terminated, and their frameworks have acknowledged that.
    Drained,
}

impl DrainPhase {
    /// The name in responses for the console, and in exports.
    pub fn name(self) -> &'static str {
        match self {
            DrainPhase::Moving => "moving",
            DrainPhase::Draining => "draining",
            DrainPhase::Drained => "drained",
        }
    }

    pub fn from_name(name: &str) -> Option<DrainPhase> {
        let phases = [DrainPhase::Moving, DrainPhase::Draining, DrainPhase::Drained];
        phases.into_iter().find(|phase| phase.name() == name)
    }
}
