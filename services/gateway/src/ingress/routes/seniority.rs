//! The order in which apps got each route. An app that adds a route ranks behind those that have it, however old it is.

use std::collections::BTreeMap;

use routing::claims::{Claim as Name, Kind, RouteTimes};

/// An app's place in the order of one route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Seniority {
    /// Lower for routes that this gateway saw earlier. It is 0 until the route's first build.
    number: u64,
    /// When the app got the route. It orders the routes that are new in one build, as after a restart.
    since: Option<String>,
}

/// The seniorities of an app's paths, ports and default routes.
#[derive(Debug, Default)]
pub(super) struct Seniorities(BTreeMap<Name, Seniority>);

impl Seniorities {
    /// Adds those of the names that are routes, and new.
    pub(super) fn add<'a>(&mut self, names: impl IntoIterator<Item = &'a Name>, times: &RouteTimes<'_>) {
        let catch_all = Name::catch_all();
        for name in names.into_iter().filter(|name| name.kind() != Kind::Host || **name == catch_all) {
            self.0.entry(name.clone()).or_insert_with(|| Seniority { number: 0, since: times.since(name) });
        }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Name) -> bool) {
        self.0.retain(|name, _| is_kept(name));
    }

    pub(super) fn number_of(&self, name: &Name) -> u64 {
        self.0.get(name).map_or(u64::MAX, |seniority| seniority.number)
    }

    /// The times that are not the `usual` one, for [`Seniorities::restore`].
    pub(super) fn save(&self, usual: Option<&String>) -> BTreeMap<String, Option<String>> {
        let others = self.0.iter().filter(|(_, seniority)| seniority.since.as_ref() != usual);
        others.map(|(name, seniority)| (name.to_string(), seniority.since.clone())).collect()
    }

    pub(super) fn restore(&mut self, saved: &BTreeMap<String, Option<String>>, usual: Option<&String>) {
        for (name, seniority) in &mut self.0 {
            seniority.since = saved.get(&name.to_string()).map_or(usual, Option::as_ref).cloned();
        }
    }
}

/// The seniorities of an app, with the path of its stack.
pub(super) type Party<'a> = (Option<&'a String>, &'a mut Seniorities);

/// Numbers the new routes of all apps, which are given oldest first. `last_number` is the highest one in use.
pub(super) fn update(apps: &mut [Party<'_>], last_number: &mut u64) {
    let mut latest = BTreeMap::<&Name, &String>::new();
    let mut new = Vec::new();
    for (name, seniority) in apps.iter_mut().flat_map(|(_, routes)| &mut routes.0) {
        if seniority.number == 0 {
            new.push((name, seniority));
        } else if let Some(since) = &seniority.since {
            let known = latest.entry(name).or_insert(since);
            *known = since.max(*known);
        }
    }

    new.sort_by(|(_, left), (_, right)| left.cmp(right));
    for (name, seniority) in new {
        *last_number += 1;
        seniority.number = *last_number;
        // An app that returns after a long stop stays behind its successor when the saved times are restored.
        if let Some(&time) = latest.get(name)
            && seniority.since.as_ref() <= Some(time)
        {
            seniority.since = Some(format!("{time}+"));
        }
    }

    // The services of a stack get the seniority of the first. So a route stays in the stack when it passes to a renamed
    // service, a deployment group or a maintenance page.
    let mut shared = BTreeMap::<(&String, &Name), Vec<&mut Seniority>>::new();
    for (stack, routes) in apps {
        let Some(stack) = *stack else { continue };
        for (name, seniority) in &mut routes.0 {
            shared.entry((stack, name)).or_default().push(seniority);
        }
    }
    for mut services in shared.into_values() {
        services.sort();
        if let Some((first, others)) = services.split_first_mut() {
            others.iter_mut().for_each(|other| Seniority::clone_from(other, first));
        }
    }
}
