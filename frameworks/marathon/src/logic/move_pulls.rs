//! Pulls an app's images on the agent to which an instance is about to move, before that instance stops.
//!
//! One agent is tried at a time. A failure is not the app's: it delays no launch and rolls nothing back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use model::image_pull::{PullResponse, PullState, unpinned};
use model::{AgentId, Instant, Moment};

use super::event::Agent;
use super::pulls::OnAgent;
use super::spec::WantedImage;
use super::state::ConfigId;

/// The pause after a failed attempt. It stays short, since an operator waits for the drain.
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));

/// The search for an agent that gets all images of an app.
#[derive(Clone, Debug)]
pub(super) struct MovePull {
    pub config: ConfigId,
    pub images: Vec<WantedImage>,
    /// The pull of each image, all on one agent. Empty between attempts.
    attempt: Vec<OnAgent>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
    failed_at: BTreeMap<AgentId, Instant>,
    /// Other agents that have the image whose pull failed last.
    holders: BTreeSet<AgentId>,
    delay: Duration,
    pub retry_at: Instant,
}

impl MovePull {
    pub fn new(config: ConfigId, images: Vec<WantedImage>) -> MovePull {
        MovePull {
            config,
            images,
            attempt: Vec::new(),
            failure: None,
            failed_at: BTreeMap::new(),
            holders: BTreeSet::new(),
            delay: Duration::ZERO,
            retry_at: Instant::ZERO,
        }
    }

    /// The agent of the current attempt.
    pub fn agent(&self) -> Option<&AgentId> {
        self.attempt.first().map(|pull| &pull.agent.id)
    }

    /// The pulls of the current attempt that have no result yet.
    pub fn unfinished(&self) -> impl Iterator<Item = (&WantedImage, &OnAgent)> {
        self.images.iter().zip(&self.attempt).filter(|(_, pull)| pull.status.state == PullState::Pulling)
    }

    /// Begins an attempt on the first of the `agents` that hasn't failed, preferring holders, or else on the one that
    /// failed longest ago.
    pub fn begin(&mut self, now: Moment, agents: &[Arc<Agent>]) {
        let rank =
            |agent: &&Arc<Agent>| (self.failed_at.get(&agent.id).copied(), !self.holders.contains(&agent.id));
        if let Some(agent) = agents.iter().min_by_key(rank) {
            self.attempt = vec![OnAgent::new(now, agent); self.images.len()];
        }
    }

    /// Applies the master's response about an image. Returns whether its pull has finished or failed.
    pub fn apply(&mut self, now: Moment, image: &WantedImage, response: &PullResponse) -> bool {
        let index = self.images.iter().position(|wanted| wanted == image);
        let Some(pull) = index.and_then(|index| self.attempt.get_mut(index)) else { return false };
        let Some(status) = response.agents.iter().find(|status| status.id == pull.agent.id.as_str()) else {
            return false;
        };

        pull.status = status.clone();
        if matches!(status.state, PullState::Failed | PullState::Unreachable) {
            let why = status.message.lines().next().unwrap_or_default();
            self.failure =
                Some(format!("{} failed to pull {}: {why}", pull.agent.host, unpinned(&image.name)));
            self.failed_at.insert(pull.agent.id.clone(), now.instant);
            self.holders = response.holders.iter().map(|id| AgentId::new(id.as_str())).collect();
            self.delay = RETRY_DELAY.after(self.delay);
            self.retry_at = now + self.delay;
            self.attempt.clear();
        }
        status.state != PullState::Pulling
    }
}
