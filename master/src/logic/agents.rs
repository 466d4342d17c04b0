//! Registration of agents: first checks, conflicts with known agents, and the registry write that must come first.

use model::AgentId;
use wire::link;
use wire::link::from_master::Body;
use wire::v1;

use super::counters::CounterName;
use super::effect::Effect;
use super::identity::{Identity, PeerAuthentication};
use super::ids::LinkId;
use super::pending_writes::{AgentChange, AgentWrite, RemovalReason};
use super::registry::RegistryOperation;
use super::report::{AgentRegistration, AgentReport};
use super::state::State;
use super::tables::{Agent, AgentFacts};
use super::watch::OperatorEvent;
use super::{agent_removal, maintenance, offers, pings, problems, reregistration, vips};

/// Consequence of being marked gone, and what the operator can do.
pub(super) const GONE_HINT: &str = "it kills its tasks and exits. A host that `tepui agents remove` has removed from \
     `tepui server` returns with --join and a new token; for any other, remove meta/slaves/latest from its --work_dir. \
     Either keeps its volumes";
/// Why an agent on a machine that is down is shut down.
pub(super) const MACHINE_DOWN: &str = "The machine of this agent is down for maintenance: the agent kills its tasks and \
                                       exits. It can register again after POST /machine/up at the master";
/// Refusal of a second agent on one link.
const LINK_TAKEN: &str = "this connection belongs to another agent";

/// Handles the registration of an agent without an id.
pub(super) fn register(state: &mut State, link: LinkId, registration: AgentRegistration) {
    state.counters.increment(CounterName::RegisterAgent);
    if let Err(why) = check(state, None, &registration) {
        return refuse(state, link, why);
    }
    if link_conflict(state, link, &registration) {
        return refuse(state, link, LINK_TAKEN);
    }
    if state.is_machine_down(&registration.info.hostname, &registration.address) {
        return shut_down(state, link, machine_down());
    }

    if let Some(pending_agent) = state.writes.at_address(&registration.address).cloned() {
        return join_registration(state, &pending_agent, link, registration);
    }
    let Some(occupant) = state.agents.at_address(&registration.address).cloned() else {
        return admit(state, link, registration);
    };
    if let Some(why) = address_conflict(state, None, &registration) {
        return refuse(state, link, why);
    }

    let is_same_process =
        state.agents.get(&occupant).is_some_and(|agent| agent.incarnation == registration.incarnation);
    if state.writes.is_changing(&occupant) {
        refuse(state, link, format!("agent '{occupant}' at this address is being updated; try again"));
    } else if is_same_process {
        // This process is registered already, but the response was lost.
        reregistration::reconnect_agent(state, &occupant, link, AgentReport::new(registration));
    } else {
        // Mesos: the agent that was at this address is removed, then the new one is admitted.
        let address = Some(registration.address.clone());
        let change =
            AgentChange::Remove { cause: RemovalReason::Replaced, successor: Some(registration.into()) };
        let write = AgentWrite { link: Some(link), address, ..AgentWrite::new(&occupant, change) };
        state.persist_agent(RegistryOperation::Remove(occupant), write);
    }
}

/// Whether this link belongs to another agent already.
fn link_conflict(state: &State, link: LinkId, registration: &AgentRegistration) -> bool {
    // The link is free if its owner, registered or with a pending write, is the agent at the registration's address.
    let pending_agent = state.writes.at_address(&registration.address);
    state.writes.on_link(link).is_some_and(|owner| pending_agent != Some(owner))
        || state.agents.on_link(link).is_some_and(|owner| {
            state.agents.at_address(&registration.address) != Some(owner)
                || pending_agent.is_some_and(|agent| agent != owner)
        })
}

/// Handles the re-registration of an agent that has an id.
pub(super) fn reregister(state: &mut State, link: LinkId, agent: AgentId, report: AgentReport) {
    state.counters.increment(CounterName::ReregisterAgent);
    if let Err(why) = check(state, Some(&agent), &report.registration) {
        return refuse(state, link, why);
    }
    let owners = [state.agents.on_link(link), state.writes.on_link(link)];
    if owners.into_iter().flatten().any(|owner| *owner != agent) {
        return refuse(state, link, LINK_TAKEN);
    }
    if let Some(why) = identity_conflict(state, &agent, &report.registration) {
        let why = format!(
            "agent id '{agent}' belongs to another principal or certificate: {why}. Its tasks keep \
             running. Use the old credentials, or a certificate that also has one of the old names or \
             addresses"
        );
        return refuse(state, link, why);
    }
    if let Some(why) = address_conflict(state, Some(&agent), &report.registration) {
        return refuse(state, link, why);
    }

    if state.agents.gone().contains_key(&agent) {
        let message = format!("Agent '{agent}' was marked gone: {GONE_HINT}");
        return shut_down(state, link, link::Shutdown { message, keeps_id: true, is_gone: Some(true) });
    }
    if state.is_machine_down(&report.registration.info.hostname, &report.registration.address) {
        // The agent was disconnected when its machine went down, or the leader changed before it was removed.
        agent_removal::remove_from_down_machine(state, &agent);
        return shut_down(state, link, machine_down());
    }
    if state.writes.is_changing(&agent) {
        return join_reregistration(state, &agent, link, report);
    }

    let info = registered_info(&report.registration, &agent);
    let is_info_stored = match state.agents.get(&agent) {
        Some(registered) if is_duplicate(registered, &report.registration) => {
            let why = format!(
                "agent '{agent}' is still connected from {}. If this host has a copy of that agent's --work_dir, \
                 remove meta/slaves/latest from the copy",
                registered.facts.address
            );
            return refuse(state, link, why);
        }
        Some(registered) => registered.facts.info == info,
        None => state.agents.recovered().get(&agent).is_some_and(|recovered| **recovered == info),
    };
    let owner =
        report.registration.proof.changed_identity(state.agents.owners().get(&agent).map(|owner| &**owner));

    // The registry is written only if the agent's description or owner has changed.
    if is_info_stored && owner.is_none() {
        reregistration::readmit(state, &agent, Some(link), report);
    } else {
        let write = AgentWrite {
            link: Some(link),
            ..AgentWrite::new(&agent, AgentChange::Reregister(report.into()))
        };
        state.persist_agent(admission(&agent, info, owner), write);
    }
}

/// Requires the right to register agents. Hosts that share credentials with a registered agent have it, too.
fn check_right(
    state: &State,
    agent: Option<&AgentId>,
    registration: &AgentRegistration,
) -> Result<(), String> {
    let proof = &registration.proof;
    // The agent's own record comes first, so that a failover doesn't search all records for each agent.
    let owners_by_agent = state.agents.owners();
    let mut owners =
        agent.and_then(|agent| owners_by_agent.get(agent)).into_iter().chain(owners_by_agent.values());
    let is_returning = agent.is_some() && super::lost_grants::is_recovering(state);
    proof.require_agent_right(&state.policy, || is_returning || owners.any(|owner| proof.is_owner(owner)))
}

/// Explains why an agent id belongs to another principal or certificate; none if it doesn't.
fn identity_conflict(state: &State, agent: &AgentId, registration: &AgentRegistration) -> Option<String> {
    registration.proof.contradicts(state.agents.owners().get(agent)?)
}

/// Explains why an agent can't have its address: another agent is known there, and the two are not the same host.
fn address_conflict(
    state: &State,
    agent: Option<&AgentId>,
    registration: &AgentRegistration,
) -> Option<String> {
    let occupant =
        state.agents.at_address(&registration.address).filter(|occupant| agent != Some(*occupant))?;
    let why = identity_conflict(state, occupant, registration)?;
    Some(format!(
        "this address belongs to agent '{occupant}': {why}. Use the old credentials or certificate of this \
         host, or another address. Mark that agent gone only if its tasks and volumes are lost for good"
    ))
}

fn admission(agent: &AgentId, info: v1::AgentInfo, owner: Option<Identity>) -> RegistryOperation {
    RegistryOperation::Admit(agent.clone(), info.into(), owner.map(Into::into))
}

/// Copies the owner of an agent that the registry has stored.
pub(super) fn record_owner(state: &mut State, agent: &AgentId, proof: &PeerAuthentication) {
    if let Some(owner) = proof.changed_identity(state.agents.owners().get(agent).map(|owner| &**owner)) {
        state.agents.set_owner(agent, owner);
    }
}

/// Gives a new agent an id, and starts the registry write that admits it.
fn admit(state: &mut State, link: LinkId, registration: AgentRegistration) {
    let agent = state.next_agent_id();
    let change =
        admission(&agent, registered_info(&registration, &agent), registration.proof.changed_identity(None));
    let address = Some(registration.address.clone());
    let write = AgentWrite::new(&agent, AgentChange::Register(registration.into()));
    state.persist_agent(change, AgentWrite { link: Some(link), address, ..write });
}

/// Handles a registration from an address while a write for `agent` is pending there.
fn join_registration(state: &mut State, agent: &AgentId, link: LinkId, registration: AgentRegistration) {
    match state.writes.change_mut(agent) {
        // A retry of the pending registration only replaces the link.
        Some(AgentChange::Register(pending))
            if pending.incarnation == registration.incarnation && pending.proof == registration.proof => {}
        Some(AgentChange::Remove { successor, .. }) => *successor = Some(registration.into()),
        _ => return refuse(state, link, "another agent at this address is being registered; try again"),
    }
    replace_link(state, agent, link);
}

/// Handles a re-registration while a change of the same agent is being written.
fn join_reregistration(state: &mut State, agent: &AgentId, link: LinkId, new_report: AgentReport) {
    match state.writes.change_mut(agent) {
        Some(AgentChange::Reregister(report))
            if report.registration.incarnation == new_report.registration.incarnation
                && report.registration.info == new_report.registration.info
                && report.registration.proof == new_report.registration.proof =>
        {
            **report = new_report;
            replace_link(state, agent, link);
        }
        _ => refuse(state, link, "another update of this agent is being written; try again"),
    }
}

/// Attaches a link to the agent's pending write, and closes the link that it had before.
fn replace_link(state: &mut State, agent: &AgentId, link: LinkId) {
    state.effects.extend(state.writes.attach(agent, link).map(|link| Effect::CloseLink { link }));
}

/// Continues when the registry has stored a new agent.
pub(super) fn finish_registration(
    state: &mut State,
    agent: &AgentId,
    link: Option<LinkId>,
    registration: &AgentRegistration,
) {
    tracing::info!(agent_id = %agent, address = %registration.address, total = %registration.total, "agent registered");
    state.counters.increment(CounterName::Registrations);
    add_registered_agent(state, agent, link, registration);
}

/// Adds the row of a registered agent, and sends the response to its registration.
pub(super) fn add_registered_agent(
    state: &mut State,
    agent: &AgentId,
    link: Option<LinkId>,
    registration: &AgentRegistration,
) {
    state.changed_agents.insert(agent.clone());
    state.agents.insert(Agent {
        facts: facts(registration, agent).into(),
        total: registration.total.clone(),
        used: Default::default(),
        offers: Default::default(),
        holds: Default::default(),
        link,
        deactivation: state.maintenance.deactivated.get(agent).cloned(),
        registered: state.now,
        reregistered: None,
        disconnected: None,
        silent_since: None,
        is_cut_off: false,
        is_host_dead: false,
        reported_problem: None,
        unlisted_since: None,
        is_out_of_disk: false,
        images: Default::default(),
        incarnation: registration.incarnation.clone(),
    });
    super::whitelist::apply_to(state, agent);

    if link.is_some() {
        send_registered(state, agent);
    } else {
        pings::mark_disconnected(state, agent);
    }
    problems::report(state, agent, registration.problem.clone());
    pings::start_pings(state, agent);

    state.publish(|state| state.agents.get(agent).cloned().map(OperatorEvent::AgentAdded));
    state.allocator.request_round();
}

/// Updates an agent's description. If its total or its level changed, its offers are rescinded.
pub(super) fn refresh(state: &mut State, agent: &AgentId, registration: &AgentRegistration) {
    let Some(row) = state.agents.get(agent) else { return };
    if row.total != registration.total || row.facts.level != registration.level {
        offers::rescind_of_agent(state, agent);
        state.changed_agents.insert(agent.clone());
    }
    state.agents.update(agent, |row| row.total = registration.total.clone());
    if state.agents.describe(facts(registration, agent), &registration.incarnation) {
        super::whitelist::apply_to(state, agent);
        state.touch_endpoints_on(agent);
        state.publish(|state| state.agents.get(agent).cloned().map(OperatorEvent::AgentChanged));
    }
    problems::report(state, agent, registration.problem.clone());
}

/// Sends the response to a registration.
pub(super) fn send_registered(state: &mut State, agent: &AgentId) {
    let settings = &state.settings;
    let timeout = settings.agent_ping_timeout * settings.max_agent_ping_timeouts;
    let message = link::Registered {
        agent_id: agent.to_string(),
        master_id: settings.master.to_string(),
        ping_timeout_seconds: timeout.as_secs_f64(),
        protocol: link::PROTOCOL_VERSION,
        level: link::LEVEL,
        kept_roots: Some(super::kept_roots::take_list(state, agent)),
    };
    state.send_to_agent(agent, message);
    vips::on_registered(state, agent);
    super::volumes::on_registered(state, agent);
    super::networks::isolation::on_agent_changed(state, agent);
    maintenance::on_registered(state, agent);
}

/// Validates a registration. `agent` is the id of an agent that re-registers.
fn check(state: &State, agent: Option<&AgentId>, registration: &AgentRegistration) -> Result<(), String> {
    let settings = &state.settings;
    agent.map_or(Ok(()), AgentId::check).map_err(|bad| bad.to_string())?;
    if !is_semver(&registration.version) {
        return Err(format!(
            "'{}' is not a valid version, such as 1.2.3",
            registration.version.escape_default()
        ));
    }
    // Mesos: agents older than 1.0.0 are refused.
    if registration.version.starts_with("0.") {
        return Err(format!(
            "version {} is older than 1.0.0; upgrade the agent",
            registration.version.escape_default()
        ));
    }

    // Mesos: an agent with a domain can't join a master without one.
    if registration.info.domain.is_some() && settings.domain.is_none() {
        return Err(
            "the agent has a domain but this master has none; start the master with --domain, or the \
                    agent without"
                .to_owned(),
        );
    }
    if registration.info.domain.is_none() && settings.require_agent_domain {
        return Err(
            "the agent has no domain, which --require_agent_domain of this master asks for; start the \
                    agent with --domain"
                .to_owned(),
        );
    }

    if registration.info.hostname.is_empty() || registration.address.is_empty() {
        return Err("the agent reported no hostname or no address".to_owned());
    }
    if settings.is_rehearsal
        && !registration.capabilities.iter().any(|name| name == link::REHEARSAL_CAPABILITY)
    {
        return Err(
            "this cluster is a rehearsal, which this version of the agent can't keep apart from production; \
                    upgrade the agent"
                .to_owned(),
        );
    }

    check_right(state, agent, registration)
}

/// Whether a version is three numbers, optionally followed by a suffix that starts with `-` or `+`.
fn is_semver(version: &str) -> bool {
    let core = version.split(['-', '+']).next().unwrap_or("");
    let parts: Vec<&str> = core.split('.').collect();
    parts.len() == 3 && parts.iter().all(|part| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit()))
}

/// Whether a process on another host uses the id of an agent that still responds, such as a clone of its machine.
///
/// Mesos shuts down every agent that comes back with another IP address or hostname. Here it keeps its id, since its
/// tasks and volumes would be lost otherwise.
fn is_duplicate(registered: &Agent, registration: &AgentRegistration) -> bool {
    let responds = registered.link.is_some() && registered.silent_since.is_none();
    responds && registered.incarnation != registration.incarnation && has_moved(registered, registration)
}

/// Whether an agent came back with another IP address or hostname. These don't count: another port, an address in place
/// of a loopback address, an address that the master determined from the connection, and a hostname in place of an
/// address.
fn has_moved(registered: &Agent, registration: &AgentRegistration) -> bool {
    let ip = |address: &str| {
        address.rsplit_once(':').map_or(address, |(ip, _)| ip).trim_matches(['[', ']']).to_owned()
    };
    let old_ip = ip(&registered.facts.address);
    let new_ip = ip(&registration.address);
    let old_hostname = &registered.facts.info.hostname;
    let was_loopback = old_ip == "::1" || old_ip.starts_with("127.");
    let is_renamed = *old_hostname != registration.info.hostname && *old_hostname != old_ip;
    !was_loopback && !registration.is_located && (old_ip != new_ip || is_renamed)
}

fn registered_info(registration: &AgentRegistration, agent: &AgentId) -> v1::AgentInfo {
    v1::AgentInfo { id: Some(agent.into()), ..registration.info.clone() }
}

fn facts(registration: &AgentRegistration, agent: &AgentId) -> AgentFacts {
    AgentFacts {
        id: agent.clone(),
        info: registered_info(registration, agent),
        address: registration.address.clone(),
        version: registration.version.clone(),
        release: registration.release.clone(),
        capabilities: registration.capabilities.clone(),
        level: registration.level,
    }
}

/// Refuses a registration and closes the link. Unlike [`shut_down`], this doesn't tell the agent to shut down.
fn refuse(state: &mut State, link: LinkId, message: impl Into<String>) {
    let message = message.into();
    tracing::warn!(link = link.0, "registration refused: {message}");
    close_link(state, link, link::Refused { message }.into());
}

fn shut_down(state: &mut State, link: LinkId, order: link::Shutdown) {
    tracing::warn!(link = link.0, "agent must shut down: {}", order.message);
    close_link(state, link, order.into());
}

pub(super) fn machine_down() -> link::Shutdown {
    link::Shutdown { message: MACHINE_DOWN.to_owned(), keeps_id: true, is_gone: Some(false) }
}

/// Sends the last message over a link and closes it.
fn close_link(state: &mut State, link: LinkId, message: Body) {
    state.effects.push(Effect::ToAgent { link, message: Box::new(message) });
    state.effects.push(Effect::CloseLink { link });
}

impl State {
    fn next_agent_id(&mut self) -> AgentId {
        loop {
            let id = AgentId::new(format!("{}-S{}", self.settings.master, self.generators.next_agent));
            self.generators.next_agent += 1;
            // Agents that come back keep the id that they report, so any id may be taken.
            if !(self.agents.is_member(&id)
                || self.writes.is_changing(&id)
                || self.agents.gone().contains_key(&id))
            {
                return id;
            }
        }
    }

    /// Sends a message to an agent if it is connected.
    pub(super) fn send_to_agent(&mut self, agent: &AgentId, message: impl Into<Body>) {
        if let Some(link) = self.agents.link_of(agent)
            && let Some(message) = self.volume_work.pass(link, message.into())
        {
            self.effects.push(Effect::ToAgent { link, message: Box::new(message) });
        }
    }
}

#[cfg(test)]
mod tests {
    use model::Moment;

    use super::*;
    use crate::logic::{Settings, fixture};

    #[test]
    fn a_rehearsal_refuses_agents_that_do_not_know_its_rules() {
        let settings = Settings { is_rehearsal: true, ..fixture::settings() };
        let state = State::new(settings, 1, Moment::from_micros(1));
        let mut registration = fixture::registration(1);
        assert!(check(&state, None, &registration).unwrap_err().contains("upgrade the agent"));
        registration.capabilities.push(link::REHEARSAL_CAPABILITY.to_owned());
        assert_eq!(check(&state, None, &registration), Ok(()));
    }

    #[test]
    fn agent_versions_must_be_semver() {
        assert!(["0.1.0", "1.12.0", "1.0.0-rc1+b5"].into_iter().all(is_semver));
        assert!(["", "1", "1.0", "1.0.x", "v1.0.0", "1..0"].into_iter().all(|version| !is_semver(version)));
    }
}
