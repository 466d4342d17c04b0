//! Offers and statuses as the logic of schedulers uses them, converted from Mesos' messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::docker::PostStart;
use model::resources::BadResource;
use model::{AgentId, Milli, OfferId, Resources, TaskId, TaskState, Timestamp};
use serde::{Deserialize, Serialize};
use wire::v1;
use wire::v1::task_status::Reason;
use wire::v1::value::Type;

use crate::TaskFacts;

/// An agent, as described in its offers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Agent {
    pub id: AgentId,
    pub host: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Its attributes in the form that constraints compare: `r1`, `2.5`, `[1-5]`, `{a,b}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

impl Agent {
    /// An agent without a fault domain or attributes.
    pub fn new(id: AgentId, host: String) -> Agent {
        Agent { id, host, region: None, zone: None, attributes: BTreeMap::new() }
    }

    /// Its value for the field of a constraint.
    pub fn value(&self, field: &str) -> Option<&str> {
        match field {
            _ if api::constraints::is_hostname(field) => Some(&self.host),
            "@region" => self.region.as_deref(),
            "@zone" => self.zone.as_deref(),
            attribute => self.attributes.get(attribute).map(String::as_str),
        }
    }
}

/// An offer: resources of one agent that are reserved for this framework until it declines them or the session ends.
#[derive(Clone, Debug)]
pub struct Offer {
    pub id: OfferId,
    pub agent: Arc<Agent>,
    /// The role that they are offered to.
    pub role: String,
    pub resources: Resources,
    /// When the agent's maintenance begins, if one is planned.
    pub maintenance: Option<Timestamp>,
}

/// The master's request to leave an agent, which is drained or goes into maintenance. It holds until it is rescinded
/// or the session ends.
#[derive(Clone, Debug)]
pub struct InverseOffer {
    pub id: OfferId,
    pub agent: AgentId,
    /// When the agent becomes unavailable.
    pub start: Timestamp,
}

#[derive(Clone, Debug)]
pub struct Status {
    pub task: TaskId,
    pub agent: Option<AgentId>,
    pub state: TaskState,
    /// Whether the task's agent was removed. Its disk may have been wiped, so the task's last state is unknown.
    pub is_agent_gone: bool,
    /// Whether the task has failed without an exit of its program, as after a reboot.
    pub is_interrupted: bool,
    /// Whether the task was killed because it or its host ran out of memory.
    pub is_oom_kill: bool,
    /// Whether the task has failed on a disk limit, or because its image was not pulled.
    pub is_refused: bool,
    /// The result of the agent's health check.
    pub healthy: Option<bool>,
    /// Only while the `post_start` hooks run, or if one has failed. The master's own statuses lack it.
    pub post_start: Option<PostStart>,
    pub message: String,
    /// Networks in which the container has addresses of its own, in the order of its interfaces.
    pub networks: Vec<NetworkAddresses>,
    /// The agent repeats this status until it is acknowledged with this id; empty if that isn't needed.
    pub acknowledge: Vec<u8>,
    /// Only for a scheduler that was restored from a backup.
    pub facts: Option<Arc<TaskFacts>>,
}

/// The addresses of a container in one network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NetworkAddresses {
    /// The network's name, if the agent reports one.
    pub network: Option<String>,
    pub addresses: Vec<String>,
}

pub(crate) fn read_agent(
    id: &v1::AgentId,
    host: &str,
    domain: Option<&v1::DomainInfo>,
    listed: &[v1::Attribute],
) -> Arc<Agent> {
    let fault_domain = domain.and_then(|domain| domain.fault_domain.as_ref());
    Arc::new(Agent {
        id: AgentId::from(id),
        host: host.to_owned(),
        region: fault_domain.map(|domain| domain.region.name.clone()),
        zone: fault_domain.map(|domain| domain.zone.name.clone()),
        attributes: attributes(listed),
    })
}

/// Converts an offer. Fails if one of its resources is invalid.
pub fn read_offer(offer: &v1::Offer) -> Result<Offer, BadResource> {
    let role = offer.allocation_info.as_ref().and_then(|allocation| allocation.role.clone());
    let start = offer.unavailability.as_ref().map(|planned| planned.start.nanoseconds / 1000);
    Ok(Offer {
        id: (&offer.id).into(),
        agent: read_agent(&offer.agent_id, &offer.hostname, offer.domain.as_ref(), &offer.attributes),
        role: role.unwrap_or_else(|| "*".to_owned()),
        resources: Resources::from_wire(&offer.resources)?,
        maintenance: start.map(Timestamp::from_micros),
    })
}

/// Converts an inverse offer; `None` if it names no agent.
pub fn read_inverse_offer(offer: &v1::InverseOffer) -> Option<InverseOffer> {
    let start = Timestamp::from_micros(offer.unavailability.start.nanoseconds / 1000);
    Some(InverseOffer { id: (&offer.id).into(), agent: offer.agent_id.as_ref()?.into(), start })
}

/// Attributes in the form that constraints compare. Marathon: numbers have three decimals at most, ranges and sets are
/// sorted.
fn attributes(attributes: &[v1::Attribute]) -> BTreeMap<String, String> {
    let text = |attribute: &v1::Attribute| match attribute.r#type() {
        Type::Text => attribute.text.as_ref().map(|text| text.value.clone()),
        Type::Scalar => {
            let number = Milli::from_f64(attribute.scalar.as_ref()?.value)?;
            Some(number.to_string())
        }
        Type::Ranges => {
            let mut ranges = attribute.ranges.as_ref()?.range.clone();
            ranges.sort_by_key(|range| range.begin);
            let ranges = ranges.iter().map(|range| format!("{}-{}", range.begin, range.end));
            Some(format!("[{}]", ranges.collect::<Vec<_>>().join(",")))
        }
        Type::Set => {
            let mut items = attribute.set.as_ref()?.item.clone();
            items.sort();
            Some(format!("{{{}}}", items.join(",")))
        }
    };
    attributes.iter().filter_map(|attribute| Some((attribute.name.clone(), text(attribute)?))).collect()
}

pub fn read_status(status: &v1::TaskStatus) -> Status {
    let infos = status.container_status.iter().flat_map(|container| &container.network_infos);
    let network = |info: &v1::NetworkInfo| {
        let addresses = info.ip_addresses.iter().filter_map(|address| address.ip_address.clone());
        NetworkAddresses { network: info.name.clone(), addresses: addresses.collect() }
    };
    let networks = infos.map(network).filter(|network| !network.addresses.is_empty());
    let has_label = |key: &str| model::services::label(status.labels.as_ref(), key).is_some();

    Status {
        task: (&status.task_id).into(),
        agent: status.agent_id.as_ref().map(AgentId::from),
        state: TaskState::from(status.state()),
        is_agent_gone: matches!(status.reason(), Reason::AgentRemoved | Reason::AgentDisconnected),
        is_interrupted: status.reason() == Reason::ExecutorTerminated,
        is_oom_kill: status.reason() == Reason::ContainerLimitationMemory
            || has_label(api::labels::HOST_OOM_LABEL),
        is_refused: status.reason() == Reason::ContainerLimitationDisk
            || has_label(api::labels::PULL_FAILED_LABEL),
        healthy: status.healthy,
        post_start: model::services::label(status.labels.as_ref(), PostStart::LABEL)
            .and_then(PostStart::from_label),
        message: status.message.clone().unwrap_or_default(),
        networks: networks.collect(),
        facts: TaskFacts::read(status),
        // Mesos: a status that the master created itself has no id, and needs no acknowledgement.
        acknowledge: status.uuid.as_ref().map(|uuid| uuid.to_vec()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_of_every_type_convert_to_strings() {
        let read = model::attributes::parse("rack:r1;level:2.50;ports:[1-5,7-9];tags:{b,a}").unwrap();
        let expected = [("level", "2.5"), ("ports", "[1-5,7-9]"), ("rack", "r1"), ("tags", "{a,b}")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(attributes(&read), expected.into());
    }

    #[test]
    fn lack_of_host_memory_is_an_oom_kill_unlike_other_shortages() {
        let is_oom_kill = |key: &str| {
            let labels = v1::Labels { labels: vec![v1::Label { key: key.to_owned(), value: None }] };
            read_status(&v1::TaskStatus { labels: Some(labels), ..Default::default() }).is_oom_kill
        };
        assert!(is_oom_kill(api::labels::HOST_OOM_LABEL));
        assert!(!is_oom_kill(api::labels::SHORTAGE_LABEL));
    }

    #[test]
    fn task_addresses_are_grouped_by_network() {
        let info = |name: Option<&str>, addresses: &[&str]| v1::NetworkInfo {
            name: name.map(str::to_owned),
            ip_addresses: addresses
                .iter()
                .map(|address| v1::network_info::IpAddress {
                    ip_address: Some((*address).to_owned()),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let infos =
            vec![info(Some("blue"), &["10.0.0.5", "fd00::5"]), info(None, &[]), info(None, &["10.1.0.5"])];
        let container = v1::ContainerStatus { network_infos: infos, ..Default::default() };
        let status = v1::TaskStatus { container_status: Some(container), ..Default::default() };
        let networks = read_status(&status).networks.into_iter();
        let networks: Vec<_> =
            networks.map(|attachment| (attachment.network, attachment.addresses.join(" "))).collect();
        let expected =
            [(Some("blue".to_owned()), "10.0.0.5 fd00::5".to_owned()), (None, "10.1.0.5".to_owned())];
        assert_eq!(networks, expected);
    }
}
