//! `/roles` and GET_ROLES: the resources and frameworks of each role.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{FrameworkId, Milli, Resources, Role};
use serving::legacy_json::Object;
use wire::v1;

use crate::allocator::drf_sorter::Quantities;
use crate::view::{ClientView, View};

/// Mesos: the default weight of a role.
const WEIGHT: f64 = 1.0;

/// Resources that GET_ROLES lists. Mesos: only these are certainly scalars.
const LISTED_RESOURCES: [&str; 4] = ["cpus", "disk", "gpus", "mem"];

/// Frameworks of a role, and the resources of the role and all roles below it.
#[derive(Default)]
struct Share {
    /// Frameworks of this role alone.
    frameworks: Vec<FrameworkId>,
    allocated: Resources,
    offered: Resources,
    reserved: Resources,
    /// The part of `reserved` that tasks use.
    reserved_used: Resources,
}

impl Share {
    fn resources(&self) -> Quantities {
        let mut all = self.allocated.clone();
        all.add(&self.offered);
        all.quantities()
    }

    /// Resources that count against a quota. Mesos: allocated resources, and unused reserved ones.
    fn consumed(&self) -> Quantities {
        let mut all = self.allocated.quantities();
        let used = self.reserved_used.quantities();
        for (name, amount) in self.reserved.quantities() {
            let spare = amount - used.get(&name).copied().unwrap_or_default();
            let sum = all.entry(name).or_default();
            *sum = *sum + spare;
        }
        all.retain(|_, amount| *amount != Milli::ZERO);
        all
    }

    fn add(&mut self, below: &Share) {
        self.allocated.add(&below.allocated);
        self.offered.add(&below.offered);
        self.reserved.add(&below.reserved);
        self.reserved_used.add(&below.reserved_used);
    }
}

/// Returns the shares of all roles. Mesos: every role with a subscribed framework, an allocation or a reservation, and
/// all roles above those. The resources of a role include those of the roles below it.
fn shares(view: &View) -> BTreeMap<Role, Share> {
    let mut shares: BTreeMap<Role, Share> = BTreeMap::new();
    for framework in view.frameworks.values() {
        for role in &framework.roles {
            shares.entry(role.clone()).or_default().frameworks.push(framework.id.clone());
        }
    }
    for agent in view.agents.values() {
        for resource in agent.used.values().flatten() {
            if let Some(role) = &resource.kind.allocated_to {
                shares.entry(role.clone()).or_default().allocated.add_one(resource);
            }
            if !resource.kind.reservations.is_empty() {
                shares.entry(resource.reserved_for()).or_default().reserved_used.add_one(resource);
            }
        }
        for resource in agent.total.iter().filter(|resource| !resource.kind.reservations.is_empty()) {
            shares.entry(resource.reserved_for()).or_default().reserved.add_one(resource);
        }
    }
    for offer in view.offers.values() {
        shares.entry(offer.role.clone()).or_default().offered.add(&offer.resources);
    }
    let listed: Vec<Role> = shares.keys().cloned().collect();
    for role in listed {
        let mut ancestor = parent(&role);
        while let Some(role) = ancestor {
            ancestor = parent(&role);
            shares.entry(role).or_default();
        }
    }
    add_children(&mut shares);
    shares
}

fn visible_shares(view: &ClientView<'_>) -> BTreeMap<Role, Share> {
    let mut all = shares(view);
    all.retain(|role, _| view.shows_role(security::access::Action::ViewRole, role));
    all
}

fn parent(role: &Role) -> Option<Role> {
    role.as_str().rsplit_once('/').and_then(|(parent, _)| Role::new(parent).ok())
}

fn add_children(shares: &mut BTreeMap<Role, Share>) {
    // Parents sort before their children. So in reverse order each role is complete before it is added to its parent.
    let backwards: Vec<Role> = shares.keys().rev().cloned().collect();
    for role in backwards {
        let Some(parent) = parent(&role) else { continue };
        let share = shares.remove(&role).unwrap_or_default();
        if let Some(parent) = shares.get_mut(&parent) {
            parent.add(&share);
        }
        shares.insert(role, share);
    }
}

pub fn write(o: &mut Object<'_>, view: &ClientView<'_>) {
    o.objects("roles", visible_shares(view), |o, (role, share)| {
        o.text("name", role.as_str());
        o.number("weight", WEIGHT);
        o.object("quota", |o| {
            o.text("role", role.as_str());
            o.object("guarantee", |_| ());
            o.object("limit", |_| ());
            quantities(o, "consumed", &share.consumed());
        });
        quantities(o, "resources", &share.resources());
        quantities(o, "allocated", &share.allocated.quantities());
        quantities(o, "offered", &share.offered.quantities());
        quantities(o, "reserved", &share.reserved.quantities());
        o.texts("frameworks", share.frameworks.iter().map(|id| id.as_str()));
    });
}

fn quantities(o: &mut Object<'_>, name: &str, quantities: &Quantities) {
    o.object(name, |o| quantities.iter().for_each(|(name, amount)| o.number(name, amount.as_f64())));
}

/// Builds the roles of GET_ROLES.
pub fn messages(view: &ClientView<'_>) -> Vec<v1::Role> {
    let message = |(role, share): (Role, Share)| v1::Role {
        name: role.to_string(),
        weight: WEIGHT,
        frameworks: share.frameworks.iter().map(Into::into).collect(),
        resources: share.resources().iter().filter_map(scalar_resource).collect(),
    };
    visible_shares(view).into_iter().map(message).collect()
}

/// Converts a sum into a resource. Mesos: without role and reservation.
fn scalar_resource((name, amount): (&Arc<str>, &Milli)) -> Option<v1::Resource> {
    LISTED_RESOURCES.contains(&&**name).then(|| v1::Resource {
        name: name.to_string(),
        r#type: v1::value::Type::Scalar.into(),
        scalar: Some(v1::value::Scalar { value: amount.as_f64() }),
        ..v1::Resource::default()
    })
}
