//! Offer constraints: the agents that a framework wants offers of, by their attributes.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Role;
use regex::Regex;
use wire::v1::AgentInfo;
use wire::v1::scheduler::attribute_constraint::predicate::Predicate as WirePredicate;
use wire::v1::scheduler::attribute_constraint::selector::{PseudoattributeType, Selector as WireSelector};
use wire::v1::scheduler::{AttributeConstraint, OfferConstraints};

use super::pattern;

/// Maximum number of constraints per framework, and of distinct regular expressions among them.
const MAX_CONSTRAINTS: usize = 10_000;
const MAX_PATTERNS: usize = 500;

/// The constraints for one role. An agent must meet all constraints of one group.
#[derive(Debug)]
pub struct RoleConstraints {
    groups: Vec<Vec<Constraint>>,
}

#[derive(Debug)]
struct Constraint {
    selector: Selector,
    predicate: Predicate,
    is_negated: bool,
}

#[derive(Debug)]
enum Selector {
    Attribute(String),
    Hostname,
    Region,
    Zone,
}

#[derive(Debug)]
enum Predicate {
    Exists,
    Equals(String),
    Matches(Arc<(String, Regex)>),
}

/// Compiled patterns by their text.
type Patterns<'a> = BTreeMap<&'a str, Arc<(String, Regex)>>;

/// Validates and compiles the constraints of a framework. `max_size` limits the size of each regular expression.
///
/// # Errors
/// Mesos: these texts. Constraints for a role that the framework doesn't have are no error.
pub fn parse_constraints(
    constraints: &OfferConstraints,
    max_size: usize,
) -> Result<BTreeMap<Role, Arc<RoleConstraints>>, String> {
    let groups = constraints.role_constraints.values().flat_map(|role| &role.groups);
    if groups.map(|group| group.attribute_constraints.len()).sum::<usize>() > MAX_CONSTRAINTS {
        return Err(format!("'OfferConstraints' has more than {MAX_CONSTRAINTS} constraints"));
    }

    let mut by_role = BTreeMap::new();
    let mut patterns = Patterns::new();
    for (name, role_constraints) in &constraints.role_constraints {
        let role = name.escape_default();
        if role_constraints.groups.is_empty() {
            return Err(format!(
                "'OfferConstraints::role_constraints' has an empty 'RoleConstraints::groups' for role {role}"
            ));
        }

        let mut groups = Vec::new();
        for group in &role_constraints.groups {
            if group.attribute_constraints.is_empty() {
                return Err(format!(
                    "'OfferConstraints::RoleConstraints::groups' for role {role}contains an empty \
                     RoleConstraints::Group"
                ));
            }
            let parsed = group
                .attribute_constraints
                .iter()
                .map(|constraint| parse(constraint, &mut patterns, max_size));
            let parsed = parsed.collect::<Result<Vec<_>, String>>();
            groups.push(
                parsed.map_err(|why| format!("A role {role} has an invalid 'AttributeConstraint': {why}"))?,
            );
        }

        // Constraints under an invalid role name are validated, but dropped.
        by_role.extend(Role::new(name).ok().map(|role| (role, Arc::new(RoleConstraints { groups }))));
    }
    Ok(by_role)
}

/// Converts one constraint. `patterns` caches the framework's compiled regexes, and `max_size` limits each of them.
fn parse<'a>(
    constraint: &'a AttributeConstraint,
    patterns: &mut Patterns<'a>,
    max_size: usize,
) -> Result<Constraint, String> {
    let selector = match &constraint.selector.selector {
        Some(WireSelector::AttributeName(name)) => Selector::Attribute(name.clone()),
        Some(WireSelector::PseudoattributeType(kind)) => match PseudoattributeType::try_from(*kind) {
            Ok(PseudoattributeType::Hostname) => Selector::Hostname,
            Ok(PseudoattributeType::Region) => Selector::Region,
            Ok(PseudoattributeType::Zone) => Selector::Zone,
            _ => return Err("Unknown pseudoattribute type".to_owned()),
        },
        None => {
            return Err("Exactly one of 'AttributeConstraint::Selector::name' or \
                        'AttributeConstraint::Selector::pseudoattribute_type' must be set"
                .to_owned());
        }
    };

    let mut regex_predicate = |text: &'a str| -> Result<Predicate, String> {
        if !patterns.contains_key(text) {
            if patterns.len() == MAX_PATTERNS {
                return Err(format!("The framework has more than {MAX_PATTERNS} different regexes"));
            }
            patterns.insert(text, Arc::new((text.to_owned(), pattern::compile(text, max_size)?)));
        }
        Ok(Predicate::Matches(patterns[text].clone()))
    };

    let (predicate, is_negated) =
        match constraint.predicate.predicate.as_ref().ok_or("Unknown predicate type")? {
            WirePredicate::Exists(_) => (Predicate::Exists, false),
            WirePredicate::NotExists(_) => (Predicate::Exists, true),
            WirePredicate::TextEquals(text) => (Predicate::Equals(text.value.clone()), false),
            WirePredicate::TextNotEquals(text) => (Predicate::Equals(text.value.clone()), true),
            WirePredicate::TextMatches(text) => (regex_predicate(&text.regex)?, false),
            WirePredicate::TextNotMatches(text) => (regex_predicate(&text.regex)?, true),
        };
    Ok(Constraint { selector, predicate, is_negated })
}

impl RoleConstraints {
    pub(crate) fn accepts(&self, agent: &AgentInfo) -> bool {
        self.groups.iter().any(|group| group.iter().all(|constraint| constraint.accepts(agent)))
    }

    /// Describes the first constraint that an agent doesn't meet, for each of the first groups.
    pub(super) fn unmet_by(&self, agent: &AgentInfo) -> String {
        let unmet =
            self.groups.iter().filter_map(|group| group.iter().find(|constraint| !constraint.accepts(agent)));
        unmet.take(3).map(Constraint::text).collect::<Vec<_>>().join(", or ")
    }
}

impl Constraint {
    fn accepts(&self, agent: &AgentInfo) -> bool {
        let domain = || agent.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        // None if the agent lacks the attribute, and `Some(None)` if it is not a string. Mesos: the first attribute of
        // a name counts.
        let value: Option<Option<&str>> = match &self.selector {
            Selector::Attribute(name) => {
                let attribute = agent.attributes.iter().find(|attribute| attribute.name == *name);
                attribute.map(|attribute| attribute.text.as_ref().map(|text| text.value.as_str()))
            }
            Selector::Hostname => Some(Some(agent.hostname.as_str())),
            Selector::Region => domain().map(|domain| Some(domain.region.name.as_str())),
            Selector::Zone => domain().map(|domain| Some(domain.zone.name.as_str())),
        };
        let holds = match (&self.predicate, value) {
            (_, None) => false,
            (Predicate::Exists, Some(_)) => true,
            // Mesos: an attribute that is not a string meets every string constraint, negated or not.
            (_, Some(None)) => return true,
            (Predicate::Equals(expected), Some(Some(text))) => expected == text,
            (Predicate::Matches(pattern), Some(Some(text))) => pattern.1.is_match(text),
        };
        holds != self.is_negated
    }

    fn text(&self) -> String {
        let subject = match &self.selector {
            Selector::Attribute(name) => format!("attribute {}", name.escape_debug()),
            Selector::Hostname => "the hostname".to_owned(),
            Selector::Region => "the region".to_owned(),
            Selector::Zone => "the zone".to_owned(),
        };
        let demand = match &self.predicate {
            Predicate::Exists => "exist".to_owned(),
            Predicate::Equals(text) => format!("be '{}'", text.escape_debug()),
            Predicate::Matches(pattern) => format!("match '{}'", pattern.0.escape_debug()),
        };
        format!("{subject} must {}{demand}", if self.is_negated { "not " } else { "" })
    }
}
