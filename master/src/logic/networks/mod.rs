//! Overlay networks: assigns addresses to agents, and executes the calls of operators that create and remove networks.
//!
//! An agent reports its needs, and the reply lists all its assignments. Decisions are made in rounds. Each round is
//! written to the registry before it takes effect, and the next one begins after that. So no address is ever assigned
//! twice, and everything that is requested during a write needs only one more. Agents that are away keep their
//! addresses.

mod addresses;
mod adoption;
mod cluster_hosts;
pub(super) mod isolation;
pub(super) mod paths;
pub(super) mod settings;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, CowMap};
use wire::link;
use wire::link::from_master::Body;

pub use api::networks::NewNetwork;
pub(crate) use api::networks::check_subnet;
pub(crate) use settings::MAX_NETWORKS;
pub(crate) use table::remove_agents;
pub use table::{Network, NetworkChange, NetworkMember, NetworkTable};

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::effect::Effect;
use super::ids::{CallId, LinkId};
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::timers::Timer;

/// Maximum number of agents in one round, and of agents that get the changes of others in one step. Each message lists
/// all agents of a network.
const MAX_AGENTS: usize = 16;
/// Pause before the next agents get the changes of others. Several changes in the meantime need only one message.
const MESSAGE_PAUSE: Duration = Duration::from_millis(20);
/// How long a removal waits for agents to give the addresses of an idle network back.
const RECALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Overlay networks and network isolation.
#[derive(Debug, Default)]
pub struct NetworkState {
    /// The networks as the registry has them.
    pub table: Arc<NetworkTable>,
    /// The reported needs of registered agents.
    pub needs: CowMap<AgentId, AgentNeeds>,
    pub(super) isolation: isolation::Isolation,
    pub(super) hosts: cluster_hosts::ClusterHosts,
    pub(super) services: super::services::Services,
    queue: NetworkQueue,
}

/// The needs of a registered agent in overlay networks.
#[derive(Clone, Debug)]
pub struct AgentNeeds {
    /// The last message.
    message: link::NetworkNeeds,
    /// The link on which it came.
    link: LinkId,
    is_answered: bool,
    /// Whether the registry was written before an answer on this link.
    is_confirmed: bool,
    /// Needs that aren't met, by network.
    refusals: Refusals,
    /// Networks that the agent has with other settings; see `adoption`.
    conflicts: BTreeSet<String>,
}

type Refusals = BTreeMap<String, Vec<link::NetworkRefusal>>;

impl AgentNeeds {
    /// Names of the networks in the agent's CNI configuration.
    pub fn cni_networks(&self) -> &[String] {
        &self.message.cni_networks
    }
}

/// A change of the networks by an operator.
#[derive(Clone, Debug)]
pub enum NetworkAction {
    Create(Box<NewNetwork>),
    Remove(String),
}

/// Work that waits for the next round, or for a timer.
#[derive(Clone, Debug, Default)]
struct NetworkQueue {
    /// Whether a round is being written.
    is_writing: bool,
    /// Calls of operators, oldest first.
    calls: VecDeque<(CallId, NetworkAction)>,
    /// Removals that wait for agents to give their addresses back.
    recalls: BTreeMap<CallId, String>,
    /// Agents whose needs are to be decided.
    agents: BTreeSet<AgentId>,
    /// Agents that haven't got the latest changes of others.
    outdated: BTreeSet<AgentId>,
    has_timer: bool,
}

/// Decisions that are written together.
#[derive(Clone, Debug, Default)]
pub struct NetworkRound {
    changes: Vec<NetworkChange>,
    answers: Vec<(CallId, Result<(), CallError>)>,
    decisions: Vec<Decision>,
}

/// The decision about an agent's needs.
#[derive(Clone, Debug)]
struct Decision {
    agent: AgentId,
    /// Link and sequence of the needs.
    of: (LinkId, u64),
    /// Whether the agent has other addresses than before.
    is_change: bool,
    refusals: Refusals,
    conflicts: BTreeSet<String>,
}

/// Queues an operator's call for the next round. A removal first asks the network's agents for their addresses, if it can.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, action: NetworkAction) {
    match &action {
        NetworkAction::Create(new) => tracing::info!("{} creates network '{}'", call.caller.name, new.name),
        NetworkAction::Remove(name) => {
            tracing::info!("{} removes network '{}'", call.caller.name, name.escape_default());
            if can_recall(state, name) {
                state.networks.queue.recalls.insert(call.id, name.clone());
                state.timers.set(state.now + RECALL_TIMEOUT, Timer::Recall(call.id));
                queue_members(state, name);
                return proceed(state);
            }
        }
    }
    state.networks.queue.calls.push_back((call.id, action));
    proceed(state);
}

/// Whether all agents in a network can be asked for their addresses. Only they know which ones are in use.
fn can_recall(state: &State, name: &str) -> bool {
    state.networks.table.get(name).into_iter().flat_map(|network| network.agents.keys()).all(|agent| {
        let needs = state.networks.needs.get(agent);
        needs.is_some_and(|needs| Some(needs.link) == state.agents.link_of(agent))
    })
}

/// Stops waiting for agents to return their addresses, and queues the removal anyway. It fails if any are left.
pub(super) fn on_recall_timeout(state: &mut State, call: CallId) {
    if let Some(name) = state.networks.queue.recalls.remove(&call) {
        state.networks.queue.calls.push_back((call, NetworkAction::Remove(name)));
        proceed(state);
    }
}

/// Stores an agent's needs and queues them for the next round. Ignores a message older than the last one on its link.
pub(super) fn on_needs(state: &mut State, link: LinkId, message: link::NetworkNeeds) {
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    let previous = state.networks.needs.get(&agent).filter(|needs| needs.link == link);
    if previous.is_some_and(|previous| previous.message.sequence > message.sequence) {
        return;
    }
    let refusals = previous.map(|previous| previous.refusals.clone()).unwrap_or_default();
    let is_confirmed = previous.is_some_and(|previous| previous.is_confirmed);
    paths::on_needs(state, &agent, &message);
    super::services::subscribe(state, &agent, link);
    let needs =
        AgentNeeds { message, link, is_answered: false, is_confirmed, refusals, conflicts: BTreeSet::new() };
    state.networks.needs.insert(agent.clone(), needs);
    isolation::on_needs(state, &agent);
    state.networks.queue.agents.insert(agent);
    proceed(state);
}

/// Continues when the registry has stored a round.
pub(super) fn on_written(state: &mut State, round: NetworkRound) {
    state.networks.queue.is_writing = false;
    finish_round(state, round);
    super::grants::resume_deferred(state);
    proceed(state);
}

/// Whether a round is being written, so that the table may be outdated.
pub(super) fn is_writing(state: &State) -> bool {
    state.networks.queue.is_writing
}

/// Writes the changes of a team as a round of their own. No other round may be in progress.
pub(super) fn write_changes(state: &mut State, changes: Vec<NetworkChange>) {
    if !changes.is_empty() {
        write_round(state, NetworkRound { changes, ..NetworkRound::default() });
    }
}

/// Continues with agents that were too many for an earlier step.
pub(super) fn on_timer(state: &mut State) {
    state.networks.queue.has_timer = false;
    proceed(state);
}

/// Releases the addresses of agents that the registry has removed or marked gone.
pub(super) fn on_agents_removed(state: &mut State, agents: &[AgentId]) {
    agents.iter().for_each(|agent| isolation::on_agent_changed(state, agent));
    let removed: BTreeSet<&AgentId> = agents.iter().collect();
    let is_removed = |agent: &AgentId| removed.contains(agent);
    let networks = networks_with(state, is_removed);
    if !networks.is_empty() {
        networks.iter().for_each(|name| queue_members(state, name));
        remove_agents(Arc::make_mut(&mut state.networks.table), is_removed);
        retry_refused(state, &networks);
        proceed(state);
    }
}

/// Re-evaluates refusals of a lost agent's addresses, so that their reasons include the remedy.
pub(super) fn on_agent_lost(state: &mut State, agent: &AgentId) {
    let networks = networks_with(state, |member| member == agent);
    retry_refused(state, &networks);
    proceed(state);
}

fn networks_with(state: &State, is_member: impl Fn(&AgentId) -> bool) -> BTreeSet<String> {
    let networks = state.networks.table.iter().filter(|(_, network)| network.agents.keys().any(&is_member));
    networks.map(|(name, _)| name.clone()).collect()
}

/// Queues the removals whose addresses have all been returned, runs the next round, and sends pending changes.
fn proceed(state: &mut State) {
    let NetworkState { table, queue, .. } = &mut state.networks;
    let recalled = queue
        .recalls
        .extract_if(.., |_, name| table.get(&*name).is_none_or(|network| network.agents.is_empty()));
    queue.calls.extend(recalled.map(|(call, name)| (call, NetworkAction::Remove(name))));
    run_round(state);
    send_changes(state);
}

/// Decides about everything that waits, unless a round is being written.
fn run_round(state: &mut State) {
    let queue = &state.networks.queue;
    let is_idle = queue.calls.is_empty() && queue.agents.is_empty();
    if queue.is_writing || is_idle {
        return;
    }
    let round = decide(state);
    if round.changes.is_empty() {
        return finish_round(state, round);
    }
    write_round(state, round);
}

fn write_round(state: &mut State, round: NetworkRound) {
    state.networks.queue.is_writing = true;
    let change = RegistryOperation::ChangeNetworks(round.changes.clone());
    state.persist(change, PendingWrite::Networks(Box::new(round)));
}

/// Builds a round from all queued calls and the needs of up to [`MAX_AGENTS`] agents. Nothing takes effect yet.
fn decide(state: &mut State) -> NetworkRound {
    let mut round = NetworkRound::default();
    // The networks with the changes of this round.
    let mut networks = state.networks.table.clone();
    for (call, action) in std::mem::take(&mut state.networks.queue.calls) {
        let change = match &action {
            NetworkAction::Create(new) => settings::create(state, new, &networks),
            NetworkAction::Remove(name) => {
                settings::remove(&networks, name, |agent| state.agents.display_name(agent)).map(Some)
            }
        };
        // A creation yields no change if the network exists already.
        let outcome = change.map(|change| change.into_iter().for_each(|new| round.add(&mut networks, new)));
        round.answers.push((call, outcome));
    }
    for _ in 0..MAX_AGENTS {
        let Some(agent) = state.networks.queue.agents.pop_first() else { break };
        decide_needs(state, &mut networks, &mut round, agent);
    }
    round
}

/// Adds the changes for one agent to a round: leaves the networks that it no longer needs, and assigns or refuses
/// addresses in the others.
fn decide_needs(state: &State, networks: &mut Arc<NetworkTable>, round: &mut NetworkRound, agent: AgentId) {
    let link = state.agents.link_of(&agent);
    // An agent without a link states its needs again when it comes back.
    let Some(needs) = state.networks.needs.get(&agent).filter(|needs| Some(needs.link) == link) else {
        return;
    };

    let message = &needs.message;
    let changes_before = round.changes.len();
    for network in networks_left(networks, &agent, message) {
        round.add(networks, NetworkChange::Assign { network, agent: agent.clone(), member: None });
    }

    let mut refusals = Refusals::new();
    let mut conflicts = BTreeSet::new();
    for need in &message.networks {
        let name = &need.network;
        let shown = name.escape_default();
        if adoption::adopt(state, networks, round, &agent, name).is_err() {
            let reason = format!(
                "this agent has containers in a former network '{shown}', whose name or VNI now belongs to another one"
            );
            refusals.insert(name.clone(), refuse_all(need, &reason));
            conflicts.insert(name.clone());
            continue;
        }
        let Some(network) = networks.get(name) else {
            let reason = format!(
                "there is no network '{shown}'; `tepui network create {shown} --subnet=CIDR` creates it"
            );
            refusals.insert(name.clone(), refuse_all(need, &reason));
            continue;
        };

        let (member, refused) = addresses::assign(state, network, &agent, &message.endpoint, need);
        if !refused.is_empty() {
            refusals.insert(name.clone(), refused);
        }

        // The first answer on a link always follows a write. A master that was replaced without noticing can't write,
        // and its addresses may belong to another agent by now.
        let is_unconfirmed = member.is_some() && !needs.is_confirmed;
        if is_unconfirmed || network.agents.get(&agent) != member.as_ref() {
            let network = name.clone();
            let agent = agent.clone();
            round.add(networks, NetworkChange::Assign { network, agent, member });
        }
    }

    let is_change = round.changes.len() > changes_before;
    round.decisions.push(Decision {
        agent,
        of: (needs.link, message.sequence),
        is_change,
        refusals,
        conflicts,
    });
}

/// Networks in which an agent has something but needs nothing any more.
fn networks_left(networks: &NetworkTable, agent: &AgentId, needs: &link::NetworkNeeds) -> Vec<String> {
    let is_needed = |name: &String| needs.networks.iter().any(|need| need.network == *name);
    let joined = networks.iter().filter(|(_, network)| network.agents.contains_key(agent));
    joined.map(|(name, _)| name).filter(|name| !is_needed(name)).cloned().collect()
}

/// Refuses everything that an agent needs in a network.
fn refuse_all(need: &link::NetworkNeed, reason: &str) -> Vec<link::NetworkRefusal> {
    // A refusal with an empty address stands for the addresses from blocks.
    let from_blocks = (need.addresses > 0).then(String::new);
    let addresses = need.chosen.iter().cloned().chain(from_blocks);
    addresses.map(|address| link::NetworkRefusal { address, reason: reason.to_owned() }).collect()
}

impl NetworkRound {
    /// Adds a change to the round, and applies it to the round's working copy of the networks.
    fn add(&mut self, networks: &mut Arc<NetworkTable>, change: NetworkChange) {
        change.apply(Arc::make_mut(networks), |_| true);
        self.changes.push(change);
    }
}

/// Puts a round into effect.
fn finish_round(state: &mut State, round: NetworkRound) {
    let changed = round.changes.iter().filter_map(|change| apply(state, change)).collect();
    let answers = round.answers.into_iter().map(|(call, outcome)| Effect::Answer { call, outcome });
    state.effects.extend(answers);
    round.decisions.into_iter().for_each(|decision| answer(state, decision));
    retry_refused(state, &changed);
}

/// Applies a stored change. Returns the network's name if it was created or removed, or addresses in it were freed.
fn apply(state: &mut State, change: &NetworkChange) -> Option<String> {
    let changed = match change {
        NetworkChange::Create(name, network) => {
            tracing::info!(subnet = %network.subnet, vni = network.vni, "network '{name}' created");
            Some(name)
        }
        NetworkChange::Remove(name) => Some(name),
        NetworkChange::Assign { network: name, agent, member } => {
            let old_member =
                state.networks.table.get(name).and_then(|network| network.agents.get(agent)).cloned();
            // The other members need a message only if the agent joins, leaves or has another endpoint.
            let [old_endpoint, new_endpoint] =
                [&old_member, member].map(|member| member.as_ref().map(|member| &member.endpoint));
            if old_endpoint != new_endpoint {
                queue_members(state, name);
            }
            let gives_up_addresses =
                |old_member| member.as_ref().is_none_or(|member| !member.has_all_of(old_member));
            old_member.as_ref().is_some_and(gives_up_addresses).then_some(name)
        }
    };
    change.apply(Arc::make_mut(&mut state.networks.table), |agent| state.agents.is_member(agent));
    changed.cloned()
}

/// Sends an agent its assignments, unless it has reported other needs meanwhile.
fn answer(state: &mut State, decision: Decision) {
    let Decision { agent, of, is_change, refusals, conflicts } = decision;
    let needs = state.networks.needs.get(&agent);
    let Some(needs) = needs.filter(|needs| (needs.link, needs.message.sequence) == of) else { return };
    let have_refusals_changed = needs.refusals != refusals;
    if needs.is_answered && !is_change && !have_refusals_changed {
        return;
    }
    if have_refusals_changed {
        for refusal in refusals.values().flatten() {
            tracing::info!(agent_id = %agent, "an address in a network is refused: {}", refusal.reason);
        }
    }
    if let Some(needs) = state.networks.needs.get_mut(&agent) {
        needs.is_answered = true;
        // A round with changes was written to the registry, which confirms them.
        needs.is_confirmed |= is_change;
        needs.refusals = refusals;
        needs.conflicts = conflicts;
    }
    send_assignments(state, &agent);
}

/// Decides again about the refused needs in some networks. Agents also name networks to learn whether they exist, so
/// needs in removed networks count as refused.
fn retry_refused(state: &mut State, networks: &BTreeSet<String>) {
    if networks.is_empty() {
        return;
    }
    let removed: Vec<&String> =
        networks.iter().filter(|name| !state.networks.table.contains_key(name.as_str())).collect();
    let is_refused = |needs: &AgentNeeds| {
        let mut needed_networks = needs.message.networks.iter().map(|need| &need.network);
        needs.refusals.keys().any(|name| networks.contains(name))
            || needed_networks.any(|name| removed.contains(&name))
    };
    let refused = state.networks.needs.iter().filter(|(_, needs)| is_refused(needs));
    state.networks.queue.agents.extend(refused.map(|(agent, _)| agent.clone()));
}

/// Queues a message for the agents in a network, because one of them joins, moves or leaves.
fn queue_members(state: &mut State, network: &str) {
    if let Some(network) = state.networks.table.get(network) {
        let members = network.agents.keys().filter(|agent| state.networks.needs.contains(*agent));
        state.networks.queue.outdated.extend(members.cloned());
    }
}

/// Sends some agents the changes of others. A timer continues with the rest, and with needs that wait.
fn send_changes(state: &mut State) {
    if state.networks.queue.has_timer {
        return;
    }
    for _ in 0..MAX_AGENTS {
        let Some(agent) = state.networks.queue.outdated.pop_first() else { break };
        // An agent whose needs are still unanswered gets the changes with that answer.
        if state.networks.needs.get(&agent).is_some_and(|needs| needs.is_answered) {
            send_assignments(state, &agent);
        }
    }
    let queue = &mut state.networks.queue;
    let can_run_round = !queue.is_writing && !queue.agents.is_empty();
    if !queue.outdated.is_empty() || can_run_round {
        queue.has_timer = true;
        state.timers.set(state.now + MESSAGE_PAUSE, Timer::Networks);
    }
}

/// Sends an agent all its assignments in overlay networks.
fn send_assignments(state: &mut State, agent: &AgentId) {
    state.networks.queue.outdated.remove(agent);
    let link = state.agents.link_of(agent);
    let Some(needs) = state.networks.needs.get(agent).filter(|needs| Some(needs.link) == link) else {
        return;
    };
    let assignment = |need: &link::NetworkNeed| {
        let refusals = needs.refusals.get(&need.network).cloned().unwrap_or_default();
        let assigned = match state.networks.table.get(&need.network) {
            Some(network) if !needs.conflicts.contains(&need.network) => network.assignment(agent),
            _ => link::NetworkAssignment::default(),
        };
        link::NetworkAssignment {
            network: need.network.clone(),
            refusals,
            restored_at: state.restored_at(),
            is_recalled: state.networks.queue.recalls.values().any(|name| *name == need.network),
            ..assigned
        }
    };
    let networks = needs.message.networks.iter().map(assignment).collect();
    let broken_paths = paths::broken_paths(state, &needs.message);
    let message = link::NetworkAssignments { sequence: needs.message.sequence, networks, broken_paths };
    state.send_to_agent(agent, Body::NetworkAssignments(message));
}

#[cfg(test)]
mod tests;
