//! Explains for each agent the first thing that prevents an offer to a role or a framework.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use model::overview::{NamedAmounts, OfferExplanation, OfferObstacle, amount_text, amounts_text};
use model::{AgentId, FrameworkId, Instant, Milli, Role};

use crate::allocator::{Obstacle, Quantities, counted};
use crate::logic::state::State;
use crate::logic::tables::{Agent, Framework, Offer};

/// Maximum number of pairs of an agent and a framework in one part of an explanation, so that the main loop isn't held
/// up.
const MAX_QUESTIONS: usize = 500;

#[derive(Clone, Debug)]
pub enum ExplainSubject {
    Role(Role),
    Framework(FrameworkId),
}

/// A request for a part of an explanation.
#[derive(Clone, Debug)]
pub struct ExplainRequest {
    pub subject: ExplainSubject,
    /// None if the client sees everything.
    pub visible: Option<Arc<VisibleNames>>,
    /// The last agent of the part before; none for the first part.
    pub after: Option<AgentId>,
}

/// The roles and frameworks that a client may see.
#[derive(Debug)]
pub struct VisibleNames {
    pub roles: BTreeSet<Role>,
    pub frameworks: BTreeSet<FrameworkId>,
}

impl ExplainRequest {
    fn shows_role(&self, role: &Role) -> bool {
        self.visible.as_ref().is_none_or(|visible| visible.roles.contains(role))
    }

    fn shows_framework(&self, framework: &FrameworkId) -> bool {
        self.visible.as_ref().is_none_or(|visible| visible.frameworks.contains(framework))
    }
}

/// A part of an explanation. Only the first one has the subject and the notes.
#[derive(Clone, Debug, Default)]
pub struct ExplainedPart {
    pub explanation: OfferExplanation,
    /// The last agent of this part, if there may be more.
    pub last: Option<AgentId>,
}

impl State {
    /// Explains the next agents.
    pub fn explain_offers(&self, request: &ExplainRequest, now: Instant) -> ExplainedPart {
        let (mut roles, mut frameworks): (Vec<&Role>, Vec<&Framework>) = match &request.subject {
            ExplainSubject::Role(role) => {
                let frameworks = self.frameworks.values().filter(|framework| framework.roles.contains(role));
                (vec![role], frameworks.map(|framework| &**framework).collect())
            }
            ExplainSubject::Framework(id) => match self.frameworks.get(id) {
                Some(framework) => (framework.roles.iter().collect(), vec![&**framework]),
                None => Default::default(),
            },
        };
        roles.retain(|role| request.shows_role(role));
        frameworks.retain(|framework| request.shows_framework(&framework.id));

        let mut part = ExplainedPart::default();
        if request.after.is_none() {
            part.explanation = self.introduction(request, &roles, &frameworks);
        }

        // Without a role or a framework, the divisor is zero and there are no rows.
        let Some(agent_limit) = MAX_QUESTIONS.checked_div(roles.len() * frameworks.len()) else {
            return part;
        };
        let from = request.after.clone().map_or(Bound::Unbounded, Bound::Excluded);
        for (id, agent) in self.agents.range((from, Bound::Unbounded)).take(agent_limit.max(1)) {
            let rows = roles.iter().map(|role| self.explain_agent(request, agent, role, &frameworks, now));
            part.explanation.agents.extend(rows);
            part.last = Some(id.clone());
        }
        part
    }

    /// Builds the subject and the notes of an explanation: the quota of the roles, and the agents that are not listed.
    fn introduction(
        &self,
        request: &ExplainRequest,
        roles: &[&Role],
        frameworks: &[&Framework],
    ) -> OfferExplanation {
        let mut notes = Vec::new();
        let subject = match &request.subject {
            ExplainSubject::Role(role) if frameworks.is_empty() => {
                notes.push(format!("No framework has the role {role}, so nothing is offered to it."));
                format!("role {role}")
            }
            ExplainSubject::Role(role) => format!("role {role}"),
            ExplainSubject::Framework(id) => {
                if roles.is_empty() {
                    notes.push("The framework has no role, so nothing is offered to it.".to_owned());
                }
                format!(
                    "framework {} ({id})",
                    frameworks.first().map_or("", |framework| &framework.info.name)
                )
            }
        };

        // Quota of any ancestor affects a role, too.
        let chains = roles.iter().flat_map(|role| std::iter::successors(Some((*role).clone()), Role::parent));
        for role in chains.collect::<BTreeSet<Role>>().into_iter().filter(|role| request.shows_role(role)) {
            let Some(quota) = self.roles.stored.get(&role).and_then(|config| config.quota.as_ref()) else {
                continue;
            };
            let consumed = self.allocator.consumed(&role);
            for (kind, amounts) in [("guarantee", &quota.guarantees), ("limit", &quota.limits)] {
                let usage: NamedAmounts =
                    amounts.keys().map(|name| (name.clone(), consumed.get(name).as_f64())).collect();
                if !usage.is_empty() {
                    let amounts = amounts_text(amounts);
                    let usage = amounts_text(&usage);
                    notes.push(format!(
                        "Role {role} has a {kind} of {amounts}; used, reserved or offered: {usage}."
                    ));
                }
            }
        }

        if self.agents.is_empty() {
            notes.push("No agent is registered.".to_owned());
        }
        for (count, state) in [
            (self.agents.recovered().len(), "not reregistered since the election"),
            (self.agents.unreachable().len(), "unreachable"),
        ] {
            if count > 0 {
                notes.push(format!("Agents that are {state}, and not listed here: {count}."));
            }
        }
        OfferExplanation { subject, notes, agents: Vec::new() }
    }

    /// Explains one agent for the framework that comes closest to an offer.
    fn explain_agent(
        &self,
        request: &ExplainRequest,
        agent: &Agent,
        role: &Role,
        frameworks: &[&Framework],
        now: Instant,
    ) -> OfferObstacle {
        let id = &agent.facts.id;
        let row = |framework: Option<&Framework>, word: &str, message: String| OfferObstacle {
            agent_id: id.to_string(),
            hostname: agent.facts.info.hostname.clone(),
            role: role.to_string(),
            framework_id: framework.map(|framework| framework.id.to_string()).unwrap_or_default(),
            obstacle: word.to_owned(),
            message,
        };
        if let Err(why) = self.available_on(id) {
            return row(None, "agent", why.into_owned());
        }

        // `min_by_key` with `Reverse` picks the first of the closest frameworks; `max_by_key` would pick the last.
        let obstacles = frameworks
            .iter()
            .map(|candidate| (*candidate, self.allocator.obstacle(id, &candidate.id, role, now)));
        let Some((framework, obstacle)) =
            obstacles.min_by_key(|(_, obstacle)| std::cmp::Reverse(closeness(obstacle)))
        else {
            return row(None, "disconnected", "no framework has the role".to_owned());
        };

        let offers = self.offers.on(agent).filter(|offer| !offer.resources.is_empty());
        let (role_offers, other_offers): (Vec<_>, Vec<_>) = offers.partition(|offer| {
            offer.role == *role && frameworks.iter().any(|candidate| candidate.id == offer.framework)
        });
        let (word, message) = describe(request, &obstacle, &framework.info.name, now);
        let lacks_free_resources =
            matches!(obstacle, Obstacle::NothingFree | Obstacle::Minimum(..) | Obstacle::Reserved(_));
        // If too little is free, the message mentions another offer that holds resources of the agent.
        let mut competitor = match other_offers.first() {
            Some(offer) if lacks_free_resources => self.competitor_clause(request, offer),
            _ => String::new(),
        };
        if lacks_free_resources && !agent.holds.is_empty() {
            competitor += &format!("; restarting replicas hold {}", text_of(&counted(&agent.held())));
        }

        let Some(role_offer) = role_offers.first() else {
            let affected = if obstacle == Obstacle::NothingFree { None } else { Some(framework) };
            return row(affected, word, message + &competitor);
        };

        // The role already has an offer on this agent, so the row is about the framework that holds it.
        let holder = frameworks
            .iter()
            .copied()
            .find(|candidate| candidate.id == role_offer.framework)
            .unwrap_or(framework);
        let held = role_offers
            .iter()
            .filter(|offer| offer.framework == holder.id)
            .flat_map(|offer| &offer.resources);
        let held = format!("{} holds an offer of {}", holder.info.name, text_of(&counted(held)));
        if lacks_free_resources {
            row(Some(holder), "offered", held + &competitor)
        } else {
            row(Some(holder), word, format!("{held}; for the rest, {message}"))
        }
    }

    /// The end of a message that tells who holds an offer, as far as the client may know that.
    fn competitor_clause(&self, request: &ExplainRequest, offer: &Offer) -> String {
        if !request.shows_framework(&offer.framework) || !request.shows_role(&offer.role) {
            return "; another framework holds an offer".to_owned();
        }
        let name = self.frameworks.get(&offer.framework).map_or("", |row| &row.info.name);
        format!("; {name} holds an offer for role {}", offer.role)
    }
}

/// Grows with the number of checks that a framework has passed.
fn closeness(obstacle: &Obstacle) -> u8 {
    match obstacle {
        Obstacle::Disconnected => 0,
        Obstacle::Suppressed => 1,
        Obstacle::Gpus | Obstacle::Region | Obstacle::DiskFull | Obstacle::Constraints(_) => 2,
        Obstacle::NothingFree | Obstacle::Reserved(_) | Obstacle::Capability(_) | Obstacle::Minimum(..) => 3,
        Obstacle::Declined(_) => 4,
        Obstacle::Limit { .. } | Obstacle::Guarantees(..) => 5,
        Obstacle::None(_) => 6,
    }
}

fn text_of(quantities: &Quantities) -> String {
    let amounts = quantities.named();
    if amounts.is_empty() { "nothing".to_owned() } else { amounts_text(&amounts) }
}

/// The word and the sentence for an obstacle of the framework with this name.
fn describe(
    request: &ExplainRequest,
    obstacle: &Obstacle,
    framework_name: &str,
    now: Instant,
) -> (&'static str, String) {
    let lacks = |capability: &str| format!("{framework_name} lacks the capability {capability}");
    match obstacle {
        Obstacle::NothingFree => ("in_use", "nothing is free".to_owned()),
        Obstacle::Disconnected => ("disconnected", format!("{framework_name} is not connected")),
        Obstacle::Suppressed => ("suppressed", format!("{framework_name} has suppressed offers")),
        Obstacle::Gpus => ("gpus", format!("the agent has GPUs, and {}", lacks("GPU_RESOURCES"))),
        Obstacle::Region => {
            ("region", format!("the agent is in another region, and {}", lacks("REGION_AWARE")))
        }
        Obstacle::DiskFull => ("agent", model::volumes::Obstacle::DiskFull.to_string()),
        Obstacle::Constraints(unmet) => {
            ("constraints", format!("offer constraints of {framework_name}: {unmet}"))
        }
        Obstacle::Reserved(roles) if !roles.iter().all(|role| request.shows_role(role)) => {
            ("reserved", "the free resources are reserved for other roles".to_owned())
        }
        Obstacle::Reserved(roles) => {
            let roles: Vec<&str> = roles.iter().map(Role::as_str).collect();
            ("reserved", format!("the free resources are reserved for {}", roles.join(", ")))
        }
        Obstacle::Capability(name) => {
            ("capability", format!("{}, which the free resources need", lacks(name)))
        }
        Obstacle::Minimum(free, minimum) => {
            let required: Vec<String> = minimum.alternatives().iter().map(text_of).collect();
            let free = text_of(&counted(free));
            let required = required.join(" or ");
            ("minimum", format!("too little is free: {free}, and an offer needs {required}"))
        }
        Obstacle::Limit { role, name, .. } if !request.shows_role(role) => {
            ("limit", format!("role {role} has reached its limit of {}", name.escape_debug()))
        }
        Obstacle::Limit { role, name, limit, consumed, promised, missing } => {
            let amount = |amount: &Milli| amount_text(name, amount.as_f64());
            let mut text = format!("role {role} has {} of its limit of {}", amount(consumed), amount(limit));
            if *promised > Milli::ZERO {
                text += &format!(", and keeps {} for guarantees of subroles", amount(promised));
            }
            if *missing > Milli::ZERO {
                text += &format!(
                    ", and may use {} on agents that have not reregistered since the election",
                    amount(missing)
                );
            }
            ("limit", text)
        }
        Obstacle::Guarantees(name, amount) => {
            let amount = amount_text(name, amount.as_f64());
            ("guarantees", format!("the cluster keeps {amount} free for guarantees of other roles"))
        }
        Obstacle::Declined(until) => {
            let seconds = until.since(now).as_secs_f64().ceil();
            ("declined", format!("{framework_name} has declined these resources, for another {seconds} s"))
        }
        Obstacle::None(resources) => (
            "none",
            format!("nothing blocks offers: the next allocation can offer {}", text_of(&counted(resources))),
        ),
    }
}
