//! Invariants of quota. They are computed from what hosts run, schedulers hold and operators were answered.

use std::time::Duration;

use master::logic::{Offer, RoleQuota};
use model::{Resource, Resources, Role};

use super::operator::apply;
use super::{Cluster, Host, ROLES};

const NAMES: [&str; 2] = ["cpus", "mem"];

/// How often each check had something to check.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) confirmed_calls: u64,
    /// Calls that a master's end left without an answer, by whether they were stored.
    stored_calls: u64,
    lost_calls: u64,
    /// Offers under a limit: all, those that reach it, and those while an agent with tasks of the role isn't back.
    limited_offers: u64,
    offers_at_limits: u64,
    offers_with_missing_tasks: u64,
    /// Guarantees that needed offers to be met.
    guarantees: u64,
}

impl Counts {
    pub(super) fn has_all(&self) -> bool {
        let calls = [self.confirmed_calls, self.stored_calls, self.lost_calls];
        let offers =
            [self.limited_offers, self.offers_at_limits, self.offers_with_missing_tasks, self.guarantees];
        calls.iter().chain(&offers).all(|count| *count > 0)
    }
}

/// The unreserved part of a resource that is allocated within a role.
fn held(resources: &Resources, role: &Role, name: &str) -> f64 {
    let is_its = |it: &Resource| it.kind.allocated_to.as_ref().is_some_and(|to| to.is_within(role));
    resources.unreserved().filter(is_its).scalar(name).as_f64()
}

impl Host {
    pub(super) fn used(&self) -> Resources {
        let messages: Vec<_> = self.tasks.iter().flat_map(|task| task.resources.clone()).collect();
        Resources::from_wire(&messages).unwrap()
    }

    /// Reservations and tasks of a role and its subroles.
    fn consumed(&self, role: &Role, name: &str) -> f64 {
        let is_its =
            |it: &Resource| it.kind.reservations.last().is_some_and(|last| last.role.is_within(role));
        self.total.filter(is_its).scalar(name).as_f64() + held(&self.used(), role, name)
    }
}

impl Cluster {
    /// The master uses exactly the quota and the weights that it has confirmed, and those are in the registry.
    pub(super) fn check_master(&self) -> Result<(), String> {
        if self.master.roles.stored.iter().ne(&self.confirmed) || self.registry.roles != self.confirmed {
            return Err(format!(
                "the master has {:?}, the registry {:?}",
                self.master.roles.stored, self.registry.roles
            ));
        }
        Ok(())
    }

    /// A new master finds all confirmed calls, and then some of the unanswered ones, each whole and in their order.
    pub(super) fn check_registry(&mut self) -> Result<(), String> {
        let mut calls = std::mem::take(&mut self.unanswered).into_iter();
        while self.confirmed != self.registry.roles {
            let (_, updates) =
                calls.next().ok_or_else(|| format!("the registry has {:?}", self.registry.roles))?;
            apply(&mut self.confirmed, &updates);
            self.counts.stored_calls += 1;
        }
        self.counts.lost_calls += calls.len() as u64;
        Ok(())
    }

    /// Hosts whose agents belong to the cluster, also if the master hasn't heard of them yet. Those that stay
    /// away for the ping timeouts count as unreachable.
    fn members(&self) -> impl Iterator<Item = &Host> {
        let is_overdue = self.now.since(self.master.elected).as_secs() >= 75;
        let members = self.hosts.iter().enumerate().filter(move |&(index, host)| {
            host.id.as_ref().or_else(|| self.undelivered_id(index)).is_some_and(|id| {
                self.registry.admitted.contains_key(id)
                    && !(is_overdue && self.master.agents.recovered().contains(id))
            })
        });
        members.map(|(_, host)| host)
    }

    /// The id under which the master registered a host whose link broke before the answer.
    fn undelivered_id(&self, index: usize) -> Option<&model::AgentId> {
        let hostname = format!("host{index}");
        let host_agents = self.registry.admitted.iter().filter(|(_, info)| info.hostname == hostname);
        host_agents.map(|(id, _)| id).find(|id| self.master.agents.contains(*id))
    }

    fn consumed(&self, role: &Role, name: &str) -> f64 {
        self.members().map(|host| host.consumed(role, name)).sum()
    }

    fn offered(&self, role: &Role, name: &str) -> f64 {
        let offers = self.schedulers.iter().flat_map(|scheduler| scheduler.offers.values());
        offers.map(|offer| held(&offer.resources, role, name)).sum()
    }

    fn quota(&self, role: &Role) -> RoleQuota {
        self.confirmed.get(role).and_then(|config| config.quota.clone()).unwrap_or_default()
    }

    /// No new offer brings a role above its limit.
    pub(super) fn check_limits(&mut self, offers: &[Offer]) -> Result<(), String> {
        for offer in offers {
            for role in std::iter::successors(Some(offer.role.clone()), Role::parent) {
                for (name, limit) in self.quota(&role).limits {
                    if held(&offer.resources, &role, &name) == 0.0 {
                        continue;
                    }
                    let has = self.consumed(&role, &name) + self.offered(&role, &name);
                    if has > limit {
                        return Err(format!("role {role} has {has} {name} with {offer:?}"));
                    }
                    let is_missing = |host: &Host| {
                        host.id.as_ref().is_some_and(|id| self.master.agents.recovered().contains(id))
                            && held(&host.used(), &role, &name) > 0.0
                    };
                    self.counts.offers_with_missing_tasks += u64::from(self.hosts.iter().any(is_missing));
                    self.counts.limited_offers += 1;
                    self.counts.offers_at_limits += u64::from(has == limit);
                }
            }
        }
        Ok(())
    }

    /// The amount that guarantees at and below a role need beyond tasks and reservations; none if a limit forbids it.
    fn need(&self, role: &Role, name: &str) -> Option<f64> {
        let (quota, consumed) = (self.quota(role), self.consumed(role, name));
        let own_need = quota.guarantees.get(name).map_or(0.0, |guarantee| guarantee - consumed);
        let need = self.need_below(Some(role), name)?.max(own_need);
        (need == 0.0 || quota.limits.get(name).is_none_or(|limit| consumed + need <= *limit)).then_some(need)
    }

    fn need_below(&self, parent: Option<&Role>, name: &str) -> Option<f64> {
        let roles = ROLES.iter().map(|name| Role::new(name).unwrap());
        roles.filter(|role| role.parent().as_ref() == parent).map(|role| self.need(&role, name)).sum()
    }

    /// Lets two rounds pass. If all guarantees of a resource fit into what tasks leave, each role that wants offers
    /// then has its guarantee, except for the part that its subroles are guaranteed and don't want.
    pub(super) fn check_guarantees(&mut self) -> Result<(), String> {
        while !self.writes.is_empty() {
            self.finish_write()?;
        }
        let began = self.now;
        self.wait(Duration::from_secs(2))?;
        let is_back = self.master.agents.recovered().is_empty() && self.writes.is_empty();
        if !is_back {
            return Ok(());
        }
        for name in NAMES {
            let hosts = self.members().filter(|host| host.link.is_some());
            let free: f64 = hosts
                .map(|host| (host.total.unreserved().scalar(name) - host.used().scalar(name)).as_f64())
                .sum();
            if self.need_below(None, name).is_none_or(|need| need > free) {
                continue;
            }
            let wanting = self.schedulers.iter().filter(|it| it.stream.is_some() && !it.is_suppressed);
            let roles = wanting.filter(|it| it.declined_until <= began).flat_map(|it| it.roles.clone());
            for role in roles.collect::<Vec<Role>>() {
                let Some(guarantee) = self.quota(&role).guarantees.get(name).copied() else { continue };
                let kept = self.need_below(Some(&role), name).unwrap_or_default();
                let (lacking, offered) =
                    (guarantee - self.consumed(&role, name) - kept, self.offered(&role, name));
                if offered < lacking {
                    return Err(format!(
                        "role {role} lacks {lacking} {name}, and is offered {offered} of {free}"
                    ));
                }
                self.counts.guarantees += u64::from(lacking > 0.0);
            }
        }
        Ok(())
    }
}
