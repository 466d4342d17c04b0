//! Index of a view: sums and offers by framework, computed once per response.

use std::collections::BTreeMap;

use model::{FrameworkId, Resources};

use crate::logic::Offer;
use crate::view::View;

/// Used and offered resources, and offers, by framework.
#[derive(Debug, Default)]
pub struct Index<'a> {
    used: BTreeMap<&'a FrameworkId, Resources>,
    offered: BTreeMap<&'a FrameworkId, Resources>,
    offers: BTreeMap<&'a FrameworkId, Vec<&'a Offer>>,
}

impl<'a> Index<'a> {
    pub fn of(view: &'a View) -> Index<'a> {
        let mut index = Index::default();
        for agent in view.agents.values() {
            for (framework, used) in agent.allocations() {
                index.used.entry(framework).or_default().add(used);
            }
        }
        for offer in view.offers.values() {
            index.offered.entry(&offer.framework).or_default().add(&offer.resources);
            index.offers.entry(&offer.framework).or_default().push(offer);
        }
        index
    }

    /// Resources that a framework uses or holds.
    pub fn used(&self, framework: &FrameworkId) -> Resources {
        self.used.get(framework).cloned().unwrap_or_default()
    }

    pub fn offered(&self, framework: &FrameworkId) -> Resources {
        self.offered.get(framework).cloned().unwrap_or_default()
    }

    pub fn offers(&self, framework: &FrameworkId) -> &[&'a Offer] {
        self.offers.get(framework).map_or(&[], Vec::as_slice)
    }
}
