//! Since when an app has had its routes, as far as its stored versions tell.

use std::collections::BTreeMap;

use routing::claims::Claim;

use super::{AppState, SharedSpec, Version};

impl AppState {
    /// The routes of a definition that the app's oldest version lacks, each with the version since which it has had them.
    pub(crate) fn added_routes(&self, spec: &SharedSpec) -> BTreeMap<Claim, Version> {
        let mut added = BTreeMap::new();
        for route in spec.gateway_claims() {
            let has_route = |config| {
                self.specs.get(config).is_none_or(|spec| spec.gateway_claims().binary_search(route).is_ok())
            };

            // The newest version comes first. During an update, the definition may be an earlier one.
            let mut since = None;
            for past in &self.record.versions {
                if has_route(&past.config) {
                    since = Some(past.version);
                } else if let Some(version) = since {
                    added.insert(route.clone(), version);
                    break;
                }
            }
        }
        added
    }
}
