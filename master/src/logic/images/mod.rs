//! Images on agents: pulls that clients request ahead of a launch, and which agent holds which image.
//!
//! Nothing here is in the registry. After a failover, clients repeat their requests and agents report again.

mod pulls;
#[cfg(test)]
mod tests;
pub(super) mod tracker;

pub(super) use pulls::Pulls;
pub use pulls::{PullError, PullKey, PullOutcome, ResolveRequest};

use super::ids::LinkId;
use super::state::State;
use super::tables::HeldImages;

/// Replaces the list of an agent's images.
pub(super) fn on_held(state: &mut State, link: LinkId, images: HeldImages) {
    if let Some(agent) = state.agents.on_link(link).cloned() {
        state.agents.update(&agent, |row| row.images = images);
    }
}
