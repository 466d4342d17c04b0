//! Offer filters: resources that a framework declined are not offered to it again for some time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Instant, Resources};

use super::accounts::AgentSlot;
use super::roles::MemberId;

/// Maximum number of filters for one framework, role and agent. Beyond it, the one that expires first is removed.
const MAX_PER_AGENT: usize = 16;

/// Declined resources, not allocated to a role.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub(super) until: Instant,
    pub(super) refused: Arc<Resources>,
}

#[derive(Clone, Debug, Default)]
struct AgentFilters {
    /// The lists are ordered by expiry, and not empty.
    by_member: BTreeMap<MemberId, Vec<Filter>>,
    /// Most frameworks decline the same resources, which are then stored once.
    last_refused: Arc<Resources>,
}

/// All filters, by agent, and indexed by member and by expiry.
#[derive(Clone, Debug, Default)]
pub(super) struct Filters {
    by_agent: Vec<AgentFilters>,
    by_member: BTreeMap<MemberId, (usize, BTreeSet<AgentSlot>)>,
    /// The earliest expiry of each list.
    ends: BTreeSet<(Instant, AgentSlot, MemberId)>,
}

impl Filters {
    /// Adds a filter, unless an existing one covers its resources and lasts as long.
    pub(super) fn add(&mut self, agent: AgentSlot, member: MemberId, refused: Resources, until: Instant) {
        if self.by_agent.len() <= agent {
            self.by_agent.resize_with(agent + 1, AgentFilters::default);
        }
        // Most frameworks decline the same resources, so equal ones share an `Arc`.
        let last = &mut self.by_agent[agent].last_refused;
        if **last != refused {
            *last = Arc::new(refused);
        }
        let refused = last.clone();
        self.edit(agent, member, |filters| {
            if filters.iter().any(|filter| filter.until >= until && filter.refused.contains(&refused)) {
                return;
            }
            // Drop the filters that the new one makes redundant.
            filters.retain(|filter| filter.until > until || !refused.contains(&filter.refused));
            if filters.len() >= MAX_PER_AGENT {
                filters.remove(0);
            }
            filters
                .insert(filters.partition_point(|filter| filter.until <= until), Filter { until, refused });
        });
    }

    /// Applies `edit` to the filters of one member on one agent, and updates the indexes by member and by expiry.
    fn edit(&mut self, agent: AgentSlot, member: MemberId, edit: impl FnOnce(&mut Vec<Filter>)) {
        let lists = &mut self.by_agent[agent].by_member;
        let mut filters = lists.remove(&member).unwrap_or_default();
        if let Some(first) = filters.first() {
            self.ends.remove(&(first.until, agent, member));
        }
        let (count, agents) = self.by_member.entry(member).or_default();
        *count -= filters.len();
        edit(&mut filters);
        *count += filters.len();
        super::accounts::set_contains(agents, agent, !filters.is_empty());
        if let Some(first) = filters.first() {
            self.ends.insert((first.until, agent, member));
            lists.insert(member, filters);
        } else if agents.is_empty() {
            self.by_member.remove(&member);
        }
    }

    /// The filters of a member for an agent.
    pub(super) fn of(&self, agent: AgentSlot, member: MemberId) -> &[Filter] {
        self.by_agent.get(agent).and_then(|agent| agent.by_member.get(&member)).map_or(&[], Vec::as_slice)
    }

    /// Number of filters of each member that has some.
    pub(super) fn counts(&self) -> impl Iterator<Item = (MemberId, usize)> {
        self.by_member.iter().map(|(member, (count, _))| (*member, *count))
    }

    /// When the next filter expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.ends.first().map(|(end, ..)| *end)
    }

    /// Removes the expired filters of one list, and returns their agent; none if no filter has expired.
    pub(super) fn expire_next(&mut self, now: Instant) -> Option<AgentSlot> {
        let (_, agent, member) = *self.ends.first().filter(|(end, ..)| *end <= now)?;
        self.edit(agent, member, |filters| filters.retain(|filter| filter.until > now));
        Some(agent)
    }

    pub(super) fn forget_member(&mut self, member: MemberId) {
        for agent in self.by_member.get(&member).map(|(_, agents)| agents.clone()).unwrap_or_default() {
            self.edit(agent, member, Vec::clear);
        }
    }

    pub(super) fn forget_agent(&mut self, agent: AgentSlot) {
        let members = self.by_agent.get(agent).into_iter().flat_map(|agent| agent.by_member.keys());
        for member in members.copied().collect::<Vec<_>>() {
            self.edit(agent, member, Vec::clear);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    fn of(text: &str) -> Resources {
        model::resources::parse(text, &model::Role::star()).unwrap()
    }

    #[test]
    fn filters_expire_in_order_without_leaks() {
        let mut filters = Filters::default();
        filters.add(0, 7, of("cpus:4"), at(5));
        filters.add(0, 7, of("mem:4"), at(9));
        filters.add(3, 7, of("cpus:4"), at(7));
        filters.add(3, 8, of("cpus:4"), at(20));
        assert_eq!(filters.counts().collect::<Vec<_>>(), [(7, 3), (8, 1)]);
        assert_eq!([0; 3].map(|_| filters.expire_next(at(8))), [Some(0), Some(3), None]);
        assert_eq!(filters.next_expiry(), Some(at(9)));
        filters.forget_member(7);
        filters.forget_agent(3);
        assert!(filters.ends.is_empty() && filters.by_member.is_empty() && filters.of(0, 7).is_empty());
    }

    #[test]
    fn redundant_filters_are_dropped_and_the_rest_bounded() {
        let mut filters = Filters::default();
        filters.add(0, 0, of("cpus:2"), at(5));
        filters.add(0, 0, of("cpus:4"), at(6));
        filters.add(0, 0, of("cpus:3"), at(4));
        assert_eq!(filters.of(0, 0).len(), 1);
        for number in 0..100 {
            filters.add(0, 0, of(&format!("cpus:{}", 200 - number)), at(1 + number));
            filters.add(0, 0, of(&format!("name{number}:1")), at(1 + number));
        }
        assert_eq!((filters.of(0, 0).len(), filters.ends.len()), (MAX_PER_AGENT, 1));
    }
}
