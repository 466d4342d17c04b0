//! Marathon's answers that only tepui has: `/overview/apps`, and the changes between versions of an app.

use std::collections::BTreeMap;

use serde_json::Value;

use super::or_default;
use crate::history::Author;

/// A request header, with its value, for clients that treat pods as apps: Marathon's `/v2/apps` then has the pods, too,
/// in the form of apps. Other clients don't expect them there.
pub const PODS_AS_APPS: (&str, &str) = ("x-tepui-pods", "as-apps");

/// A query parameter of Marathon and Chronos: the grace period of the tasks that this request stops, in milliseconds.
/// As a value of `embed`, it is also the key by which Marathon's `/v2/info` confirms that it knows the parameter.
pub const STOP_TIMEOUT_PARAMETER: &str = "stopTimeoutMillis";

/// Parses a value of [`STOP_TIMEOUT_PARAMETER`].
pub fn parse_stop_timeout(text: &str) -> Option<core::time::Duration> {
    text.parse::<u32>().ok().map(|millis| core::time::Duration::from_millis(millis.into()))
}

/// The state of an app that would count as running or healthy, but has an instance on an agent that doesn't answer.
pub const UNKNOWN_STATE: &str = "unknown";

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
        /// The apps that were found, counted by stack; only with the parameter `stack`.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        stacks: BTreeMap<String, StackCounts>,
        #[serde(flatten)]
        details: Option<AppDetails>,
    }

    struct AppCounts {
        all: usize,
        attention: usize,
        deploying: usize,
        suspended: usize,
    }

    /// The apps or the jobs of a stack. Jobs have only `all` and `attention`.
    struct StackCounts {
        all: usize,
        attention: usize,
        deploying: usize,
        instances: usize,
        running: usize,
        /// The instances that stopped apps still have.
        stopping: usize,
        /// The apps that have no instances, and are to have none.
        suspended: usize,
    }

    struct AppRow {
        id: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        stack: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        named_volumes: Vec<String>,
        /// Its instances have several containers, see Marathon's `/v2/pods`.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_pod: bool,
        /// `unhealthy`, `delayed`, `crashing`, `waiting`, `deploying`, `stopping`, `suspended`, `starting`, `healthy`,
        /// `running` or [`UNKNOWN_STATE`].
        state: String,
        is_deploying: bool,
        /// Its instances have failed repeatedly in the last minutes, whether or not one runs now.
        is_crash_looping: bool,
        /// Instances of the current definition that have failed, since this Marathon leads.
        restarts: usize,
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
        /// The app's problem, or the pull that it waits for, in one sentence.
        #[serde(skip_serializing_if = "String::is_empty")]
        headline: String,
    }

    /// The keys that only a request for a single app gets.
    struct AppDetails {
        explanation: Explanation,
        deployment: Option<Deployment>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        volumes: Vec<VolumeRow>,
        /// The last instances that have terminated, newest first.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        ended: Vec<EndedInstance>,
        #[serde(skip_serializing_if = "Option::is_none")]
        expected_ports: Option<ExpectedPorts>,
        /// The pull that old instances wait for.
        #[serde(skip_serializing_if = "Option::is_none")]
        pull: Option<crate::image_pull::PullSummary>,
        /// The digest of each image name, for the current definition and those of instances, by their versions.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        digests: BTreeMap<String, BTreeMap<String, String>>,
    }

    /// An instance that has terminated. Its agent keeps its output until garbage collection.
    struct EndedInstance {
        /// The ids of its tasks: one for each container of a pod.
        tasks: Vec<String>,
        agent_id: String,
        host: String,
        /// The version of its definition.
        version: String,
        /// Such as `TASK_FAILED`.
        state: String,
        message: String,
        /// It exited or was killed as unhealthy, as opposed to being stopped or lost.
        is_failure: bool,
        /// It terminated in the last minutes, or during the current rollout.
        is_recent: bool,
        at: f64,
    }

    /// The TCP ports on which a running task of the current definition should listen, in its own network.
    struct ExpectedPorts {
        task: String,
        ports: Vec<u16>,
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
        state: super::VolumeState,
        /// It was lost when another one took its place, so it may have writes that its app lacks.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_diverged: bool,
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
        /// Why an instance failed, if the version was given up after that.
        #[serde(skip_serializing_if = "Option::is_none")]
        failure: Option<String>,
        #[serde(skip_serializing_if = "Author::is_empty")]
        author: Author,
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

/// What became of a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionResult {
    /// It is current, and its instances fail.
    Failing,
    /// It is being rolled out.
    Deploying,
    /// It was given up after a failure.
    Failed,
    /// It was cancelled or replaced during its rollout.
    NotCompleted,
    /// It is current.
    Deployed,
    /// It was rolled out, and has a successor.
    Succeeded,
}

impl VersionResult {
    /// The result in words.
    pub fn as_str(self) -> &'static str {
        match self {
            VersionResult::Failing => "failing",
            VersionResult::Deploying => "deploying",
            VersionResult::Failed => "failed",
            VersionResult::NotCompleted => "not completed",
            VersionResult::Deployed => "deployed",
            VersionResult::Succeeded => "succeeded",
        }
    }
}

impl VersionChanges {
    /// The result of this version. `app` tells the state of the current one.
    pub fn result(&self, is_current: bool, app: &AppRow) -> VersionResult {
        match (is_current, self.finished) {
            (true, _) if app.is_crash_looping || app.state == "delayed" => VersionResult::Failing,
            (true, _) if app.is_deploying => VersionResult::Deploying,
            _ if self.failure.is_some() => VersionResult::Failed,
            (_, false) => VersionResult::NotCompleted,
            (true, true) => VersionResult::Deployed,
            (false, true) => VersionResult::Succeeded,
        }
    }
}

impl AppDetails {
    /// The terminated instance whose output belongs to the app's logs: the last one if none runs, or else the last
    /// recent failure.
    pub fn ended_to_show(&self, has_running: bool) -> Option<&EndedInstance> {
        self.ended.iter().find(|instance| !has_running || (instance.is_failure && instance.is_recent))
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
