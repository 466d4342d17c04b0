//! Marathon's answers that only tepui has: `/overview/apps`, and the changes between versions of an app.

use serde_json::Value;

use super::or_default;

/// A request header, with its value, for clients that treat pods as apps: Marathon's `/v2/apps` then has the pods, too,
/// in the form of apps. Other clients don't expect them there.
pub const PODS_AS_APPS: (&str, &str) = ("x-tepui-pods", "as-apps");

answers! {
    /// `/overview/apps`
    struct Apps {
        framework_id: Option<String>,
        /// Problem that keeps Marathon from working.
        problem: Option<String>,
        counts: AppCounts,
        instances: usize,
        running: usize,
        found: usize,
        offset: usize,
        apps: Vec<AppRow>,
        #[serde(flatten)]
        details: Option<AppDetails>,
    }

    struct AppCounts {
        all: usize,
        attention: usize,
        deploying: usize,
        suspended: usize,
    }

    struct AppRow {
        id: String,
        /// Its instances have several containers, see Marathon's `/v2/pods`.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_pod: bool,
        /// `unhealthy`, `delayed`, `waiting`, `deploying`, `suspended`, `starting`, `healthy` or `running`.
        state: String,
        is_deploying: bool,
        instances: usize,
        staged: usize,
        running: usize,
        unhealthy: usize,
        /// Instances that are still to be launched, since when, and the remaining launch delay in seconds.
        waiting: usize,
        since: f64,
        delay: u64,
        cpus: f64,
        mem: f64,
        image: String,
        version: String,
        /// The app's problem in one sentence.
        #[serde(skip_serializing_if = "String::is_empty")]
        headline: String,
    }

    /// The keys that only a request for a single app gets.
    struct AppDetails {
        explanation: Explanation,
        deployment: Option<Deployment>,
        /// For consoles of earlier versions: why the next instance can't be launched.
        why: Value,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        volumes: Vec<VolumeRow>,
    }

    /// A persistent volume of an instance.
    struct VolumeRow {
        name: String,
        /// The id by which master and agent know it.
        persistence_id: String,
        size: f64,
        agent_id: String,
        host: String,
        /// The instance that uses it, or that used it last.
        instance: String,
        /// `being created`, `in use`, `waiting` for its instance, `kept` after scaling down, or `lost` with its agent.
        state: String,
    }

    /// `/v2/agents/{id}/moves`: the instances on an agent that is being drained.
    struct AgentMoves {
        instances: Vec<InstanceMove>,
    }

    /// How far an instance is with leaving its agent.
    #[derive(PartialEq, Eq)]
    struct InstanceMove {
        app: String,
        task: String,
        /// `moving`, `waiting` if it can't move for now, or `stuck` if it never can.
        state: String,
        /// The cause and the remedy, in one sentence.
        reason: String,
    }

    /// Explains why instances of an app wait, fail or are unhealthy. Marathon's queue, `tepui app explain` and the web
    /// console show it unchanged.
    #[derive(PartialEq, Eq)]
    struct Explanation {
        /// The state of the app in one sentence, without its name.
        headline: String,
        /// Headings of the two columns of the rows, such as `Agent` and `In the way`.
        columns: [String; 2],
        /// Details by agent or instance.
        rows: Vec<ExplanationRow>,
        /// Sentences that say how to solve the problem, or what happens next.
        remedies: Vec<String>,
    }

    /// A detail of an explanation.
    #[derive(PartialEq, Eq)]
    struct ExplanationRow {
        /// The host of an agent, the address of an instance, or a number of agents.
        place: String,
        /// Id of the agent, if the row is about one.
        #[serde(skip_serializing_if = "Option::is_none")]
        agent_id: Option<String>,
        /// The problem there.
        reason: String,
    }

    struct Deployment {
        id: Option<String>,
        step: usize,
        steps: usize,
        actions: Vec<Action>,
    }

    struct Action {
        action: String,
        app: String,
    }

    /// Changes of a version, in `/v2/apps/{id}/versions?embed=changes`.
    #[serde(rename_all = "camelCase")]
    struct VersionChanges {
        version: String,
        changes: Vec<FieldChange>,
        replaces_instances: bool,
        finished: bool,
    }

    /// A changed field of a definition.
    struct FieldChange {
        field: String,
        old: Value,
        new: Value,
    }
}

impl AppRow {
    /// Whether no instance is running, though the app should have some.
    pub fn is_outage(&self) -> bool {
        self.running == 0 && self.instances > 0 && ["delayed", "waiting"].contains(&self.state.as_str())
    }
}

impl Explanation {
    /// An explanation in one sentence.
    pub fn new(headline: impl Into<String>) -> Explanation {
        Explanation { headline: headline.into(), ..Explanation::default() }
    }

    /// Adds a remedy. A sentence that is already there isn't repeated.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Explanation {
        let remedy = remedy.into();
        if !self.remedies.contains(&remedy) {
            self.remedies.push(remedy);
        }
        self
    }
}
