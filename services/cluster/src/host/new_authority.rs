//! Replaces an agent's certificate when the cluster's CA is rotated.

use std::time::Duration;

use authority::{files, now};
use model::error_chain;
use security::tls::CERT_FILE;
use tokio::sync::watch;

use super::agent::store_certificate;
use super::check_in;
use crate::{ClusterError, ClusterView, Membership};

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Checks in for a new certificate whenever the view's first CA doesn't vouch for the current one. Never returns.
pub(super) async fn follow(mut member: Membership, mut view: watch::Receiver<ClusterView>) -> ClusterError {
    loop {
        member.view = view.borrow_and_update().clone();
        if is_certificate_outdated(&member) {
            let admission = check_in(&member, member.endpoints()).await;
            if let Err(error) = admission.and_then(|admission| store_certificate(&member.layout, &admission))
            {
                tracing::debug!("failed to get a certificate of the new CA: {}", error_chain(&error));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        } else if view.changed().await.is_err() {
            // The poller has ended, and reports the cause.
            return std::future::pending().await;
        }
    }
}

fn is_certificate_outdated(member: &Membership) -> bool {
    member.view.keys.authorities.first().is_some_and(|ca| {
        let certificate = files::read(&member.layout.tls().join(CERT_FILE)).unwrap_or_default();
        authority::certified_key(ca, &certificate, member.address, now()).is_none()
    })
}
