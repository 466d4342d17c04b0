//! The master's answers: `/overview` and the lists below it.

use std::collections::BTreeMap;

use super::or_default;

answers! {
    /// Amounts of resources.
    struct Amounts {
        cpus: f64,
        mem: f64,
        disk: f64,
        gpus: f64,
    }

    /// `/overview`
    struct Cluster {
        cluster: Option<String>,
        hostname: String,
        address: String,
        master_id: String,
        /// Version of Mesos whose API the master has.
        version: String,
        /// Version of tepui, such as `0.1.0 (1a2b3c4d5e6f)`.
        release: String,
        now: f64,
        started: f64,
        elected: f64,
        agents: AgentCounts,
        tasks: BTreeMap<String, usize>,
        unhealthy: usize,
        frameworks: usize,
        total: Amounts,
        used: Amounts,
        /// What is kept for replicas, and no task uses now.
        held: Amounts,
        offered: Amounts,
        /// The part of the agents that take work.
        working: Room,
        roles: Vec<RoleUsage>,
        fill: Fill,
        away: Vec<AwayAgent>,
        failures: Vec<Task>,
    }

    struct Room {
        agents: usize,
        total: Amounts,
        used: Amounts,
        held: Amounts,
    }

    struct AgentCounts {
        active: usize,
        disconnected: usize,
        recovered: usize,
        unreachable: usize,
    }

    struct RoleUsage {
        name: String,
        tasks: usize,
        used: Amounts,
        share: f64,
    }

    /// Utilisation of agents: one row per agent, or in a large cluster a histogram in steps of ten percent.
    struct Fill {
        #[serde(skip_serializing_if = "Option::is_none")]
        agents: Option<Vec<FilledAgent>>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tenths: Vec<usize>,
    }

    struct FilledAgent {
        id: String,
        hostname: String,
        state: String,
        total: Amounts,
        used: Amounts,
        offered: Amounts,
        /// Memory used by each role.
        roles: BTreeMap<String, f64>,
    }

    struct AwayAgent {
        id: String,
        hostname: String,
        address: String,
        state: String,
        since: f64,
        /// The problem in one sentence.
        problem: String,
    }

    /// `/overview/agents`
    struct Agents {
        counts: AgentCounts,
        found: usize,
        offset: usize,
        agents: Vec<Agent>,
    }

    struct Agent {
        id: String,
        hostname: String,
        address: String,
        state: String,
        disconnected: Option<f64>,
        /// Problem of the agent in one sentence.
        #[serde(skip_serializing_if = "Option::is_none")]
        problem: Option<String>,
        /// `deactivated`, or the phase of a drain: `moving`, `draining` or `drained`.
        #[serde(skip_serializing_if = "Option::is_none")]
        maintenance: Option<String>,
        /// Start of the window of its machine in the maintenance schedule.
        #[serde(skip_serializing_if = "Option::is_none")]
        maintenance_start: Option<f64>,
        total: Amounts,
        used: Amounts,
        tasks: usize,
        attributes: Vec<Named>,
        #[serde(flatten)]
        registration: Option<Registration>,
    }

    /// The keys that only registered agents have.
    struct Registration {
        version: String,
        /// Version of tepui, such as `0.1.0 (1a2b3c4d5e6f)`; empty for an agent of level 0.
        release: String,
        registered: f64,
        reregistered: Option<f64>,
        offered: Amounts,
        ports: String,
    }

    /// An attribute or a label.
    struct Named {
        name: String,
        value: Option<String>,
    }

    /// `/overview/tasks`
    struct Tasks {
        live: usize,
        found: usize,
        offset: usize,
        tasks: Vec<Task>,
    }

    struct Task {
        id: String,
        name: String,
        framework_id: String,
        framework: Option<String>,
        agent_id: String,
        hostname: Option<String>,
        state: String,
        healthy: Option<bool>,
        /// Time of the first status, as an approximation of the launch.
        began: f64,
        running: Option<f64>,
        changed: f64,
        reason: Option<String>,
        message: Option<String>,
        resources: Amounts,
        #[serde(flatten)]
        details: Option<TaskDetails>,
    }

    /// The keys that only `/overview/task` has.
    struct TaskDetails {
        role: Option<String>,
        executor_id: String,
        container_id: Option<String>,
        ports: String,
        /// Null is an infinite limit.
        limits: BTreeMap<String, Option<f64>>,
        image: Option<String>,
        user: Option<String>,
        addresses: Vec<String>,
        labels: Vec<Named>,
        statuses: Vec<TaskStatus>,
    }

    struct TaskStatus {
        state: String,
        at: Option<f64>,
        healthy: Option<bool>,
        reason: Option<String>,
        message: Option<String>,
    }

    /// `/overview/frameworks`
    struct Frameworks {
        frameworks: Vec<Framework>,
        roles: Vec<RoleShare>,
        offers: Vec<Offer>,
        outstanding: usize,
        offered: Amounts,
    }

    struct Framework {
        id: String,
        name: String,
        state: String,
        roles: Vec<String>,
        suppressed: Vec<String>,
        principal: Option<String>,
        hostname: Option<String>,
        webui_url: Option<String>,
        registered: f64,
        tasks: usize,
        used: Amounts,
        offers: usize,
        labels: Vec<Named>,
    }

    struct RoleShare {
        name: String,
        frameworks: usize,
        used: Amounts,
        share: f64,
        by: String,
    }

    struct Offer {
        id: String,
        agent_id: String,
        hostname: Option<String>,
        framework_id: String,
        framework: Option<String>,
        role: String,
        resources: Amounts,
    }
}

impl Task {
    /// The task's name. For a run of a Chronos job it is the job's name without the prefix `ChronosTask:`.
    pub fn short_name(&self) -> &str {
        self.name.strip_prefix("ChronosTask:").unwrap_or(&self.name)
    }

    /// The message of the last status, or else its reason.
    pub fn cause(&self) -> &str {
        let message = self.message.as_deref().filter(|message| !message.is_empty());
        message.or(self.reason.as_deref()).unwrap_or_default()
    }
}
