//! Checks placement constraints against an app's instances.

use std::collections::{BTreeMap, BTreeSet};

use api::{InstanceId, PathId};
use model::CowMap;

use super::event::Agent;
use super::reservations::{Reservations, reservations_of};
use super::spec::{Constraint, Operator, Spec};
use super::state::{App, Goal, InstanceState, instances_of};

/// The agent's value of the field in the app's GROUP_BY constraint.
pub(super) fn group_value<'a>(spec: &Spec, agent: &'a Agent) -> Option<&'a str> {
    let is_group_by = |constraint: &&Constraint| matches!(constraint.operator, Operator::GroupBy(_));
    agent.value(&spec.constraints.iter().find(is_group_by)?.field)
}

/// Counts an app's instances by the values of each constraint's field, and by agent.
pub(super) struct Spread {
    /// The number of instances of the app; `None` if it has one on each agent.
    wanted: Option<u32>,
    by_constraint: Vec<BTreeMap<String, u32>>,
    by_agent: BTreeMap<model::AgentId, u32>,
    /// How many of the instances in `by_agent` have an earlier config.
    outdated: BTreeMap<model::AgentId, u32>,
    /// The agents on which a lost instance may still run.
    lost: BTreeSet<model::AgentId>,
}

impl Spread {
    pub(super) fn empty(goal: &Goal) -> Spread {
        let by_constraint = vec![BTreeMap::new(); goal.spec.constraints.len()];
        Spread {
            wanted: goal.count.number(),
            by_constraint,
            by_agent: BTreeMap::new(),
            outdated: BTreeMap::new(),
            lost: BTreeSet::new(),
        }
    }

    /// Counts the instances that have a record, also stopping and awaited ones. Marathon: instances of an earlier
    /// config don't count for constraints, so their replacements may run in the same place. Nor do those that leave
    /// their agent. For a resident app its reservations count.
    pub(super) fn new(
        instances: &CowMap<InstanceId, InstanceState>,
        reservations: &Reservations,
        id: &PathId,
        app: &App,
        goal: &Goal,
    ) -> Spread {
        let mut spread = Spread::empty(goal);
        if goal.spec.is_resident() {
            let usable = reservations_of(reservations, id)
                .filter(|(_, reservation)| reservation.is_usable(&goal.spec));
            usable.for_each(|(_, reservation)| spread.add(&goal.spec, &reservation.agent, true));
            return spread;
        }

        for (_, instance) in instances_of(instances, id) {
            let record = &instance.record;
            if instance.is_unreachable() {
                spread.lost.insert(record.agent.id.clone());
            }
            if instance.is_given_up() {
                continue;
            }

            let is_current = app.any_config || record.config == goal.config;
            if !is_current && !instance.is_leaving {
                *spread.outdated.entry(record.agent.id.clone()).or_default() += 1;
            }
            if is_current && !instance.is_leaving {
                spread.add(&goal.spec, &record.agent, !record.is_stopping());
            } else {
                spread.add_to_agent(&record.agent);
            }
        }
        spread
    }

    fn add_to_agent(&mut self, agent: &Agent) {
        *self.by_agent.entry(agent.id.clone()).or_default() += 1;
    }

    /// Counts one more instance. For GROUP_BY, instances that are being stopped don't count.
    pub(super) fn add(&mut self, spec: &Spec, agent: &Agent, stays: bool) {
        self.add_to_agent(agent);
        for (constraint, counts) in spec.constraints.iter().zip(&mut self.by_constraint) {
            if (stays || !matches!(constraint.operator, Operator::GroupBy(_)))
                && let Some(value) = agent.value(&constraint.field)
            {
                *counts.entry(value.to_owned()).or_default() += 1;
            }
        }
    }

    /// The index of the first constraint that forbids another instance on this agent.
    pub(super) fn mismatch(&self, spec: &Spec, agent: &Agent) -> Option<usize> {
        let mut constraints = spec.constraints.iter().zip(&self.by_constraint);
        constraints.position(|(constraint, counts)| !self.allows(constraint, counts, agent))
    }

    /// Whether the constraint allows one more instance on the agent. `counts` has the instances by the field's value.
    fn allows(&self, constraint: &Constraint, counts: &BTreeMap<String, u32>, agent: &Agent) -> bool {
        let value = agent.value(&constraint.field);
        if !constraint.rule.allows(value) {
            return false;
        }
        let count = value.and_then(|value| counts.get(value)).copied().unwrap_or_default();
        match &constraint.operator {
            Operator::Unique => count == 0,
            Operator::Cluster(None) => counts.is_empty() || count > 0,
            // Only a preference, see `sharing`.
            Operator::GroupBy(None) => true,
            Operator::GroupBy(Some(groups)) => {
                self.wanted.is_none_or(|wanted| count < wanted.div_ceil((*groups).max(1)))
            }
            Operator::MaxPer(limit) => count < *limit,
            Operator::Cluster(Some(_)) | Operator::Like | Operator::Unlike | Operator::Is => true,
        }
    }

    /// Whether an agent has an instance that allows no other: a lost one, or any of an app that runs on all agents.
    pub(super) fn is_taken(&self, agent: &Agent) -> bool {
        self.lost.contains(&agent.id) || (self.wanted.is_none() && self.on_agent(agent) > 0)
    }

    pub(super) fn on_agent(&self, agent: &Agent) -> u32 {
        self.by_agent.get(&agent.id).copied().unwrap_or_default()
    }

    /// Like [`Spread::on_agent`], without the instances that an update is about to replace.
    pub(super) fn current_on(&self, agent: &Agent) -> u32 {
        self.on_agent(agent) - self.outdated.get(&agent.id).copied().unwrap_or_default()
    }

    /// How many instances have the same values as this agent in the fields of GROUP_BY constraints.
    pub(super) fn sharing(&self, spec: &Spec, agent: &Agent) -> u32 {
        let constraints = spec.constraints.iter().zip(&self.by_constraint);
        let spreading = constraints.filter(|(c, _)| matches!(c.operator, Operator::GroupBy(_)));
        let counts = spreading.filter_map(|(c, counts)| counts.get(agent.value(&c.field)?));
        counts.sum()
    }

    /// The field of a CLUSTER constraint without a value, if there is no instance yet: the first instance determines
    /// the value for all others.
    pub(super) fn open_cluster<'a>(&self, spec: &'a Spec) -> Option<&'a str> {
        let mut constraints = spec.constraints.iter().zip(&self.by_constraint);
        let open = constraints
            .find(|(c, counts)| matches!(c.operator, Operator::Cluster(None)) && counts.is_empty());
        open.map(|(constraint, _)| constraint.field.as_str())
    }
}

/// Whether both agents have the field, with the same value.
pub(super) fn share_value(field: &str, a: &Agent, b: &Agent) -> bool {
    a.value(field).is_some() && a.value(field) == b.value(field)
}

#[cfg(test)]
mod tests {
    use model::AgentId;

    use super::*;
    use crate::logic::spec::SharedSpec;

    fn agent(name: &str, rack: &str) -> Agent {
        let attributes = if rack.is_empty() { None } else { Some(("rack".to_owned(), rack.to_owned())) };
        Agent {
            id: AgentId::new(name),
            host: format!("{name}.example.org"),
            region: None,
            zone: None,
            attributes: attributes.into_iter().collect(),
        }
    }

    /// Checks whether the next instance may run in the rack `at` while others run in `racks`.
    fn check(constraint: &[&str], racks: &[&str], at: &str, expect: bool) {
        let items: Vec<String> = constraint.iter().map(|item| (*item).to_owned()).collect();
        let constraints = vec![Constraint::from_items(&items).unwrap()];
        let spec = SharedSpec::new(Spec { constraints, ..Spec::default() });
        let goal = Goal {
            version: Default::default(),
            config: Default::default(),
            count: 4.into(),
            roots: None,
            spec: spec.clone(),
        };
        let mut spread = Spread::empty(&goal);
        racks.iter().for_each(|rack| spread.add(&spec, &agent("a", rack), true));
        assert_eq!(
            spread.mismatch(&spec, &agent("b", at)).is_none(),
            expect,
            "{constraint:?} {racks:?} {at}"
        );
    }

    #[test]
    fn constraint_operators_match_the_right_agents() {
        check(&["rack", "UNIQUE"], &["1"], "2", true);
        check(&["rack", "unique"], &["1"], "1", false);
        check(&["rack", "CLUSTER"], &[], "2", true);
        check(&["rack", "CLUSTER"], &["1"], "2", false);
        check(&["rack", "CLUSTER", "2"], &[], "1", false);
        check(&["rack", "GROUP_BY"], &["1", "1"], "1", true);
        check(&["rack", "GROUP_BY", "2"], &["1"], "1", true);
        check(&["rack", "GROUP_BY", "2"], &["1", "1"], "1", false);
        check(&["rack", "GROUP_BY", "2"], &["1", "1"], "3", true);
        check(&["rack", "LIKE", "[12]"], &[], "2", true);
        check(&["rack", "LIKE", "[12]"], &[], "21", false);
        check(&["rack", "UNLIKE", "[12]"], &[], "2", false);
        check(&["rack", "MAX_PER", "2"], &["1", "1", "2"], "2", true);
        check(&["rack", "MAX_PER", "2"], &["1", "1", "2"], "1", false);
        check(&["rack", "IS", "2.50"], &[], "2.5", true);
        check(&["hostname", "IS", "b.example.org"], &[], "", true);
    }

    #[test]
    fn constraints_are_decided_as_in_chronos_and_the_clients() {
        use testkit::constraints::{ATTRIBUTES, CASES, HOST};
        let attributes = ATTRIBUTES.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let agent = Agent { attributes, ..Agent::new(AgentId::new("S1"), HOST.to_owned()) };
        let spread = Spread {
            wanted: Some(1),
            by_constraint: Vec::new(),
            by_agent: BTreeMap::new(),
            outdated: BTreeMap::new(),
            lost: BTreeSet::new(),
        };
        for ([field, operator, value], expected) in CASES {
            let constraint = Constraint::new(field, operator, Some(value)).unwrap();
            assert_eq!(spread.allows(&constraint, &BTreeMap::new(), &agent), expected, "{constraint:?}");
        }
    }

    #[test]
    fn agents_without_the_attribute_only_match_unlike() {
        check(&["rack", "UNLIKE", "x"], &[], "", true);
        for constraint in
            [&["rack", "UNIQUE"][..], &["rack", "CLUSTER"], &["rack", "GROUP_BY"], &["rack", "LIKE", ".*"]]
        {
            check(constraint, &[], "", false);
        }
    }

    #[test]
    fn errors_explain_bad_constraints() {
        let why = |items: &[&str]| {
            let items: Vec<String> = items.iter().map(|item| (*item).to_owned()).collect();
            Constraint::from_items(&items).unwrap_err().to_string()
        };
        assert_eq!(
            why(&["hostname:UNIQUE"]),
            "a constraint is [field, operator] or [field, operator, value]"
        );
        assert_eq!(why(&["hostname", "UNIQUE", "a"]), "UNIQUE takes no value");
        assert_eq!(
            why(&["rack", "MAX_PER", "two"]),
            "the value of MAX_PER must be a whole number, not 'two'"
        );
        assert_eq!(why(&["rack", "LIKE"]), "LIKE needs a value");
        assert!(why(&["rack", "LIKE", "a)|(b"]).contains("'a)|(b' is not a valid regular expression"));
        assert!(why(&["rack", "LIKE", r"(\w{99}){99}"]).contains("size limit"));
        assert!(why(&["rack", "NEAR"]).starts_with("'NEAR' is not a valid operator"));
    }
}
