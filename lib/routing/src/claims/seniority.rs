//! Since when an app has had each of its routes. Of two apps with the same route and weight, the one that had it first
//! wins. Marathon puts the times into the labels of tasks, so that a gateway which has just started knows them.

use std::collections::BTreeMap;

use super::Claim;

/// Task label with the creation time of its app.
pub const CREATED_LABEL: &str = "TEPUI_APP_CREATED";
/// Task label with the times of the routes that its app got later: a JSON object with claims as keys.
pub const ADDED_LABEL: &str = "TEPUI_ROUTES_ADDED";

/// The times in the labels of a task. They have a fixed width, so they sort as strings.
pub struct RouteTimes<'a> {
    created: Option<&'a String>,
    added: BTreeMap<String, String>,
}

impl RouteTimes<'_> {
    pub fn read(labels: &BTreeMap<String, String>) -> RouteTimes<'_> {
        let added = labels.get(ADDED_LABEL).and_then(|json| serde_json::from_str(json).ok());
        RouteTimes { created: labels.get(CREATED_LABEL), added: added.unwrap_or_default() }
    }

    /// `None` for the tasks of other schedulers.
    pub fn since(&self, route: &Claim) -> Option<String> {
        self.added.get(&route.to_string()).or(self.created).cloned()
    }
}
