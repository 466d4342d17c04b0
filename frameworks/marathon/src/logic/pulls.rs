//! Pulls first, then replaces: the agents of old instances pull the new images before those instances are killed.
//!
//! Each app that lacks or replaces instances has a row here. The service sends the [`PullOrder`]s of a view to the
//! master, and returns each response as an event. The responses also name the agents that have an image, which placement
//! prefers. Nothing is stored: a new leader asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{InstanceId, PathId, Version};
use model::image_pull::{AgentPull, PullRequest, PullResponse, PullState, is_tag};
use model::{AgentId, CowMap, Instant, Moment, TaskState};

use super::Effect;
use super::event::Agent;
use super::move_pulls::MovePull;
use super::plan::{Availability, InstanceView};
use super::spec::WantedImage;
use super::state::{ConfigId, Failure, Goal, State};

/// A request for the master.
#[derive(Clone, Debug)]
pub struct PullOrder {
    /// The app that needs the image.
    pub app: PathId,
    /// Its definition with that image.
    pub config: ConfigId,
    /// The image.
    pub image: WantedImage,
    /// The agents that are to pull it; none if only the holders are needed.
    pub agents: Vec<AgentId>,
}

impl PullOrder {
    /// The body of the request.
    pub(crate) fn request(&self) -> PullRequest {
        PullRequest {
            agents: self.agents.iter().map(ToString::to_string).collect(),
            ..self.image.request(&self.app)
        }
    }
}

/// Why a definition can't run on an agent, as found ahead of its launch.
pub(super) struct EarlyFailure {
    pub config: ConfigId,
    pub agent: Arc<Agent>,
    pub message: String,
    /// When the attempt began.
    pub began: Instant,
}

/// The pulls of all apps. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Pulls {
    pub apps: CowMap<PathId, AppPulls>,
    /// Apps with an instance that moves once another agent has their images.
    pub moves: CowMap<PathId, MovePull>,
    /// Number of rows that were ever added.
    pub begun: u64,
}

/// The images of an app's active goal.
#[derive(Clone, Debug)]
pub(super) struct AppPulls {
    pub config: ConfigId,
    pub images: Vec<ImagePull>,
    /// Agents that have pulled an image, and whose old instances are gone.
    pub vacated: BTreeMap<AgentId, Arc<Agent>>,
}

/// One image on the agents of the old instances.
#[derive(Clone, Debug)]
pub(super) struct ImagePull {
    pub image: WantedImage,
    pub agents: BTreeMap<AgentId, OnAgent>,
    /// Agents that have the image; `None` until the master has responded.
    pub holders: Option<Arc<BTreeSet<AgentId>>>,
    /// Whether some agent has pulled the image for this app. Then its name and credentials are right.
    is_pullable: bool,
    /// When the current attempt began.
    began: Instant,
    /// Whether that attempt has failed on all agents. The next one follows the app's launch delay.
    pub has_failed: bool,
}

/// A pull on one agent.
#[derive(Clone, Debug)]
pub(super) struct OnAgent {
    pub agent: Arc<Agent>,
    pub status: AgentPull,
    /// When the status was reported.
    pub reported: Instant,
}

impl OnAgent {
    pub fn new(now: Moment, agent: &Arc<Agent>) -> OnAgent {
        OnAgent { agent: agent.clone(), status: AgentPull::default(), reported: now.instant }
    }
}

impl Pulls {
    /// Replaces an app's row unless it is for this goal's config. A goal without images to pull has no row.
    fn follow_goal(&mut self, now: Moment, id: &PathId, goal: &Goal) {
        if self.apps.get(id).is_some_and(|pulls| pulls.config == goal.config) {
            return;
        }
        let images = goal.spec.registry_images().into_iter().map(|image| ImagePull::new(now, image));
        let pulls = AppPulls { config: goal.config, images: images.collect(), vacated: BTreeMap::new() };
        if pulls.images.is_empty() {
            self.apps.remove(id);
        } else {
            self.apps.insert(id.clone(), pulls);
            self.begun += 1;
        }
    }
}

impl AppPulls {
    /// The number of the app's images that an agent isn't known to have.
    pub fn lacked_by(&self, agent: &AgentId) -> usize {
        let has = |pull: &ImagePull| pull.holders.as_ref().is_some_and(|holders| holders.contains(agent));
        self.images.iter().filter(|pull| !has(pull)).count()
    }
}

impl ImagePull {
    fn new(now: Moment, image: WantedImage) -> ImagePull {
        let agents = BTreeMap::new();
        ImagePull { image, agents, holders: None, is_pullable: false, began: now.instant, has_failed: false }
    }

    /// Takes the pull on an agent out of the list, or makes a new one.
    fn take_or_begin(&mut self, now: Moment, agent: &Arc<Agent>) -> OnAgent {
        self.agents.remove(&agent.id).unwrap_or_else(|| OnAgent::new(now, agent))
    }

    /// Whether old instances on an agent have to stay.
    pub fn is_awaited(&self, on_agent: &OnAgent) -> bool {
        match on_agent.status.state {
            PullState::Pulling => true,
            PullState::Failed | PullState::Unreachable => !self.is_pullable,
            PullState::Present | PullState::Unsupported => false,
        }
    }

    /// Applies the master's response. Returns whether a state has changed, not only the progress.
    fn apply(&mut self, now: Moment, response: PullResponse) -> bool {
        let holders = Arc::make_mut(self.holders.get_or_insert_default());
        holders.extend(response.holders.into_iter().map(AgentId::new));
        let mut has_changed = false;
        for status in response.agents {
            let Some(on_agent) = self.agents.get_mut(status.id.as_str()) else { continue };
            has_changed |= on_agent.status.state != status.state;
            if status.state == PullState::Present {
                self.is_pullable = true;
                holders.insert(on_agent.agent.id.clone());
            }
            on_agent.status = status;
            on_agent.reported = now.instant;
        }
        has_changed
    }

    /// One of the failures, if the attempt has just failed on all agents that respond.
    fn take_failure(&mut self) -> Option<OnAgent> {
        let with_state = |state| self.agents.values().find(|on_agent| on_agent.status.state == state);
        if self.is_pullable || self.has_failed || with_state(PullState::Pulling).is_some() {
            return None;
        }
        let failed = with_state(PullState::Failed)?.clone();
        self.has_failed = true;
        Some(failed)
    }

    /// Begins another attempt on the agents where the pull has failed.
    fn retry(&mut self, now: Moment) {
        self.has_failed = false;
        self.began = now.instant;
        for on_agent in self.agents.values_mut().filter(|on_agent| on_agent.status.state == PullState::Failed)
        {
            on_agent.status = AgentPull::default();
        }
    }
}

impl State {
    /// Updates the pulls of an app that should have `count` instances, and marks the instances that wait for them.
    /// `ids` and `views` describe the same instances in the same order.
    pub(super) fn plan_pulls(
        &mut self,
        now: Moment,
        id: &PathId,
        count: u32,
        ids: &[InstanceId],
        views: &mut [InstanceView],
    ) {
        let Some(app) = self.apps.get(id) else { return };
        let is_current = |view: &InstanceView| view.up_to_date && !view.stopping && !view.is_given_up;
        let staying = views.iter().filter(|view| is_current(view) && !view.moving).count();
        let has_work = staying < count as usize || views.iter().any(|view| !view.up_to_date);
        let goal = match &app.record.active {
            Some(goal) if has_work => goal,
            _ => return drop(self.pulls.apps.remove(id)),
        };

        self.pulls.follow_goal(now, id, goal);
        let Some(pulls) = self.pulls.apps.get_mut(id) else { return };

        let instances: Vec<_> = ids.iter().filter_map(|id| self.instances.get(id)).collect();
        let successors = instances
            .iter()
            .zip(&*views)
            .filter(|(instance, view)| is_current(view) && instance.has_started());
        let started = successors.count();
        // Once all successors have started, no old instance makes room for one.
        let pulls_first = started < count as usize && goal.spec.options().pull_first != Some(false);

        let mut old_images: BTreeMap<ConfigId, Vec<WantedImage>> = BTreeMap::new();
        for pull in &mut pulls.images {
            pull.is_pullable |= started > 0;
            if pull.has_failed && app.backoff.until <= now {
                pull.retry(now);
            }

            // Rebuilds the agents that must pull, from those of the outdated instances. Their known states carry over.
            let mut agents = BTreeMap::new();
            for (instance, view) in instances.iter().zip(views.iter_mut()) {
                // The view of an instance that stops for a move is outdated too, but its agent needs no image.
                let record = &instance.record;
                if !pulls_first || app.record.is_up_to_date(record.config) || !view.reachable {
                    continue;
                }
                let old = old_images.entry(record.config).or_insert_with(|| instance.spec.registry_images());
                // A digest is checked even if the agent has it: its credentials or its signature may be void by now.
                if !pull.image.force && is_tag(&pull.image.name) && old.contains(&pull.image) {
                    continue;
                }

                let agent_pull = agents
                    .entry(record.agent.id.clone())
                    .or_insert_with(|| pull.take_or_begin(now, &record.agent));
                view.is_kept |= view.availability != Availability::Down && pull.is_awaited(agent_pull);
            }

            let dropped = std::mem::replace(&mut pull.agents, agents).into_iter();
            let pulled = dropped.filter(|(_, agent_pull)| agent_pull.status.state == PullState::Present);
            pulls.vacated.extend(pulled.map(|(id, agent_pull)| (id, agent_pull.agent)));
        }
    }

    /// Handles the master's response to an order. Pulls that fail everywhere count as a failed launch.
    pub(super) fn on_pull_response(
        &mut self,
        now: Moment,
        order: &PullOrder,
        mut response: PullResponse,
        out: &mut Vec<Effect>,
    ) {
        let PullOrder { app: id, config, image, .. } = order;
        for status in &mut response.agents {
            if status.is_unauthorized && image.may_fetch_credentials {
                // The credentials may be among the fetched files, so only a launch can tell whether the pull works.
                status.state = PullState::Unsupported;
            }
        }

        if self.pulls.moves.get_mut(id).is_some_and(|pull| pull.apply(now, image, &response)) {
            self.dirty.insert(id.clone());
        }

        let pulls = self.pulls.apps.get_mut(id).filter(|pulls| pulls.config == *config);
        let Some(pull) = pulls.and_then(|pulls| pulls.images.iter_mut().find(|pull| pull.image == *image))
        else {
            return;
        };

        if pull.apply(now, response) {
            self.dirty.insert(id.clone());
        }

        let began = pull.began;
        let Some(failed) = pull.take_failure() else { return };
        let failure =
            EarlyFailure { config: *config, agent: failed.agent, message: failed.status.message, began };
        self.fail_before_launch(now, id, failure, out);
    }

    /// Counts a failure like that of a launch.
    pub(super) fn fail_before_launch(
        &mut self,
        now: Moment,
        id: &PathId,
        failure: EarlyFailure,
        out: &mut Vec<Effect>,
    ) {
        let EarlyFailure { config, agent, message, began } = failure;
        let Some(app) = self.apps.get_mut(id) else { return };
        self.dirty.insert(id.clone());

        // An earlier event of the same batch may have changed the goal.
        let Some(goal) = app.record.active.as_ref().filter(|goal| goal.config == config) else { return };
        let is_new = app.backoff.on_failure(now, began, began, &goal.spec);
        app.last_failure = Some(Failure {
            instance: None,
            container: None,
            config,
            agent,
            started: Version::default().next(now.wall_of(began)),
            run_time: now.since(began),
            state: TaskState::Failed,
            message,
            at: now,
        });

        if is_new {
            self.count_failure(now, id, out);
        }
    }
}
