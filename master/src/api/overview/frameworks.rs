//! `/overview/frameworks`: lists of frameworks, roles and outstanding offers.

use std::collections::BTreeMap;

use model::Role;
use model::overview::{self, Frameworks, Offer, RoleShare};

use super::{Amounts, labels, share};
use crate::api::index::Index;
use crate::logic::{Framework, tasks_of};
use crate::view::{ClientView, View};

/// Maximum number of listed offers.
const MAX_OFFERS: usize = 20;

/// Builds the lists of frameworks, roles and offers.
pub fn list(view: &ClientView<'_>) -> Frameworks {
    let index = Index::of(view);
    let frameworks = view.frameworks.values().map(|framework| row(view, framework, &index));
    let offers = view.offers.values().take(MAX_OFFERS).map(|offer| Offer {
        id: offer.id.to_string(),
        agent_id: offer.agent.to_string(),
        hostname: view.agents.get(&offer.agent).map(|agent| agent.facts.info.hostname.clone()),
        framework_id: offer.framework.to_string(),
        framework: view.frameworks.get(&offer.framework).map(|framework| framework.info.name.clone()),
        role: offer.role.to_string(),
        resources: Amounts::of(&offer.resources).as_f64(),
    });
    Frameworks {
        frameworks: frameworks.collect(),
        roles: roles(view),
        offers: offers.collect(),
        outstanding: view.offers.len(),
        offered: Amounts::sum(view.offers.values().map(|offer| &offer.resources)).as_f64(),
    }
}

fn row(view: &View, framework: &Framework, index: &Index<'_>) -> overview::Framework {
    let info = &framework.info;
    let state = match framework {
        Framework { stream: Some(_), .. } => "connected",
        Framework { recovered: true, .. } => "recovered",
        _ => "disconnected",
    };
    let live = tasks_of(&view.tasks, &framework.id).filter(|task| !task.latest_state.is_terminal());
    overview::Framework {
        id: framework.id.to_string(),
        name: info.name.clone(),
        state: state.to_owned(),
        roles: framework.roles.iter().map(Role::to_string).collect(),
        suppressed: framework.suppressed.iter().map(Role::to_string).collect(),
        principal: info.principal.clone(),
        hostname: info.hostname.clone(),
        webui_url: info.webui_url.clone(),
        registered: framework.registered.as_secs_f64(),
        tasks: live.count(),
        used: Amounts::of(&index.used(&framework.id)).as_f64(),
        offers: index.offers(&framework.id).len(),
        labels: labels(info.labels.as_ref()),
    }
}

#[derive(Default)]
struct RoleTotals {
    used: Amounts,
    frameworks: usize,
}

/// Used resources, number of frameworks and dominant share of each role.
fn roles(view: &View) -> Vec<RoleShare> {
    let mut roles: BTreeMap<&str, RoleTotals> = BTreeMap::new();
    for framework in view.frameworks.values() {
        for role in &framework.roles {
            roles.entry(role.as_str()).or_default().frameworks += 1;
        }
    }
    let total = Amounts::sum(view.agents.values().map(|agent| &agent.total));
    for agent in view.agents.values() {
        for resource in agent.used.values().flat_map(|used| used.iter()) {
            let role = resource.kind.allocated_to.as_ref().map_or("*", |role| role.as_str());
            roles.entry(role).or_default().used.add_one(resource);
        }
    }
    let row = |(name, RoleTotals { used, frameworks }): (&str, RoleTotals)| {
        let cpus_share = share(used.cpus, total.cpus);
        let mem_share = share(used.mem, total.mem);
        // The dominant share is the larger one, and `by` names its resource.
        let (by, share) = if cpus_share > mem_share { ("cpus", cpus_share) } else { ("mem", mem_share) };
        RoleShare { name: name.to_owned(), frameworks, used: used.as_f64(), share, by: by.to_owned() }
    };
    roles.into_iter().map(row).collect()
}
