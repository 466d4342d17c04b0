//! Requests that wait for an agent to resolve an image name.

use std::collections::BTreeMap;

use tokio::sync::oneshot;
use wire::link::{ImageStatus, PullImage};

use super::handle::AgentConnection;
use crate::logic::{LinkId, PullError, ResolveRequest, State};

/// The agent's last status; none if no agent can resolve names.
pub(super) type Resolved = Result<Option<Box<ImageStatus>>, PullError>;

/// By the id of the pull.
#[derive(Default)]
pub(super) struct Resolutions(BTreeMap<u64, (LinkId, oneshot::Sender<Resolved>)>);

impl Resolutions {
    /// Returns the message that asks an agent to resolve the name. If there is an error or no such agent, answers at once.
    pub(super) fn begin(
        &mut self,
        state: &mut State,
        links: &BTreeMap<LinkId, AgentConnection>,
        request: ResolveRequest,
        answer: oneshot::Sender<Resolved>,
    ) -> Option<(LinkId, PullImage)> {
        // Drops abandoned requests. The oldest time out first, so they are at the front.
        while self.0.first_key_value().is_some_and(|(_, (_, waiting))| waiting.is_closed()) {
            self.0.pop_first();
        }
        let can_resolve = |link: LinkId| links.get(&link).is_some_and(|agent| agent.features.pulls_images);
        let outcome = match state.resolve_image(request, &can_resolve) {
            Ok(Some((link, message))) => {
                self.0.insert(message.id, (link, answer));
                return Some((link, message));
            }
            Ok(None) => Ok(None),
            Err(error) => Err(error),
        };
        let _ = answer.send(outcome);
        None
    }

    /// Whether a status answers a request that was sent over this link.
    pub(super) fn awaits(&self, link: LinkId, status: &ImageStatus) -> bool {
        self.0.get(&status.id).is_some_and(|(asked, _)| *asked == link)
    }

    pub(super) fn finish(&mut self, status: Box<ImageStatus>) {
        if let Some((_, answer)) = self.0.remove(&status.id) {
            let _ = answer.send(Ok(Some(status)));
        }
    }
}
