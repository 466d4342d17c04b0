//! Detects agents where launches keep failing: a full disk, for example, fails each task at once, so the agent seems
//! free and would get the next tasks, too.
//!
//! An agent is avoided only if the same config runs elsewhere. A bad command fails everywhere, so it doesn't count
//! against agents. If only one app fails on an agent, and it also fails elsewhere or has crashed after a successful
//! launch, other apps keep using the agent. So they do after refused launches, which depend on an app's image, credentials
//! or team.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::{InstanceId, PathId};
use backoff::Backoff;
use model::{AgentId, CowMap, Instant, Moment};

use super::event::Agent;
use super::state::{ConfigId, InstanceState, Phase, instances_of};
use super::task_ends::TaskEnd;

/// A launch counts as successful once the instance has run for this long.
const MIN_RUN_TIME: Duration = Duration::from_secs(10);
/// Failed launches of the same config before an agent may be avoided.
const MIN_FAILURES: u32 = 2;
/// How long an agent is avoided. This doubles with each further failure.
const AVOID_TIME: Backoff = Backoff::new(Duration::from_secs(20), Duration::from_secs(300));
/// Failures are forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Recently failed launches, by agent. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct FailingAgents {
    agents: CowMap<AgentId, FailingAgent>,
    /// The apps that have crashed after a successful launch, with the time of their last failure.
    crashed: CowMap<PathId, Instant>,
}

#[derive(Clone, Debug)]
struct FailingAgent {
    agent: Arc<Agent>,
    launches: BTreeMap<(PathId, ConfigId), FailedLaunches>,
    /// The instance that started there last, since the first failure.
    last_started: Option<InstanceId>,
}

/// Launches of one config that failed on an agent.
#[derive(Clone, Debug, Default)]
struct FailedLaunches {
    count: u32,
    first: Instant,
    last: Instant,
    message: String,
    is_refused: bool,
}

impl FailedLaunches {
    /// How long the agent is avoided after the last failure. `count` must be at least [`MIN_FAILURES`].
    fn avoid_time(&self) -> Duration {
        AVOID_TIME.nth(self.count - MIN_FAILURES)
    }

    /// Whether no launch was successful since the first failure.
    fn is_current(&self, last_success: Option<&Instant>) -> bool {
        last_success.is_none_or(|launched| *launched < self.first)
    }
}

impl InstanceState {
    /// Whether its launch succeeded: it has run for a while.
    fn has_run(&self, now: Moment) -> bool {
        self.started_at.is_some_and(|started| now >= started + MIN_RUN_TIME)
    }

    fn runs_well(&self, now: Moment) -> bool {
        self.phase == Phase::Running && self.has_run(now)
    }
}

impl FailingAgents {
    /// Records that an instance exited or never ran. It counts as a failed launch unless it ran for a while.
    pub(super) fn on_failure(
        &mut self,
        now: Moment,
        id: &InstanceId,
        instance: &InstanceState,
        end: &TaskEnd,
    ) {
        if instance.has_run(now) || self.crashed.get(&id.app).is_some() {
            self.crashed.insert(id.app.clone(), now.instant);
        }
        if instance.has_run(now) {
            return;
        }

        let record = &instance.record;
        let mut failing_agent = match self.agents.get(&record.agent.id) {
            Some(known) => FailingAgent::clone(known),
            None => {
                FailingAgent { agent: record.agent.clone(), launches: BTreeMap::new(), last_started: None }
            }
        };

        let first_failure = || FailedLaunches { first: now.instant, ..FailedLaunches::default() };
        let failed =
            failing_agent.launches.entry((id.app.clone(), record.config)).or_insert_with(first_failure);
        failed.count += 1;
        failed.last = now.instant;
        failed.message.clone_from(&end.message);
        failed.is_refused = end.is_refused;
        self.agents.insert(record.agent.id.clone(), failing_agent);
    }

    /// Records that an instance started. Apps whose launches failed on the agent say nothing about whether it works for
    /// others.
    pub(super) fn on_start(&mut self, id: &InstanceId, agent: &AgentId) {
        if let Some(failing) = self.agents.get_mut(agent)
            && !failing.launches.keys().any(|(app, _)| *app == id.app)
        {
            failing.last_started = Some(id.clone());
        }
    }

    pub(super) fn forget_old(&mut self, now: Moment) {
        let has_expired = |last: &Instant| now > *last + FORGET_AFTER;
        let recovered = self.crashed.iter().filter(|(_, last)| has_expired(last));
        let recovered: Vec<PathId> = recovered.map(|(app, _)| app.clone()).collect();
        for app in recovered {
            self.crashed.remove(&app);
        }
        let is_old = |failed: &FailedLaunches| now > failed.last + FORGET_AFTER;
        let has_old = |failing: &FailingAgent| failing.launches.values().any(is_old);
        let agents: Vec<AgentId> = self
            .agents
            .iter()
            .filter(|(_, failing)| has_old(failing))
            .map(|(agent, _)| agent.clone())
            .collect();
        for agent in agents {
            let Some(failing) = self.agents.get_mut(&agent) else { continue };
            failing.launches.retain(|_, failed| !is_old(failed));
            if failing.launches.is_empty() {
                self.agents.remove(&agent);
            }
        }
    }

    /// How many launches of a config failed on an agent. Agents with fewer failures are preferred.
    pub(super) fn failures(&self, agent: &AgentId, app: &PathId, config: ConfigId) -> u32 {
        let entry = self.agents.get(agent).and_then(|entry| entry.launches.get(&(app.clone(), config)));
        entry.map_or(0, |failed| failed.count)
    }

    /// The agents that get no new instances at the moment.
    pub(super) fn avoided(
        &self,
        now: Moment,
        instances: &CowMap<InstanceId, InstanceState>,
    ) -> AvoidedAgents {
        // The last successful launch of each config on each agent.
        let mut by_config: BTreeMap<&(PathId, ConfigId), BTreeMap<&AgentId, Instant>> = BTreeMap::new();
        let mut avoided = BTreeMap::new();
        for (id, failing) in self.agents.iter() {
            let mut apps = BTreeMap::new();
            let mut witnesses = BTreeSet::new();
            for (config, failed) in &failing.launches {
                if failed.count < MIN_FAILURES || now >= failed.last + failed.avoid_time() {
                    continue;
                }
                let successes =
                    by_config.entry(config).or_insert_with(|| self.last_successes(now, config, instances));
                // The config hasn't worked here since it began to fail, but it works on another agent.
                if failed.is_current(successes.get(id)) && successes.keys().any(|agent| *agent != id) {
                    let (app, _) = config;
                    apps.insert(app.clone(), failed.message.clone());
                    if !failed.is_refused {
                        witnesses.insert(app);
                    }
                }
            }

            if !apps.is_empty() {
                let last = failing.last_started.as_ref().and_then(|id| instances.get(id));
                let works_for_others = last.is_some_and(|instance| instance.runs_well(now));
                let text = format!(
                    "Launches keep failing on {} ({id}), so other agents are used for a while",
                    failing.agent.host
                );
                let may_be_app_fault =
                    witnesses.len() <= 1 && witnesses.iter().all(|app| self.fails_regardless_of(id, app));
                let concerns_all = !works_for_others && !may_be_app_fault;
                avoided.insert(id.clone(), AvoidedAgent { apps, concerns_all, text });
            }
        }
        AvoidedAgents(avoided)
    }

    /// Whether an app has failures that a broken launch on `agent` doesn't explain.
    fn fails_regardless_of(&self, agent: &AgentId, app: &PathId) -> bool {
        let has_failed = |failing: &FailingAgent| failing.launches.keys().any(|(failed, _)| failed == app);
        self.crashed.get(app).is_some()
            || self.agents.iter().any(|(other, failing)| other != agent && has_failed(failing))
    }

    /// The last successful launch of a config on each agent. Empty if the config keeps failing on more agents than it
    /// works on: then the agents aren't the cause.
    fn last_successes<'a>(
        &self,
        now: Moment,
        config: &(PathId, ConfigId),
        instances: &'a CowMap<InstanceId, InstanceState>,
    ) -> BTreeMap<&'a AgentId, Instant> {
        let (app, config_id) = config;
        let mut successes: BTreeMap<&AgentId, Instant> = BTreeMap::new();
        for (_, instance) in instances_of(instances, app) {
            if instance.record.config == *config_id && instance.runs_well(now) {
                let last = successes.entry(&instance.record.agent.id).or_default();
                *last = instance.launched_at.max(*last);
            }
        }

        let mut failing = 0;
        let mut working = successes.len();
        for (agent, failing_agent) in self.agents.iter() {
            let failed = failing_agent.launches.get(config).filter(|failed| failed.count >= MIN_FAILURES);
            if failed.is_some_and(|failed| failed.is_current(successes.get(agent))) {
                failing += 1;
                working -= usize::from(successes.contains_key(agent));
            }
        }
        if failing > working { BTreeMap::new() } else { successes }
    }
}

/// Agents that get no instances for some time.
#[derive(Debug, Default)]
pub(super) struct AvoidedAgents(BTreeMap<AgentId, AvoidedAgent>);

#[derive(Debug)]
struct AvoidedAgent {
    /// The apps that fail there, each with its last message.
    apps: BTreeMap<PathId, String>,
    /// Whether apps that haven't failed there avoid it too.
    concerns_all: bool,
    text: String,
}

impl AvoidedAgents {
    /// Whether `app` avoids the agent.
    pub(super) fn has(&self, agent: &AgentId, app: &PathId) -> bool {
        self.0.get(agent).is_some_and(|avoided| avoided.concerns(app))
    }

    /// The agents that an app avoids.
    pub(super) fn agents(&self, app: &PathId) -> Vec<AgentId> {
        self.0.iter().filter(|(_, avoided)| avoided.concerns(app)).map(|(agent, _)| agent.clone()).collect()
    }

    /// An explanation for each agent that an app avoids. It quotes no other app's failure, which may be another team's.
    pub(super) fn texts(&self, app: &PathId) -> impl Iterator<Item = String> {
        self.0.values().filter(move |avoided| avoided.concerns(app)).map(move |avoided| {
            match avoided.apps.get(app) {
                Some(message) if !message.is_empty() => format!("{}: {message}", avoided.text),
                _ => avoided.text.clone(),
            }
        })
    }
}

impl AvoidedAgent {
    /// Whether `app` avoids the agent.
    fn concerns(&self, app: &PathId) -> bool {
        self.concerns_all || self.apps.contains_key(app)
    }
}
