//! Pulls that clients request ahead of a launch: starts them on agents, and keeps their status until it is read.
//!
//! A result is reported once and then forgotten, so the next request is a retry, or renews the agent's lease. Rows
//! belong to links: after an agent has reconnected, the next request starts its pull again.

use std::collections::BTreeMap;
use std::time::Duration;

use model::image_pull::{AgentPull, MAX_PULLS, PullState};
use model::{AgentId, Instant};
use security::access::Path;
use wire::{link, v1};

use crate::logic::ids::LinkId;
use crate::logic::secrets::Resolver;
use crate::logic::state::State;

/// Time after which a pull that no client asks about is forgotten. The agent still finishes it.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// An image with everything that decides how it is pulled. Equal ones share their pulls.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PullKey {
    /// The name as in a task.
    pub image: String,
    /// Whether agents ask the registry even if they have the image.
    pub force: bool,
    /// Path of the secret with the registry credentials.
    pub secret: Option<String>,
    /// The path whose secrets and workload policy apply. The caller has checked the client's right to launch there.
    pub path: Path,
}

/// A request to resolve a name.
#[derive(Debug)]
pub struct ResolveRequest {
    /// The name, and how it would be pulled.
    pub key: PullKey,
    /// The agents to ask if possible, the best first.
    pub agents: Vec<AgentId>,
    /// Whether the agent's own copy of a tag is the answer.
    pub prefer_stored: bool,
}

/// The result of a request.
#[derive(Debug, Default)]
pub struct PullOutcome {
    /// The state on each agent of the request.
    pub agents: Vec<AgentPull>,
    /// The messages that start pulls, for the caller to send.
    pub messages: Vec<(LinkId, link::PullImage)>,
}

/// Why no pull was started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PullError {
    /// The secret is missing, or it or the image belongs to another path.
    #[error("{0}")]
    Secret(String),
    /// This top-level path has too many pulls.
    #[error("{0} has {MAX_PULLS} unfinished image pulls; try again when some have finished")]
    TooMany(Path),
}

/// The pulls that clients wait for.
#[derive(Debug, Default)]
pub(in crate::logic) struct Pulls {
    /// The id of each pull, by top-level path.
    ids: BTreeMap<Path, BTreeMap<PullKey, u64>>,
    rows: BTreeMap<u64, BTreeMap<LinkId, Row>>,
    last_id: u64,
    next_sweep: Instant,
}

/// A pull on one agent.
#[derive(Debug)]
struct Row {
    /// When a client last asked.
    asked: Instant,
    status: link::ImageStatus,
}

impl Pulls {
    /// The id of a pull. A new pull gets the next id, unless its top-level path has too many.
    fn id_of(&mut self, key: &PullKey) -> Result<u64, PullError> {
        let team = key.path.top_level();
        let ids = self.ids.entry(team.clone()).or_default();
        if let Some(id) = ids.get(key) {
            return Ok(*id);
        }
        if ids.len() >= MAX_PULLS {
            return Err(PullError::TooMany(team));
        }
        self.last_id += 1;
        ids.insert(key.clone(), self.last_id);
        Ok(self.last_id)
    }

    /// Forgets a pull if no agent has a row for it any more.
    fn remove_if_finished(&mut self, key: &PullKey, id: u64) {
        if self.rows.get(&id).is_none_or(BTreeMap::is_empty) {
            self.rows.remove(&id);
            self.ids.entry(key.path.top_level()).or_default().remove(key);
        }
    }

    /// Forgets abandoned pulls.
    fn sweep(&mut self, now: Instant) {
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + FORGET_AFTER / 3;
        self.rows.retain(|_, rows| {
            rows.retain(|_, row| now < row.asked + FORGET_AFTER);
            !rows.is_empty()
        });
        self.ids.retain(|_, ids| {
            ids.retain(|_, id| self.rows.contains_key(id));
            !ids.is_empty()
        });
    }

    /// Records an agent's report, unless no client waits for it.
    pub(in crate::logic) fn on_status(&mut self, link: LinkId, status: link::ImageStatus) {
        if let Some(row) = self.rows.get_mut(&status.id).and_then(|rows| rows.get_mut(&link)) {
            row.status = status;
        }
    }

    /// Fills in the state of a pull that was started earlier. Returns false if there is none.
    fn read(&mut self, now: Instant, id: u64, link: LinkId, pull: &mut AgentPull) -> bool {
        let Some(rows) = self.rows.get_mut(&id) else { return false };
        let Some(row) = rows.get_mut(&link) else { return false };
        row.asked = now;
        let status = &row.status;
        pull.bytes = status.done;
        pull.total_bytes = status.total;
        pull.source.clone_from(&status.source);
        if let Some(why) = &status.failure {
            pull.state = PullState::Failed;
            pull.message.clone_from(why);
            pull.is_unauthorized = status.is_unauthorized;
        } else if status.present {
            pull.state = PullState::Present;
        }
        // A result is reported only once, so that the next request starts a new pull.
        if pull.state != PullState::Pulling {
            rows.remove(&link);
        }
        true
    }
}

impl State {
    /// Reports the state of a pull on these agents, and starts it where it isn't in progress. `is_supported` tells
    /// whether the agent on a link can pull ahead.
    pub fn pull_image(
        &mut self,
        now: Instant,
        key: &PullKey,
        agents: &[AgentId],
        is_supported: &dyn Fn(LinkId) -> bool,
    ) -> Result<PullOutcome, PullError> {
        let config = self.pull_credentials(key)?;
        self.pulls.sweep(now);
        let id = self.pulls.id_of(key)?;

        let mut outcome = PullOutcome::default();
        for agent in agents {
            let hostname = self.agents.display_name(agent);
            let mut pull = AgentPull { id: agent.to_string(), hostname, ..AgentPull::default() };
            match self.responding_link(agent) {
                Err(why) => {
                    pull.state = PullState::Unreachable;
                    pull.message = why;
                }
                Ok(link) if !is_supported(link) => {
                    pull.state = PullState::Unsupported;
                    "the agent pulls no images ahead of tasks; see `tepui status`"
                        .clone_into(&mut pull.message);
                }
                Ok(link) => {
                    if !self.pulls.read(now, id, link, &mut pull) {
                        let row = Row { asked: now, status: link::ImageStatus::default() };
                        self.pulls.rows.entry(id).or_default().insert(link, row);
                        let message = link::PullImage {
                            id,
                            image: key.image.clone(),
                            force: key.force,
                            config: config.clone(),
                            path: key.path.to_string(),
                            ..link::PullImage::default()
                        };
                        outcome.messages.push((link, message));
                    }
                }
            }
            outcome.agents.push(pull);
        }

        self.pulls.remove_if_finished(key, id);
        Ok(outcome)
    }

    /// The message that has an agent resolve a name; none if no agent can. The same agent is chosen each time if
    /// possible, because it already has the manifests.
    pub fn resolve_image(
        &mut self,
        request: ResolveRequest,
        is_supported: &dyn Fn(LinkId) -> bool,
    ) -> Result<Option<(LinkId, link::PullImage)>, PullError> {
        let ResolveRequest { key, agents, prefer_stored } = request;
        self.pulls.last_id += 1;
        let message = link::PullImage {
            id: self.pulls.last_id,
            config: self.pull_credentials(&key)?,
            image: key.image,
            force: key.force,
            path: key.path.to_string(),
            resolve_only: true,
            prefer_stored,
        };

        let usable_link =
            |agent: &AgentId| self.responding_link(agent).ok().filter(|link| is_supported(*link));
        let mut link = agents.iter().find_map(usable_link);
        // Another agent's stored copy says nothing about what runs on the requested agents.
        if link.is_none() && !prefer_stored {
            link = self.agents.iter().find_map(|(id, _)| usable_link(id));
        }
        Ok(link.map(|link| (link, message)))
    }

    /// Checks that the path may use the image. Returns the registry credentials: the named secret, or else the path's login.
    fn pull_credentials(&self, key: &PullKey) -> Result<Option<v1::secret::Value>, PullError> {
        model::cluster_images::check_use(&key.image, key.path.as_str())
            .map_err(|why| PullError::Secret(why.into()))?;
        let config = key.secret.as_deref().map(|name| self.pull_config(name, &key.path)).transpose()?;
        let config = config.or_else(|| {
            Resolver::new(&self.secrets, &self.policy.grants).registry_login(&key.image, &key.path)
        });
        Ok(config)
    }

    /// Resolves a secret as a launch at this path would.
    fn pull_config(&self, name: &str, path: &Path) -> Result<v1::secret::Value, PullError> {
        let reference = v1::secret::Reference { name: name.to_owned(), key: None };
        let value = Resolver::new(&self.secrets, &self.policy.grants).value(&reference, path);
        let value = value.map_err(|update| PullError::Secret(update.message))?;
        Ok(v1::secret::Value { data: value.into() })
    }

    /// The link of an agent that responds. The error is a sentence for users.
    fn responding_link(&self, agent: &AgentId) -> Result<LinkId, String> {
        let row = self.agents.get(agent).ok_or("no such agent is registered")?;
        match row.link {
            Some(link) if row.silent_since.is_none() => Ok(link),
            _ => Err(row.problem().map(|problem| problem.text).unwrap_or_default()),
        }
    }
}
