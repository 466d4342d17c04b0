//! Converts messages of Mesos' operator API to rows and events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use http::Uri;
use model::endpoints::{ENDPOINT_LABEL, Endpoint, host_address};
use model::resources::Ranges;
use model::{AgentId, FrameworkId, TaskState};
use routing::claims::ClaimVerdict;
use security::access::PATH_LABEL;
use wire::v1;
use wire::v1::master::response::{GetAgents, GetMaster, GetState, get_agents};

use crate::logic::{
    Agent, Discovery, DiscoveryPort, Event, Framework, Snapshot, Task, TaskAddresses, TaskKey,
};

/// Labels of task statuses that hold a container's address.
const MESOS_IP: &str = "MesosContainerizer.NetworkSettings.IPAddress";
const DOCKER_IP: &str = "Docker.NetworkSettings.IPAddress";

/// Address of the leading master.
pub(crate) fn leader(response: &GetMaster) -> Option<SocketAddr> {
    let info = response.master_info.as_ref()?;
    let announced = info.address.as_ref().and_then(|address| {
        let ip: IpAddr = address.ip.as_ref()?.parse().ok()?;
        Some(SocketAddr::new(ip, u16::try_from(address.port).ok()?))
    });
    announced.or_else(|| address_in(info.pid()))
}

/// `10.0.0.1:5051` in `slave(1)@10.0.0.1:5051`.
fn address_in(pid: &str) -> Option<SocketAddr> {
    pid.rsplit('@').next()?.parse().ok()
}

/// Converts a master's whole state.
pub fn snapshot(state: &GetState) -> Snapshot {
    let agents = state.get_agents.as_ref();
    let frameworks = state.get_frameworks.iter().flat_map(|listing| &listing.frameworks);
    // Unreachable tasks are included: the master doesn't describe them again when they come back.
    let tasks =
        state.get_tasks.iter().flat_map(|listing| listing.tasks.iter().chain(&listing.unreachable_tasks));
    Snapshot {
        agents: agents.iter().flat_map(|listing| &listing.agents).filter_map(agent).collect(),
        frameworks: frameworks.filter_map(|entry| framework(&entry.framework_info)).collect(),
        tasks: tasks.map(task).collect(),
        recovered: agents.map(recovered).unwrap_or_default(),
    }
}

/// The agents that have not reregistered with this master yet.
pub(crate) fn recovered(agents: &GetAgents) -> BTreeSet<AgentId> {
    agents.recovered_agents.iter().filter_map(|info| info.id.as_ref().map(Into::into)).collect()
}

/// Converts an event; none if it can't change any row.
pub fn event(message: &v1::master::Event) -> Option<Event> {
    use v1::master::event::Type;
    Some(match message.r#type() {
        Type::TaskAdded => {
            let (key, task) = task(&message.task_added.as_ref()?.task);
            Event::TaskAdded(key, task)
        }
        Type::TaskUpdated => {
            let updated = message.task_updated.as_ref()?;
            let task = ((&updated.framework_id).into(), (&updated.status.task_id).into());
            let is_running = updated.status.state() == v1::TaskState::TaskRunning;
            let addresses = is_running.then(|| addresses(&updated.status));
            let is_healthy = updated.status.healthy;
            Event::TaskUpdated { task, state: updated.state().into(), addresses, is_healthy }
        }
        Type::AgentAdded => {
            let (id, agent) = agent(&message.agent_added.as_ref()?.agent)?;
            Event::AgentAdded(id, agent)
        }
        Type::AgentRemoved => Event::AgentRemoved((&message.agent_removed.as_ref()?.agent_id).into()),
        Type::FrameworkAdded => added(&message.framework_added.as_ref()?.framework.framework_info)?,
        Type::FrameworkUpdated => added(&message.framework_updated.as_ref()?.framework.framework_info)?,
        Type::FrameworkRemoved => {
            let info = &message.framework_removed.as_ref()?.framework_info;
            Event::FrameworkRemoved(info.id.as_ref()?.into())
        }
        Type::Subscribed | Type::Heartbeat | Type::Unknown => return None,
    })
}

fn added(info: &v1::FrameworkInfo) -> Option<Event> {
    framework(info).map(|(id, framework)| Event::FrameworkAdded(id, framework))
}

fn agent(row: &get_agents::Agent) -> Option<(AgentId, Agent)> {
    let mut address = address_in(row.pid())?;
    address.set_ip(host_address(address, &row.agent_info.hostname));
    Some((row.agent_info.id.as_ref()?.into(), Agent { address }))
}

/// Converts a framework. Its host is its `hostname`, or else that of its web page; `None` if it has no ID.
fn framework(info: &v1::FrameworkInfo) -> Option<(FrameworkId, Framework)> {
    let page = info.webui_url.as_ref().and_then(|url| url.parse::<Uri>().ok());
    let page = page.as_ref();
    let host = page.and_then(Uri::host).unwrap_or_default().trim_matches(['[', ']']);
    let port = page.and_then(|page| {
        let default_port = if page.scheme_str()? == "https" { 443 } else { 80 };
        Some(page.port_u16().unwrap_or(default_port))
    });
    let host = info.hostname.as_deref().filter(|name| !name.is_empty()).unwrap_or(host).to_owned();
    let webui_url = info.webui_url.clone();
    let standing = ClaimVerdict::read(&labels(info.labels.as_ref()));
    Some((info.id.as_ref()?.into(), Framework { name: info.name.clone(), host, port, webui_url, standing }))
}

/// Converts a task. Addresses and health come from its newest TASK_RUNNING status.
fn task(task: &v1::Task) -> (TaskKey, Task) {
    let running = task.statuses.iter().filter(|status| status.state() == v1::TaskState::TaskRunning);
    // Mesos-DNS: the statuses are in no particular order.
    let newest = running.max_by(|status, other| status.timestamp().total_cmp(&other.timestamp()));
    let ports = task.resources.iter().filter(|resource| resource.name == "ports");
    let ports = ports.flat_map(|resource| &resource.ranges).flat_map(|ranges| &ranges.range);
    let state = TaskState::from(task.state());

    let mut labels = labels(task.labels.as_ref());
    // If the path label is repeated, the first one must win: the master has checked only that one.
    let path =
        task.labels.iter().flat_map(|label_list| &label_list.labels).find(|label| label.key == PATH_LABEL);
    labels.extend(path.map(|label| (label.key.clone(), label.value().to_owned())));
    let published = labels.remove(ENDPOINT_LABEL).as_deref().and_then(Endpoint::from_label);

    let row = Task {
        published,
        name: task.name.clone(),
        agent: (&task.agent_id).into(),
        is_running: state == TaskState::Running,
        is_ending: state == TaskState::Killing,
        requests_host_network: requests_host_network(task),
        // A task with a check counts as unhealthy until its first success.
        is_healthy: newest.and_then(|status| status.healthy).or(task.health_check.as_ref().map(|_| false)),
        host_ports: Ranges::from_pairs(ports.map(|range| (range.begin, range.end)).collect()),
        discovery: task.discovery.as_deref().and_then(discovery),
        addresses: newest.map(addresses).unwrap_or_default(),
        labels,
    };
    (((&task.framework_id).into(), (&task.task_id).into()), row)
}

/// Whether the task's own definition selects the host network. False for a task with an executor: it has the executor's
/// network, which is unknown here.
fn requests_host_network(task: &v1::Task) -> bool {
    use v1::container_info::docker_info::Network;
    let has_own_network = task.container.as_ref().is_some_and(|container| {
        let docker = container.docker.as_ref();
        !container.network_infos.is_empty()
            || docker
                .is_some_and(|docker| docker.network() != Network::Host || !docker.port_mappings.is_empty())
    });
    task.executor_id.is_none() && !has_own_network
}

/// Mesos-DNS: a `DiscoveryInfo` without a name is ignored.
fn discovery(info: &v1::DiscoveryInfo) -> Option<Discovery> {
    let name = info.name.clone().filter(|name| !name.is_empty())?;
    let port = |port: &v1::Port| {
        let labels = labels(port.labels.as_ref());
        Some(DiscoveryPort {
            name: port.name.clone().unwrap_or_default(),
            number: u16::try_from(port.number).ok()?,
            protocol: port.protocol.clone().unwrap_or_default(),
            is_on_host: labels.get("network-scope").is_some_and(|scope| scope == "host"),
            labels,
        })
    };
    let ports = info.ports.iter().flat_map(|ports| &ports.ports).filter_map(port).collect();
    Some(Discovery { name, ports })
}

fn labels(labels: Option<&v1::Labels>) -> BTreeMap<String, String> {
    let labels = labels.into_iter().flat_map(|labels| &labels.labels);
    labels.map(|label| (label.key.clone(), label.value.clone().unwrap_or_default())).collect()
}

fn addresses(status: &v1::TaskStatus) -> TaskAddresses {
    let networks = status.container_status.iter().flat_map(|container| &container.network_infos);
    let in_network = |network: &v1::NetworkInfo| {
        let addresses = network.ip_addresses.iter().filter_map(|ip| ip.ip_address.as_ref()?.parse().ok());
        addresses.collect::<Vec<IpAddr>>()
    };
    // A task's DNS names resolve to its first interface, which has the default route.
    let netinfo = networks.map(in_network).find(|addresses| !addresses.is_empty());
    let labelled = |key: &str| {
        let labels = status.labels.iter().flat_map(|labels| &labels.labels);
        let values = labels.filter(|label| label.key == key).filter_map(|label| label.value.as_ref());
        values.filter_map(|ip| ip.parse().ok()).collect()
    };
    TaskAddresses {
        netinfo: netinfo.unwrap_or_default(),
        mesos: labelled(MESOS_IP),
        docker: labelled(DOCKER_IP),
    }
}

#[cfg(test)]
mod tests {
    use wire::json;

    use super::*;

    #[test]
    fn task_messages_are_parsed() {
        let status = |state: &str, at: u32, ip: &str| {
            format!(
                r#"{{"task_id": {{"value": "T"}}, "state": "{state}", "timestamp": {at}, "healthy": {},
                    "labels": {{"labels": [{{"key": "{DOCKER_IP}", "value": "172.17.0.{at}"}}, {{"key": "{MESOS_IP}"}}]}},
                    "container_status": {{"network_infos": [{{}}, {{"ip_addresses": [{{"ip_address": "{ip}"}}, {{}}]}},
                        {{"name": "other", "ip_addresses": [{{"ip_address": "10.9.0.{at}"}}]}}]}}}}"#,
                at == 1
            )
        };
        let text = format!(
            r#"{{"name": "web", "task_id": {{"value": "T"}}, "framework_id": {{"value": "F"}}, "agent_id": {{"value": "A"}},
                "state": "TASK_RUNNING", "statuses": [{}, {}, {}],
                "labels": {{"labels": [{{"key": "HAPROXY_0_VHOST", "value": "shop.example"}}, {{"key": "empty"}}]}},
                "resources": [{{"name": "ports", "type": "RANGES", "ranges": {{"range": [{{"begin": 1, "end": 2}}]}}}}],
                "discovery": {{"visibility": "FRAMEWORK", "name": "a.b", "ports": {{"ports": [
                    {{"number": 80, "name": "http", "protocol": "tcp",
                      "labels": {{"labels": [{{"key": "network-scope", "value": "host"}}]}}}},
                    {{"number": 70000}}]}}}}}}"#,
            status("TASK_RUNNING", 2, "10.0.0.2"),
            status("TASK_RUNNING", 1, "10.0.0.1"),
            status("TASK_STARTING", 3, "10.0.0.3"),
        );
        let (key, task) = task(&json::from_slice::<v1::Task>(text.as_bytes()).unwrap());
        assert_eq!(key, ("F".into(), "T".into()));
        let port = DiscoveryPort {
            name: "http".to_owned(),
            number: 80,
            protocol: "tcp".to_owned(),
            is_on_host: true,
            labels: BTreeMap::from([("network-scope".to_owned(), "host".to_owned())]),
        };
        let labels = [("HAPROXY_0_VHOST", "shop.example"), ("empty", "")];
        let expected = Task {
            name: "web".to_owned(),
            agent: "A".into(),
            published: None,
            is_running: true,
            is_ending: false,
            requests_host_network: true,
            is_healthy: Some(false),
            host_ports: Ranges::one(1, 2),
            discovery: Some(Discovery { name: "a.b".to_owned(), ports: vec![port] }),
            addresses: TaskAddresses {
                netinfo: vec!["10.0.0.2".parse().unwrap()],
                mesos: Vec::new(),
                docker: vec!["172.17.0.2".parse().unwrap()],
            },
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        };
        assert_eq!(task, expected);
    }

    #[test]
    fn first_path_label_of_a_task_wins() {
        let label = |path: &str| v1::Label { key: PATH_LABEL.to_owned(), value: Some(path.to_owned()) };
        let labels = Some(v1::Labels { labels: vec![label("/shop"), label("/bank")] });
        assert_eq!(task(&v1::Task { labels, ..Default::default() }).1.labels[PATH_LABEL], "/shop");
    }

    #[test]
    fn schedulers_are_located_by_hostname_or_web_ui_url() {
        for (hostname, url, host, port) in [
            (None, None, "", None),
            (Some("m1"), None, "m1", None),
            (Some("m1"), Some("http://other:8080/ui"), "m1", Some(8080)),
            (Some(""), Some("https://[fd00::1]/"), "fd00::1", Some(443)),
            (None, Some("not a URL"), "", None),
            (None, Some("/path"), "", None),
        ] {
            let info = v1::FrameworkInfo {
                id: Some(v1::FrameworkId { value: "F".to_owned() }),
                name: "x".to_owned(),
                hostname: hostname.map(str::to_owned),
                webui_url: url.map(str::to_owned),
                ..v1::FrameworkInfo::default()
            };
            let (name, webui_url) = ("x".to_owned(), url.map(str::to_owned));
            let expected = Framework { name, host: host.to_owned(), port, webui_url, ..Framework::default() };
            assert_eq!(framework(&info), Some(("F".into(), expected)), "{url:?}");
        }
    }

    #[test]
    fn address_is_parsed_from_a_pid() {
        for (pid, address) in [
            ("slave(1)@10.0.0.1:5051", Some("10.0.0.1:5051")),
            ("slave(1)@[fd00::1]:5051", Some("[fd00::1]:5051")),
            ("slave(1)@host:5051", None),
            ("", None),
        ] {
            assert_eq!(address_in(pid), address.map(|address| address.parse().unwrap()), "{pid}");
        }
    }
}
