//! The parts of Marathon's responses that clients use. Marathon writes those that derive `Serialize` from the same types.

use std::collections::BTreeMap;
use std::fmt;

use model::overview::{FieldChange, VolumeRow};
use serde::de::IgnoredAny;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::{AppProgress, IdOnly, NameOnly, WithJson};
use crate::definition::{Container, PodContainer, PodDefinition, Volume};

crate::responses! {
    struct AppList {} strict { apps: Vec<App> }
    struct SingleApp {} strict { app: Option<WithJson<App>> }
    /// An app with its instances. Marathon presents pods in the same form, with their definition in `pod`.
    #[serde(rename_all = "camelCase")]
    struct App {
        id: String,
        role: String,
        cmd: String,
        args: Vec<String>,
        instances: u64,
        cpus: f64,
        mem: f64,
        disk: f64,
        gpus: f64,
        labels: BTreeMap<String, Value>,
        constraints: Vec<Vec<String>>,
        networks: Vec<NameOnly>,
        health_checks: Vec<IgnoredAny>,
        container: Box<Container>,
        pod: Option<PodDefinition>,
        /// Only in the entries of `/v2/pods`.
        volumes: Vec<Volume>,
        version: String,
        version_info: VersionInfo,
        deployments: Vec<IdOnly>,
        tasks: Vec<Instance>,
        tasks_running: u64,
        tasks_healthy: u64,
        tasks_unhealthy: u64,
        last_task_failure: Option<Failure>,
        dependencies: Vec<String>,
    } strict {
        /// Only for tepui's own clients.
        progress: AppProgress,
    }
    #[serde(rename_all = "camelCase")]
    struct VersionInfo { last_config_change_at: Option<String> }

    /// `/v2/tasks`.
    struct InstanceList {} strict { tasks: Vec<Instance> }
    /// An instance, or one of the `containers` of a pod's instance.
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Instance {
        id: String,
        /// Only a container has one.
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        app_id: String,
        slave_id: String,
        host: String,
        ports: Vec<u64>,
        ip_addresses: Vec<IpAddress>,
        state: String,
        version: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        staged_at: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        started_at: String,
        health_check_results: Vec<HealthResult>,
        service_ports: Vec<u64>,
        local_volumes: Vec<Value>,
        role: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        region: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        zone: Option<String>,
        #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "write_containers")]
        containers: Vec<Instance>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct IpAddress { ip_address: String, protocol: String }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct HealthResult {
        alive: Option<bool>,
        /// Without the failures in the grace period.
        consecutive_failures: u64,
        instance_id: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        first_success: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        last_success: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        last_failure: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        last_failure_cause: Option<String>,
    }
    #[serde(rename_all = "camelCase")]
    struct Failure {
        task_id: String,
        slave_id: String,
        host: String,
        state: String,
        message: String,
        timestamp: String,
        version: String,
    }

    struct Group {
        id: String,
        apps: Vec<IdOnly>,
        pods: Vec<IdOnly>,
        groups: Vec<Group>,
    }

    /// The response to a change: its deployment, or the new definition with its deployments.
    #[serde(rename_all = "camelCase")]
    struct Accepted {
        id: String,
        /// Time of the change.
        version: String,
        deployment_id: String,
        deployments: Vec<IdOnly>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Deployment {
        id: String,
        version: String,
        affected_apps: Vec<String>,
        affected_pods: Vec<String>,
        steps: Vec<Value>,
        current_actions: Vec<Action>,
        /// Counts from 1.
        current_step: usize,
        total_steps: usize,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Action {
        action: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        app: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pod: Option<String>,
        readiness_check_results: Vec<Value>,
    }

    /// The versions of an app, newest first. Only tepui's Marathon sends the other fields.
    #[serde(rename_all = "camelCase")]
    struct Versions { versions: Vec<String>, changes: Vec<Diff>, rollback_version: Option<String> }
    /// The changes of a version or a dry run.
    #[serde(rename_all = "camelCase")]
    struct Diff {
        changes: Option<Vec<FieldChange>>,
        replaces_instances: bool,
        finished: Option<bool>,
        warnings: Vec<String>,
        /// Only with `embed=routeWarnings`: the meaning of the warnings about routes, by their text.
        route_warnings: Option<BTreeMap<String, Value>>,
        /// The reason why the new instances fit on no agent.
        obstacle: Option<String>,
        /// Only with `embed=blocker`: the reason why not all instances can start.
        blocker: Option<String>,
        /// Only for a stack: the instances that are newer than a restored backup, and may run another definition.
        unrecognized_instances: u32,
        /// Only for a stack's apps with kept roots: whether the change keeps those if it is made a restart.
        restart_keeps_roots: Option<bool>,
        /// Only for a stack's apps: whether all instances run, and `keepInstances=true` would accept the change.
        can_keep_instances: bool,
    }

    /// The dry run of many apps and pods, in the order of the request.
    #[serde(rename_all = "camelCase")]
    struct StackDiff { apps: Vec<Diff>, pods: Vec<Diff>, destroys_volumes: Vec<VolumeRow> }

    /// `/v2/queue`.
    struct Queue { queue: Vec<WithJson<Queued>> }
    #[serde(rename_all = "camelCase")]
    struct Queued { app: Option<IdOnly>, pod: Option<IdOnly>, processed_offers_summary: OfferSummary }
    #[serde(rename_all = "camelCase")]
    struct OfferSummary {
        processed_offers_count: u64,
        unused_offers_count: u64,
        reject_summary_last_offers: Vec<Rejection>,
    }
    struct Rejection { reason: String, declined: u64 }

    /// `/v2/volumes`. Only a client that may view all apps gets `reservations`.
    #[serde(rename_all = "camelCase")]
    struct Volumes { framework_id: Option<String>, reservations: Option<Vec<String>>, apps: Vec<AppVolumes> }
    struct AppVolumes {
        id: String,
        role: String,
        names: Vec<String>,
        volumes: Vec<VolumeRow>,
    }

    /// `/overview/addresses`.
    struct AddressList {
        addresses: Vec<Address>,
        names: Vec<String>,
        /// The ports behind the app's host ports.
        published: Vec<InstancePort>,
        /// No instance of the current definition is ready.
        is_starting: bool,
    }
    struct Address {
        address: String,
        url: String,
        command: String,
        ip: String,
        routed_to: String,
        /// The ports that its route leads to.
        ports: Vec<InstancePort>,
        /// Gateways of the default group don't have its route.
        is_in_other_group: bool,
    }
    /// A port on which a running task should listen.
    struct InstancePort { agent_id: String, task_id: String, port: u16 }
}

/// A container has only three keys of an instance.
fn write_containers<S: Serializer>(containers: &[Instance], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(
        containers.iter().map(|task| json!({"name": task.name, "id": task.id, "state": task.state})),
    )
}

impl App {
    /// Whether this version has the current definition, not one from before a change.
    pub fn is_current(&self, version: &str) -> bool {
        self.version_info.last_config_change_at.as_deref().is_none_or(|changed_at| changed_at == version)
    }

    /// The instances of the current definition.
    pub fn new_instances(&self) -> impl Iterator<Item = &Instance> {
        self.tasks.iter().filter(|task| self.is_current(&task.version))
    }

    /// The number of instances of earlier definitions.
    pub fn old_count(&self) -> usize {
        self.tasks.len() - self.new_instances().count()
    }

    /// Whether too few instances of the current definition run. Those that have exited and aren't restarted count too.
    pub fn lacks_instances(&self) -> bool {
        self.new_instances().filter(|task| task.is_running()).count() as u64 + self.progress.finished
            < self.instances
    }

    /// What each instance needs of `cpus`, `mem`, `disk` or `gpus`.
    pub fn amount(&self, resource: &str) -> f64 {
        match resource {
            "cpus" => self.cpus,
            "mem" => self.mem,
            "disk" => self.disk,
            _ => self.gpus,
        }
    }

    pub fn image(&self) -> Option<&str> {
        self.container.docker.get()?.image.get().map(String::as_str)
    }

    pub fn pod_containers(&self) -> impl Iterator<Item = &PodContainer> {
        self.pod.iter().flat_map(|pod| pod.containers.items())
    }

    /// The last failure of an instance, if it happened after `version`, the time of a change.
    pub fn failure_since(&self, version: &str) -> Option<&Failure> {
        // The timestamps have a fixed width, so they sort as strings.
        self.last_task_failure.as_ref().filter(|failure| failure.timestamp.as_str() > version)
    }
}

impl Deployment {
    /// The ids of its apps and pods.
    pub fn affected(&self) -> impl Iterator<Item = &String> {
        self.affected_apps.iter().chain(&self.affected_pods)
    }

    pub fn affects(&self, id: &str) -> bool {
        self.affected().any(|affected| affected == id)
    }
}

impl Instance {
    pub fn is_running(&self) -> bool {
        self.state == "TASK_RUNNING"
    }

    /// None before the first health check.
    pub fn is_healthy(&self) -> Option<bool> {
        let results = &self.health_check_results;
        (!results.is_empty()).then(|| results.iter().all(|result| result.alive == Some(true)))
    }

    /// One task for each container of a pod, or the instance itself for an app.
    pub fn tasks(&self) -> &[Instance] {
        if self.containers.is_empty() { std::slice::from_ref(self) } else { &self.containers }
    }
}

impl Failure {
    /// Whether the pull of an image failed ahead of a launch, so that there is no task.
    pub fn is_pull(&self) -> bool {
        self.task_id.is_empty()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.message.is_empty() { "" } else { ": " };
        write!(f, "{} on {}{separator}{}", self.state, self.host, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::responses::view;

    #[test]
    fn instances_of_pods_have_several_tasks() {
        let ids = |instance: Value| -> Vec<String> {
            view::<Instance>(&instance).tasks().iter().map(|task| task.id.clone()).collect()
        };
        assert_eq!(ids(json!({"id": "web.1"})), ["web.1"]);
        assert_eq!(ids(json!({"id": "i", "containers": [{"id": "i.a"}, {"id": "i.b"}]})), ["i.a", "i.b"]);
    }
}
