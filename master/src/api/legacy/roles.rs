//! `/roles` and GET_ROLES: the quota, weight, resources and frameworks of each role.

use std::collections::BTreeMap;

use model::Role;
use model::overview::NamedAmounts;
use security::access::{Action, Path};
use serving::legacy_json::Object;
use wire::v1;

use crate::api::quota::scalar_resource;
use crate::logic::{Framework, RoleQuota, RoleUsage, role_usage};
use crate::view::ClientView;

/// Resources that GET_ROLES lists. Mesos: only these are certainly scalars.
const LISTED_RESOURCES: [&str; 4] = ["cpus", "disk", "gpus", "mem"];

/// A role with everything that the pages show of it.
pub struct RoleEntry<'a> {
    pub role: Role,
    pub weight: f64,
    pub quota: Option<&'a RoleQuota>,
    pub usage: RoleUsage,
    /// Frameworks of this role alone.
    pub frameworks: Vec<&'a Framework>,
}

impl RoleEntry<'_> {
    /// Sum of the allocated and the offered resources.
    fn resources(&self) -> NamedAmounts {
        self.usage.allocated.clone().plus(&self.usage.offered).named()
    }
}

/// Lists the roles. Mesos: those of `--roles` if it is given. Otherwise every role with a framework, an allocation, a
/// reservation, quota or a weight, and all roles above those.
pub fn entries<'a>(view: &'a ClientView<'_>) -> Vec<RoleEntry<'a>> {
    let mut frameworks_by_role: BTreeMap<&Role, Vec<&Framework>> = BTreeMap::new();
    for framework in view.frameworks.values() {
        framework.roles.iter().for_each(|role| frameworks_by_role.entry(role).or_default().push(framework));
    }

    let star = Role::star();
    let allowed = view.sharing.roles.iter().flat_map(|roles| roles.iter().chain([&star]));
    let mut usage = role_usage(
        &view.agents,
        &view.absent_holds,
        frameworks_by_role.keys().copied().chain(view.roles.keys()).chain(allowed),
    );
    if let Some(allowed) = &view.sharing.roles {
        usage.retain(|role, _| *role == star || allowed.contains(role));
    }
    usage.retain(|role, _| view.shows_role(Action::ViewRole, role));

    let entry = |(role, usage): (Role, RoleUsage)| {
        let config = view.roles.get(&role);
        RoleEntry {
            weight: config.and_then(|config| config.weight).unwrap_or(1.0),
            quota: config.and_then(|config| config.quota.as_ref()),
            frameworks: frameworks_by_role.get(&role).cloned().unwrap_or_default(),
            usage,
            role,
        }
    };
    usage.into_iter().map(entry).collect()
}

/// Writes the page. Not in Mesos: a `scope` adds the agents, and the shares of the workloads below that path. They come from
/// the same snapshot as the quota, so an instance that starts or exits meanwhile can't seem to be someone else's.
pub fn write(o: &mut Object<'_>, view: &ClientView<'_>, scope: Option<&str>) {
    let no_quota = RoleQuota::default();
    o.objects("roles", entries(view), |o, entry| {
        let usage = &entry.usage;
        let quota = entry.quota.unwrap_or(&no_quota);
        o.text("name", entry.role.as_str());
        o.number("weight", entry.weight);
        o.object("quota", |o| {
            o.text("role", entry.role.as_str());
            amounts(o, "guarantee", &quota.guarantees);
            amounts(o, "limit", &quota.limits);
            amounts(o, "consumed", &usage.consumed().named());
        });
        amounts(o, "resources", &entry.resources());
        amounts(o, "allocated", &usage.allocated.named());
        amounts(o, "offered", &usage.offered.named());
        amounts(o, "reserved", &usage.reserved.named());
        o.texts("frameworks", entry.frameworks.iter().map(|framework| framework.id.as_str()));
    });

    if let Some(scope) = scope {
        super::slaves::write(o, view, None);
        o.objects("shares", view.shares(&Path::of(scope)), |o, ((path, agent), taken)| {
            o.text("path", path.as_str());
            o.text("agent_id", agent.as_str());
            amounts(o, "resources", &taken.named());
        });
    }
}

fn amounts(o: &mut Object<'_>, name: &str, amounts: &NamedAmounts) {
    o.object(name, |o| amounts.iter().for_each(|(name, value)| o.number(name, *value)));
}

/// Builds the roles of GET_ROLES.
pub fn messages(view: &ClientView<'_>) -> Vec<v1::Role> {
    let message = |entry: RoleEntry<'_>| {
        let listed = entry.resources().into_iter().filter(|(name, _)| LISTED_RESOURCES.contains(&&**name));
        v1::Role {
            name: entry.role.to_string(),
            weight: entry.weight,
            frameworks: entry.frameworks.iter().map(|framework| (&framework.id).into()).collect(),
            resources: listed.map(|(name, value)| scalar_resource(&name, value)).collect(),
        }
    };
    entries(view).into_iter().map(message).collect()
}
