//! Converts rows of the tables into v1 messages.

use std::net::SocketAddr;

use model::endpoints::{ENDPOINT_LABEL, Endpoint};
use model::{Resource, Resources};
use routing::claims::ClaimVerdict;
use wire::v1;
use wire::v1::master::response::{get_agents, get_executors, get_frameworks};

use super::index::Index;
use super::maintenance;
use crate::logic::{
    Agent, AgentFacts, Executor, ExecutorKey, Framework, OfferOut, Task, executor_ids, time_info,
};
use crate::view::View;

/// Builds the message of an offer. Mesos: frameworks without MULTI_ROLE get no `allocation_info`, and frameworks without
/// RESERVATION_REFINEMENT get `role` and `reservation` instead of `reservations`.
pub fn offer(out: &OfferOut) -> v1::Offer {
    let OfferOut { offer, agent, executors, .. } = out;
    let resources = offer.resources.iter().filter(|resource| &*resource.name != "ephemeral_ports");
    let message = |resource: &Resource| {
        let mut message =
            if out.refinement { Some(resource.to_wire()) } else { resource.to_wire_before_refinement() };
        if !out.multi_role
            && let Some(message) = &mut message
        {
            message.allocation_info = None;
        }
        message
    };

    let role = offer.role.to_string();
    v1::Offer {
        id: (&offer.id).into(),
        framework_id: (&offer.framework).into(),
        agent_id: (&offer.agent).into(),
        hostname: agent.info.hostname.clone(),
        url: Some(url(agent)),
        domain: agent.info.domain.clone(),
        resources: resources.filter_map(message).collect(),
        attributes: agent.info.attributes.clone(),
        executor_ids: executors.iter().map(Into::into).collect(),
        unavailability: out.unavailability,
        allocation_info: out.multi_role.then_some(v1::resource::AllocationInfo { role: Some(role) }),
    }
}

/// URL of an agent's own API.
pub fn url(agent: &AgentFacts) -> v1::Url {
    let address: Option<SocketAddr> = agent.address.parse().ok();
    v1::Url {
        // Mesos: always http, even if the agent uses TLS.
        scheme: "http".to_owned(),
        address: v1::Address {
            hostname: Some(agent.info.hostname.clone()),
            ip: address.map(|address| address.ip().to_string()),
            port: address.map_or(0, |address| address.port().into()),
        },
        path: Some("/slave(1)".to_owned()),
        query: Vec::new(),
        fragment: None,
    }
}

/// `slave(1)@ip:port`, the format of libprocess.
pub fn agent_pid(agent: &AgentFacts) -> String {
    format!("slave(1)@{}", agent.address)
}

/// Sum of the resources that frameworks use or hold on an agent.
pub fn used(agent: &Agent) -> Resources {
    sum(agent.allocations().map(|(_, resources)| resources))
}

pub fn offered(agent: &Agent) -> Resources {
    sum(agent.offers.values())
}

fn sum<'a>(parts: impl Iterator<Item = &'a Resources>) -> Resources {
    let mut total = Resources::none();
    parts.for_each(|part| total.add(part));
    total
}

/// Mesos: the sums of agents and frameworks also have `role` and `reservation`.
fn in_both_formats(resources: &Resources) -> Vec<v1::Resource> {
    resources.iter().map(Resource::to_wire_in_both_formats).collect()
}

pub fn agent(agent: &Agent) -> get_agents::Agent {
    let facts = &agent.facts;
    let capability = |name: &String| {
        let kind = v1::agent_info::capability::Type::from_str_name(name)?;
        Some(v1::agent_info::Capability { r#type: Some(kind.into()) })
    };
    let drain = agent.drain();
    get_agents::Agent {
        agent_info: facts.info.clone(),
        active: agent.is_active(),
        deactivated: Some(agent.deactivation.is_some()),
        drain_info: drain.map(|drain| drain.to_wire()),
        estimated_drain_start_time: drain.map(|drain| time_info(drain.since)),
        version: facts.version.clone(),
        pid: Some(agent_pid(facts)),
        registered_time: Some(time_info(agent.registered.wall)),
        reregistered_time: agent.reregistered.map(|at| time_info(at.wall)),
        total_resources: in_both_formats(&agent.total),
        allocated_resources: in_both_formats(&used(agent)),
        offered_resources: in_both_formats(&offered(agent)),
        capabilities: facts.capabilities.iter().filter_map(capability).collect(),
        ..get_agents::Agent::default()
    }
}

/// Builds a framework of GET_FRAMEWORKS.
pub fn framework(framework: &Framework, view: &View, index: &Index<'_>) -> get_frameworks::Framework {
    let offers = index.offers(&framework.id).iter().filter_map(|out| {
        let agent = view.agents.get(&out.agent)?.facts.clone();
        let executors = executor_ids(&view.executors, &out.framework, &out.agent);
        let unavailability = view.schedule.machine_of(&agent).map(|machine| machine.unavailability);
        // Operators get the newest format, whatever the framework's capabilities.
        let row = (*out).clone();
        let out =
            OfferOut { offer: row, agent, unavailability, executors, multi_role: true, refinement: true };
        Some(offer(&out))
    });

    let mut framework_info = (*framework.info).clone();
    if let Some(standing) = view.claims.standing_of_framework(framework) {
        framework_info.labels.get_or_insert_default().labels.push(standing.to_label());
    }

    get_frameworks::Framework {
        framework_info,
        active: framework.active,
        connected: framework.stream.is_some(),
        recovered: framework.recovered,
        registered_time: Some(time_info(framework.registered)),
        reregistered_time: framework.reregistered.map(time_info),
        unregistered_time: framework.unregistered.map(time_info),
        offers: offers.collect(),
        allocated_resources: in_both_formats(&index.used(&framework.id)),
        offered_resources: in_both_formats(&index.offered(&framework.id)),
        inverse_offers: maintenance::inverse_offers_of(framework, view),
        // Mesos: an empty message if the framework has none.
        offer_constraints: Some(
            framework.constraints.as_ref().map(|constraints| constraints.message.clone()).unwrap_or_default(),
        ),
    }
}

/// Builds an executor of GET_EXECUTORS.
pub fn executor(key: &ExecutorKey, executor: &Executor) -> get_executors::Executor {
    let resources = executor.resources.to_wire();
    get_executors::Executor {
        executor_info: v1::ExecutorInfo { resources, ..(*executor.info).clone() },
        agent_id: (&key.agent).into(),
    }
}

/// The labels of a task, followed by its endpoint. Readers take the last label of a name, so a task can't forge it.
pub fn labels_with_endpoint(task: &Task, endpoint: Endpoint, standing: Option<&ClaimVerdict>) -> v1::Labels {
    let mut labels = task.info.labels.clone().unwrap_or_default();
    labels.labels.push(v1::Label { key: ENDPOINT_LABEL.to_owned(), value: Some(endpoint.to_label()) });
    labels.labels.extend(standing.map(ClaimVerdict::to_label));
    labels
}

/// Builds a task of TASK_ADDED. Lists of tasks have the same fields: [`super::state_writer::task`].
pub fn task(task: &Task) -> v1::Task {
    let mut message = (*task.info).clone();
    message.task_id = (&task.id).into();
    message.framework_id = (&task.framework).into();
    message.agent_id = (&task.agent).into();
    message.state = v1::TaskState::from(task.latest_state).into();
    message.resources = task.resources.to_wire();
    message.statuses = task.statuses.iter().map(|status| (**status).clone()).collect();
    message.status_update_state =
        (!task.statuses.is_empty()).then(|| v1::TaskState::from(task.sent_state).into());
    message.status_update_uuid = task.unacknowledged.clone().map(Into::into);
    message
}
