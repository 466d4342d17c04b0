//! Translates `deploy`: replicas, placement constraints and the update strategy.

use api::Count;
use api::definition::{Field, UpgradeStrategy};
use api::labels::{INSTANCES_LABEL, STOPPED_LABEL};

use super::service::{Service, quoted, texts};
use crate::Node;
use crate::stack::{Hazard, escape_regex};

/// The properties of Swarm's nodes that agents lack. Swarm runs nothing under a constraint with an unknown one.
const SWARM_PROPERTIES: [&str; 5] =
    ["node.id", "node.ip", "node.role", "node.platform.os", "node.platform.arch"];

/// The number of instances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    /// One, or as many as the app was scaled to.
    Unset,
    Count(i64),
    /// One on each agent.
    Global,
}

impl Replicas {
    pub fn read(service: &Service<'_>) -> Replicas {
        let node = service.node;
        let mode = node.find(&["deploy", "mode"]);
        let count = node.find(&["deploy", "replicas"]).or(node.get("scale"));
        let replicas = match mode.and_then(Node::as_str) {
            Some("global" | "global-job") => Replicas::Global,
            _ if count.is_none() && was_global(service) => Replicas::Count(1),
            _ => count.and_then(Node::as_i64).map_or(Replicas::Unset, Replicas::Count),
        };
        if let Some(mode) = mode.filter(|mode| mode.as_str() == Some("global-job")) {
            service.refuse(mode, "a job can't run on every agent; use mode: global or replicated-job");
        } else if service.is_job && !replicas.is_single() {
            service.warn(count.or(mode).unwrap_or(node), "each run of a job has only one container");
        }
        replicas
    }

    /// The number of instances on one agent, assuming that all are pinned to it.
    pub fn count(self) -> i64 {
        if let Replicas::Count(count) = self { count } else { 1 }
    }

    pub fn is_single(self) -> bool {
        self != Replicas::Global && self.count() <= 1
    }

    /// The field `instances`.
    pub fn instances(self) -> Field<Count> {
        match self {
            Replicas::Unset => Field::Absent,
            Replicas::Count(count) => count.into(),
            Replicas::Global => Count::All.into(),
        }
    }
}

/// Whether the deployed app runs on every agent. Unlike a scaled count, this ends when `mode: global` leaves the file.
fn was_global(service: &Service<'_>) -> bool {
    service
        .deployed()
        .is_some_and(|app| [INSTANCES_LABEL, STOPPED_LABEL].iter().any(|key| app.label(key) == Some("all")))
}

/// Whether a service is written for Swarm: its `deploy` asks for something that Docker Compose ignores.
pub(super) fn is_for_swarm(service: &Node) -> bool {
    service.map("deploy").any(|(key, value)| match key {
        "update_config" | "rollback_config" | "placement" => true,
        "mode" => value.as_str() != Some("replicated"),
        _ => false,
    })
}

/// The constraints in Marathon's form.
pub(super) fn constraints(service: &Service<'_>) -> Vec<Vec<String>> {
    let Some(placement) = service.node.find(&["deploy", "placement"]) else { return Vec::new() };
    let to_strings = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let mut constraints = Vec::new();

    for (text, item) in texts(placement, "constraints") {
        let equal = text.split_once("==").map(|(name, value)| (name, "IS", value.trim().to_owned()));
        let unequal = text.split_once("!=").map(|(name, value)| (name, "UNLIKE", escape_regex(value.trim())));
        let Some((name, operator, value)) = equal.or(unequal) else {
            service.refuse(
                item,
                &format!("{} is not a constraint such as node.labels.rack == r1", quoted(text)),
            );
            continue;
        };
        match attribute(name) {
            Some(attribute) => constraints.push(to_strings(&[attribute, operator, &value])),
            None if (name.trim(), operator, value.as_str()) == ("node.platform.os", "IS", "linux") => {}
            None => {
                let message = describe_ignored(text);
                service.warn(item, &message);
                if !SWARM_PROPERTIES.contains(&name.trim()) {
                    let advice = "the service could run on any agent; correct the property's name";
                    service.mark(item, &message, Hazard::ignored("constraints", advice));
                }
            }
        }
    }

    for preference in placement.list("preferences") {
        let name = preference.text("spread").unwrap_or_default();
        match attribute(name) {
            Some(attribute) => constraints.push(to_strings(&[attribute, "GROUP_BY"])),
            None => service.warn(preference, &describe_ignored(name)),
        }
    }

    if let Some(max_per_node) =
        placement.get("max_replicas_per_node").and_then(Node::as_i64).filter(|max_per_node| *max_per_node > 0)
    {
        constraints.push(to_strings(&["hostname", "MAX_PER", &max_per_node.to_string()]));
    }
    constraints
}

fn describe_ignored(placement: &str) -> String {
    let reason = "agents have only node.hostname, and their attributes as node.labels.NAME";
    format!("the placement {} has no effect: {reason}", quoted(placement))
}

/// Whether a constraint selects agents, instead of spreading instances over them.
pub(super) fn selects_agents(constraint: &[String]) -> bool {
    matches!(constraint[1].as_str(), "IS" | "UNLIKE")
}

/// The field of a constraint for a property of Swarm's nodes.
fn attribute(property: &str) -> Option<&str> {
    match property.trim() {
        "node.hostname" => Some("hostname"),
        other => other.strip_prefix("node.labels.").or(other.strip_prefix("engine.labels.")),
    }
}

/// What an instance holds that its replacement needs as well.
#[derive(Clone, Copy)]
pub(super) struct Exclusive {
    /// Whether it has volumes, and so runs on a fixed agent.
    pub is_pinned: bool,
    pub has_fixed_port: bool,
}

/// Whether an old instance stops before its replacement starts. Scaling must not change the definition, so this is decided
/// as for several replicas. Marathon itself makes the exception for a single instance.
pub(super) fn stops_first(service: &Service<'_>, exclusive: Exclusive) -> bool {
    let Exclusive { is_pinned, has_fixed_port } = exclusive;
    match service.node.find(&["deploy", "update_config", "order"]) {
        Some(order) if order.as_str() == Some("stop-first") => true,
        Some(order) if is_pinned && has_fixed_port => {
            service.warn(
                order,
                "start-first has no effect: the new instance needs the same port on the same agent",
            );
            true
        }
        Some(_) => false,
        None => is_pinned || has_fixed_port,
    }
}

/// The field `upgradeStrategy`. It only reflects the order, and a label has the batch size.
pub(super) fn upgrade_strategy(stops_first: bool) -> UpgradeStrategy {
    UpgradeStrategy {
        minimum_health_capacity: if stops_first { 0.0.into() } else { 1.into() },
        maximum_over_capacity: if stops_first { 0.into() } else { 1.0.into() },
        unknown: None,
    }
}

#[cfg(test)]
mod tests {
    use model::replicas::KEPT_ROOT_LABEL;

    use crate::translate::tests::{stack, web};

    #[test]
    fn only_keys_that_compose_ignores_make_a_check_kill_and_a_restart_lose_files() {
        for (deploy, is_for_swarm) in [
            ("resources: {limits: {memory: 1g}}, labels: [a=b], endpoint_mode: dnsrr", false),
            ("mode: replicated, replicas: 2", false),
            ("restart_policy: {condition: on-failure}", false),
            ("update_config: {order: start-first}", true),
            ("replicas: 2, placement: {max_replicas_per_node: 1}", true),
            ("mode: global", true),
        ] {
            let stack = stack(&web(&format!("healthcheck: {{test: x}}, deploy: {{{deploy}}}")));
            let definition = &stack.objects[0].definition;
            let check = &definition.app().unwrap().health_checks.items()[0];
            assert_eq!(check.max_failures != 0.into(), is_for_swarm, "{deploy}");
            assert_eq!(definition.label(KEPT_ROOT_LABEL).is_none(), is_for_swarm, "{deploy}");
        }
    }

    #[test]
    fn a_job_keeps_no_root() {
        let stack = stack(
            "services: {seed: {image: app}, \
             web: {image: app, depends_on: {seed: {condition: service_completed_successfully}}}}",
        );
        let job = &stack.objects.iter().find(|object| object.one_shot).unwrap().definition;
        assert_eq!(job.label(KEPT_ROOT_LABEL), None);
    }

    #[test]
    fn replicas_change_only_the_count() {
        let definition = |keys: &str| stack(&web(keys)).objects.remove(0).definition;
        assert_eq!(definition("deploy: {replicas: 2}"), definition("scale: 2"));
    }
}
