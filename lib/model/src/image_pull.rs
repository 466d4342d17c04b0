//! Request and response of the master's `POST /images/pull`, which pulls an image on agents ahead of their tasks.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::overview::or_default;

/// The master's route.
pub const ROUTE: &str = "/images/pull";
/// The entry of `agents` that selects all registered agents.
pub const ALL_AGENTS: &str = "all";
/// Maximum number of unfinished pulls of one top-level path, in the master and on each agent.
pub const MAX_PULLS: usize = 1000;

/// State of a pull on one agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PullState {
    /// The pull is in progress.
    #[default]
    Pulling,
    /// The image is in the agent's store. Reported once: the next request starts another pull.
    Present,
    /// The pull has failed. Reported once, too.
    Failed,
    /// The agent is unknown, disconnected or silent.
    Unreachable,
    /// The agent's version pulls images only for tasks.
    #[serde(other)]
    Unsupported,
}

crate::answers! {
    /// A request, which the client repeats for the agents that are still pulling.
    struct PullRequest {
        /// The name as in a task.
        image: String,
        /// Whether agents ask the registry even if they have the image.
        force: bool,
        /// Path of the secret with the registry credentials.
        secret: Option<String>,
        /// The path whose permissions, secrets and workload policy apply.
        path: String,
        /// Ids or host names, or [`ALL_AGENTS`]. Without any, the response has only the holders.
        agents: Vec<String>,
    }

    /// The state of the pull at the time of the request.
    struct PullResponse {
        agents: Vec<AgentPull>,
        /// Ids of other agents that have an image of this name.
        holders: Vec<String>,
    }

    /// The pull on one agent.
    struct AgentPull {
        id: String,
        hostname: String,
        state: PullState,
        /// Bytes downloaded so far.
        bytes: u64,
        /// Size of the layers that the agent lacked; 0 while that is unknown.
        total_bytes: u64,
        /// Why the agent doesn't get the image.
        #[serde(skip_serializing_if = "String::is_empty")]
        message: String,
        /// Host of the agent that sent the layers; empty for the registry.
        #[serde(skip_serializing_if = "String::is_empty")]
        source: String,
    }

    /// Progress of the pull of one image on several agents.
    struct PullSummary {
        image: String,
        /// Number of agents that don't have the image yet.
        waiting: usize,
        agents: usize,
        /// Mean progress of the waiting agents.
        percent: u64,
    }
}

impl AgentPull {
    /// The downloaded share of the image, from 0 to 100.
    pub fn percent(&self) -> u64 {
        self.bytes.saturating_mul(100).checked_div(self.total_bytes).unwrap_or_default().min(100)
    }
}

impl PullSummary {
    /// Summarizes the pulls that are waited for, of `agents` in all.
    pub fn new<'a>(image: &str, agents: usize, waiting: impl Iterator<Item = &'a AgentPull>) -> PullSummary {
        let (waiting, sum) =
            waiting.fold((0_usize, 0_u64), |(count, sum), pull| (count + 1, sum + pull.percent()));
        PullSummary { image: image.to_owned(), waiting, agents, percent: sum / waiting.max(1) as u64 }
    }

    /// Rounds the progress down to tens, for output that prints each change.
    #[must_use]
    pub fn rounded(self) -> PullSummary {
        PullSummary { percent: self.percent / 10 * 10, ..self }
    }
}

impl fmt::Display for PullSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PullSummary { image, waiting, agents, percent } = self;
        let noun = if *agents == 1 { "agent" } else { "agents" };
        write!(f, "waiting for {image} on {waiting} of {agents} {noun}, {percent} %")
    }
}
