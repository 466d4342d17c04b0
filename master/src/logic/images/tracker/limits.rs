//! Limits of the agents' messages to the tracker, which bound its memory and the time of a step.

use wire::link::{self, MAX_SHARED_GRANTS, MAX_SHARED_IMAGES, MAX_SHARED_RESOLUTIONS, to_tracker};

/// Maximum length of each text: a repository has 255 bytes, a tag 128, a digest 135.
const MAX_TEXT: usize = 300;
/// Maximum number of failed parents, and of credentials, in a request.
const MAX_LIST: usize = 64;
const MAX_GRANT_LENGTH: usize = 32;

fn are_short<'a>(texts: impl IntoIterator<Item = &'a String>) -> bool {
    texts.into_iter().all(|text| text.len() <= MAX_TEXT)
}

fn is_valid_id(id: &link::ImageId) -> bool {
    !id.repository.is_empty() && !id.digest.is_empty() && are_short([&id.repository, &id.digest])
}

fn is_valid_image(image: &link::SharedImage) -> bool {
    image.id.as_ref().is_some_and(is_valid_id)
        && image.app_grants.len() <= MAX_SHARED_GRANTS
        && image.app_grants.iter().all(|grant| grant.len() <= MAX_GRANT_LENGTH)
        && image.resolutions.len() <= MAX_SHARED_RESOLUTIONS
        && image.resolutions.iter().all(|resolution| are_short([&resolution.tag, &resolution.login]))
}

/// Returns the content of a message if it is complete and within the limits.
pub(crate) fn check_tracker_message(message: link::ToTracker) -> Option<to_tracker::Body> {
    message.body.filter(|body| match body {
        to_tracker::Body::Peer(peer) => {
            peer.ticket_key.len() <= MAX_TEXT
                && are_short([&peer.platform, &peer.host_id, &peer.loopback_address])
        }
        to_tracker::Body::Images(link::SharedImages { added, removed, finished }) => {
            added.len().max(removed.len()).max(finished.len()) <= MAX_SHARED_IMAGES
                && added.iter().all(is_valid_image)
                && removed.iter().chain(finished).all(is_valid_id)
        }
        to_tracker::Body::Wanted(wanted) => {
            wanted.id.as_ref().is_some_and(is_valid_id) && wanted.not_from.len() <= MAX_LIST
        }
        to_tracker::Body::Lookup(lookup) => {
            let has_either_tag_or_digest = lookup.tag.is_empty() != lookup.digest.is_empty();
            has_either_tag_or_digest
                && lookup.logins.len() <= MAX_LIST
                && are_short([&lookup.repository, &lookup.tag, &lookup.digest])
        }
    })
}
