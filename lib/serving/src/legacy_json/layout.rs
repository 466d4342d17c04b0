//! Layout of what several older pages show: resources, attributes, labels, tasks, version and flags.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::attributes::attribute_text;
use model::resources::Amount;
use model::{AgentId, FrameworkId, Milli, Resource, Resources, Role, TaskId, TaskState};
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;

use super::Object;

/// Mesos always lists these resources, even if they are zero.
const ALWAYS: [&str; 4] = ["cpus", "gpus", "mem", "disk"];

impl Object<'_> {
    /// Writes sums of resources by name: scalars as numbers, ranges and sets as text. Revocable resources have names of
    /// their own.
    pub fn resources<'r>(&mut self, name: &str, resources: impl IntoIterator<Item = &'r Resource>) {
        let mut standard_sums = [Milli::ZERO; ALWAYS.len()];
        let mut other_sums = Resources::none();
        for resource in resources {
            let at = ALWAYS.iter().position(|name| *name == &*resource.name);
            if let (Some(at), Amount::Scalar(amount), false) = (at, &resource.amount, resource.kind.revocable)
            {
                standard_sums[at] = standard_sums[at] + *amount;
                continue;
            }

            let name = if resource.kind.revocable {
                format!("{}_revocable", resource.name).into()
            } else {
                resource.name.clone()
            };
            other_sums.add_one(&Resource { name, amount: resource.amount.clone(), kind: Arc::default() });
        }

        let mut others: Vec<&Resource> =
            other_sums.iter().filter(|sum| !ALWAYS.contains(&&*sum.name)).collect();
        others.sort_by(|a, b| a.name.cmp(&b.name));

        self.object(name, |o| {
            ALWAYS.iter().zip(standard_sums).for_each(|(name, sum)| o.number(name, sum.as_f64()));
            for sum in others {
                match &sum.amount {
                    Amount::Scalar(amount) => o.number(&sum.name, amount.as_f64()),
                    amount => o.text(&sum.name, &amount.to_string()),
                }
            }
        });
    }

    /// Writes complete resources in Mesos' endpoint format: `reservations`, and the older fields beside them.
    pub fn full_resources<'r>(&mut self, name: &str, resources: impl IntoIterator<Item = &'r Resource>) {
        let messages: Vec<v1::Resource> =
            resources.into_iter().map(Resource::to_wire_in_both_formats).collect();
        self.messages(name, &messages);
    }

    /// Writes `reserved_resources`, an object with a field for each role, and `unreserved_resources`. Both names end in
    /// `suffix`; `write` writes the resources of a field.
    pub fn resources_by_role<'r>(
        &mut self,
        suffix: &str,
        resources: &'r Resources,
        write: impl Fn(&mut Object<'_>, &str, Vec<&'r Resource>),
    ) {
        let (unreserved, reserved): (Vec<&Resource>, Vec<&Resource>) =
            resources.iter().partition(|resource| resource.kind.reservations.is_empty());
        let mut roles: BTreeMap<Role, Vec<&Resource>> = BTreeMap::new();
        for resource in reserved {
            roles.entry(resource.reserved_for()).or_default().push(resource);
        }
        self.object(&format!("reserved_resources{suffix}"), |o| {
            roles.into_iter().for_each(|(role, resources)| write(o, role.as_str(), resources));
        });
        write(self, &format!("unreserved_resources{suffix}"), unreserved);
    }

    /// Writes attributes by name: numbers as numbers, all others as text.
    pub fn attributes(&mut self, attributes: &[v1::Attribute]) {
        self.object("attributes", |o| {
            for attribute in attributes {
                match &attribute.scalar {
                    Some(scalar) => o.number(&attribute.name, scalar.value),
                    None => o.text_if(&attribute.name, attribute_text(attribute).as_deref()),
                }
            }
        });
    }

    /// Writes labels as pairs, or nothing if there are none.
    pub fn labels(&mut self, labels: Option<&v1::Labels>) {
        let Some(labels) = labels else { return };
        self.objects("labels", &labels.labels, |o, label| {
            o.text("key", &label.key);
            o.text_if("value", label.value.as_deref());
        });
    }

    /// Writes the roles of a framework. Mesos: `role` instead of `roles` without the capability MULTI_ROLE.
    pub fn framework_roles(&mut self, info: &v1::FrameworkInfo) {
        if info.capabilities.iter().any(|capability| capability.r#type() == Capability::MultiRole) {
            self.texts("roles", &info.roles);
        } else {
            self.text("role", info.role());
        }
    }

    /// Writes the fields of a task. `info` has those that never change.
    pub fn task(
        &mut self,
        (id, framework, agent): (&TaskId, &FrameworkId, &AgentId),
        state: TaskState,
        resources: &Resources,
        statuses: &[Arc<v1::TaskStatus>],
        info: &v1::Task,
    ) {
        self.text("id", id.as_str());
        self.text("name", &info.name);
        self.text("framework_id", framework.as_str());
        self.text("executor_id", info.executor_id.as_ref().map_or("", |id| id.value.as_str()));
        self.text("slave_id", agent.as_str());
        self.text("state", state.name());

        self.resources("resources", resources);
        if !info.limits.is_empty() {
            self.object("limits", |o| {
                info.limits.iter().for_each(|(name, limit)| o.number(name, limit.value));
            });
        }
        self.text("role", resources.allocated_role().map_or("*", Role::as_str));

        self.objects("statuses", statuses, |o, status| o.status(status));
        self.text_if("user", info.user.as_deref());
        self.labels(info.labels.as_ref());
        self.message_if("discovery", info.discovery.as_ref());
        self.message_if("container", info.container.as_ref());
        self.message_if("health_check", info.health_check.as_ref());
    }

    /// Writes the fields of a status. Mesos: without reason, source and message.
    fn status(&mut self, status: &v1::TaskStatus) {
        self.text("state", status.state().as_str_name());
        self.number("timestamp", status.timestamp());
        self.labels(status.labels.as_ref());
        if let Some(container) = &status.container_status {
            self.object("container_status", |o| o.container_status(container));
        }
        if let Some(healthy) = status.healthy {
            self.value("healthy", healthy);
        }
    }

    /// Mesos: without the executor's process id, which is only in the agent's `/containers`.
    fn container_status(&mut self, status: &v1::ContainerStatus) {
        self.message_if("container_id", status.container_id.as_ref());
        if !status.network_infos.is_empty() {
            self.objects("network_infos", &status.network_infos, |o, network| o.network(network));
        }
        self.message_if("cgroup_info", status.cgroup_info.as_ref());
    }

    /// Mesos: same as the message, except that labels are a plain list.
    fn network(&mut self, network: &v1::NetworkInfo) {
        if !network.groups.is_empty() {
            self.texts("groups", &network.groups);
        }
        self.labels(network.labels.as_ref());
        if !network.ip_addresses.is_empty() {
            self.messages("ip_addresses", &network.ip_addresses);
        }
        self.text_if("name", network.name.as_deref());
        if !network.port_mappings.is_empty() {
            self.messages("port_mappings", &network.port_mappings);
        }
    }

    /// Writes the fields of `/version`, which `/state` has as well.
    pub fn version(&mut self) {
        let info = crate::version::info();
        self.text("version", &info.version);
        self.text("build_date", info.build_date());
        self.number("build_time", info.build_time());
        self.text("build_user", info.build_user());
        self.text_if("git_sha", info.git_sha.as_deref());
        self.text_if("git_branch", info.git_branch.as_deref());
        self.text_if("git_tag", info.git_tag.as_deref());
    }

    /// Writes the flags of the process.
    pub fn flags(&mut self, flags: &[(String, String)]) {
        self.object("flags", |o| flags.iter().for_each(|(name, value)| o.text(name, value)));
    }
}

#[cfg(test)]
mod tests {
    use model::resources::{ResourceKind, parse};
    use serde_json::{Value, json};

    use super::super::object;
    use super::*;

    #[test]
    fn resources_are_summed_by_name_and_role() {
        let mut all = parse("cpus:1;ports:[1-2];cpus(web):2;names:{b,a}", &Role::star()).unwrap();
        let kind = Arc::new(ResourceKind { revocable: true, ..Default::default() });
        all.add_one(&Resource { kind, ..Resource::scalar("cpus", Milli::from_millis(500)) });
        let out = object(|o| {
            o.resources("all", &all);
            o.resources_by_role("_x", &all, |o, name, resources| o.value(name, resources.len()));
        });
        let expected = r#"{"all":{"cpus":3.0,"gpus":0.0,"mem":0.0,"disk":0.0,"cpus_revocable":0.5,"names":"{a, b}","ports":"[1-2]"},"reserved_resources_x":{"web":1},"unreserved_resources_x":4}"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    /// http.md section 5, T: labels as a list of pairs, NetworkInfo with all its parts.
    #[test]
    fn full_task_status_is_serialized() {
        let label = |key: &str, value: Option<&str>| v1::Label {
            key: key.to_owned(),
            value: value.map(str::to_owned),
        };
        let labels = v1::Labels { labels: vec![label("k", Some("v")), label("bare", None)] };
        let address = v1::network_info::IpAddress {
            protocol: Some(v1::network_info::Protocol::IPv4.into()),
            ip_address: Some("10.1.2.3".to_owned()),
        };
        let mapping = v1::network_info::PortMapping {
            host_port: 31_000,
            container_port: 80,
            protocol: Some("tcp".to_owned()),
        };
        let network = v1::NetworkInfo {
            groups: vec!["public".to_owned()],
            labels: Some(labels.clone()),
            ip_addresses: vec![address],
            name: Some("net".to_owned()),
            port_mappings: vec![mapping],
        };
        let container_status = v1::ContainerStatus {
            container_id: Some(v1::ContainerId { value: "c".to_owned(), parent: None }),
            network_infos: vec![network],
            executor_pid: Some(42),
            ..Default::default()
        };
        let status = v1::TaskStatus {
            state: v1::TaskState::TaskRunning.into(),
            timestamp: Some(1.5),
            labels: Some(labels),
            container_status: Some(container_status),
            healthy: Some(true),
            // Not shown by the endpoint.
            reason: Some(v1::task_status::Reason::TaskHealthCheckStatusUpdated.into()),
            message: Some("well".to_owned()),
            ..Default::default()
        };
        let pairs = json!([{"key": "k", "value": "v"}, {"key": "bare"}]);
        let network = json!({
            "groups": ["public"],
            "labels": pairs,
            "ip_addresses": [{"protocol": "IPv4", "ip_address": "10.1.2.3"}],
            "name": "net",
            "port_mappings": [{"host_port": 31_000, "container_port": 80, "protocol": "tcp"}],
        });
        let written: Value = serde_json::from_slice(&object(|o| o.status(&status))).unwrap();
        assert_eq!(
            written,
            json!({
                "state": "TASK_RUNNING",
                "timestamp": 1.5,
                "labels": pairs,
                "container_status": {"container_id": {"value": "c"}, "network_infos": [network]},
                "healthy": true,
            })
        );
    }
}
