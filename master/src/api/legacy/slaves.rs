//! `/slaves`: the agents.

use serving::legacy_json::Object;
use wire::v1;

use crate::api::messages;
use crate::logic::{Agent, AgentProblem, DrainPhase};
use crate::view::ClientView;

/// Writes the page for all agents or one.
pub fn write(o: &mut Object<'_>, view: &ClientView<'_>, id: Option<&str>) {
    let is_requested = |agent: &&std::sync::Arc<Agent>| id.is_none_or(|id| agent.facts.id.as_str() == id);
    o.objects("slaves", view.agents.values().filter(is_requested), |o, agent| {
        slave(o, agent, view.whole_agent(agent));
        full_resources(o, agent);
    });
    recovered(o, view, id);
    let mut lost =
        view.unreachable.iter().filter(|(lost, _)| id.is_none_or(|id| lost.as_str() == id)).peekable();
    // Not in Mesos, which has only their number in `/state`.
    if lost.peek().is_some() {
        o.objects("lost_slaves", lost, |o, (id, lost)| {
            o.text("id", id.as_str());
            o.text("hostname", &lost.hostname);
            o.text("address", &lost.address);
            o.number("unreachable_time", lost.since.as_secs_f64());
            o.text("problem", &AgentProblem::lost(lost.since).text);
        });
    }
}

/// Writes the agents of the registry in the format of Mesos' registry.
pub fn registry(o: &mut Object<'_>, view: &ClientView<'_>) {
    let present = view.agents.values().map(|agent| &agent.facts.info);
    let agent_infos = present.chain(view.recovered.values().map(|info| &**info));
    o.object("slaves", |o| o.objects("slaves", agent_infos, |o, info| o.message_if("info", Some(info))));
    let quotas = crate::api::quota::get_quota(view).status.configs;
    if !quotas.is_empty() {
        o.messages("quota_configs", &quotas);
    }
    if let Some(weights) = crate::api::quota::get_weights(view) {
        o.objects("weights", weights.weight_infos, |o, info| o.message_if("info", Some(&info)));
    }
}

/// Writes the `…_full` fields, which list resources one by one.
fn full_resources(o: &mut Object<'_>, agent: &Agent) {
    o.resources_by_role("_full", &agent.total, |o, name, resources| o.full_resources(name, resources));
    o.full_resources("used_resources_full", &messages::used(agent));
    o.full_resources("offered_resources_full", &messages::offered(agent));
}

/// Writes the fields of an agent. Mesos: the totals include roles that the client may not see, so they come from
/// `whole`, the unfiltered agent.
pub fn slave(o: &mut Object<'_>, agent: &Agent, whole: &Agent) {
    let facts = &agent.facts;
    o.text("id", facts.id.as_str());
    description(o, &facts.info);
    o.text("pid", &messages::agent_pid(facts));
    o.number("registered_time", agent.registered.wall.as_secs_f64());
    if let Some(at) = agent.reregistered {
        o.number("reregistered_time", at.wall.as_secs_f64());
    }

    o.resources("resources", &whole.total);
    o.resources("used_resources", &messages::used(whole));
    o.resources("offered_resources", &messages::offered(whole));
    o.resources_by_role("", &agent.total, |o, name, resources| o.resources(name, resources));
    // Not in Mesos.
    if !whole.holds.is_empty() {
        o.resources("used_by_holds", &whole.held());
        o.objects("holds", &agent.holds, |o, (id, held)| {
            o.text("app", &id.key.app);
            o.text("role", held.allocated_role().map_or("*", model::Role::as_str));
            o.resources("resources", held);
        });
    }

    o.value("active", agent.is_active());
    o.value("deactivated", agent.deactivation.is_some());
    if let Some(drain) = agent.drain() {
        o.message_if("drain_info", Some(&drain.to_wire()));
        o.number("estimated_drain_start_time_seconds", drain.since.as_secs_f64());
        // Not in Mesos, where a drain kills at once.
        if drain.phase == DrainPhase::Moving {
            o.value("moving_tasks", true);
        }
    }

    o.text("version", &facts.version);
    o.texts("capabilities", &facts.capabilities);
    o.text_if("problem", agent.obstacle().map(|problem| problem.text).as_deref());
    if agent.unlisted_since.is_some() {
        o.value("outside_whitelist", true);
    }
    if agent.is_out_of_disk {
        o.value("out_of_disk", true);
    }
}

fn description(o: &mut Object<'_>, info: &v1::AgentInfo) {
    o.text("hostname", &info.hostname);
    o.value("port", info.port());
    o.attributes(&info.attributes);
    o.message_if("domain", info.domain.as_ref());
}

/// Writes the agents of the registry that have not come back since this master leads, all or one.
pub fn recovered(o: &mut Object<'_>, view: &ClientView<'_>, id: Option<&str>) {
    let requested = view.recovered.iter().filter(|(agent_id, _)| id.is_none_or(|id| agent_id.as_str() == id));
    o.objects("recovered_slaves", requested, |o, (id, info)| {
        o.text("id", id.as_str());
        description(o, info);
        o.text("problem", &AgentProblem::disconnected(view.elected.wall).text);
    });
}
