//! Closes the links of agents that would no longer be admitted: their credentials or their host were removed, or their
//! principal has become a member of a team. The links are checked only after such a change, since there may be 50,000.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use locking::lock;
use security::ServerTls;
use security::access::AccessPolicy;
use security::authenticator::Authenticator;
use serving::server::ConnectionHandle;
use tokio::sync::watch;

use crate::logic::PeerAuthentication;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A link with the credentials and certificate of its agent.
pub(super) struct OpenLink {
    pub(super) connection: ConnectionHandle,
    /// Dropped with the link's response.
    pub(super) alive: Weak<()>,
    /// The header `authorization`, if it was verified.
    pub(super) credentials: Option<String>,
    pub(super) proof: PeerAuthentication,
}

/// Receives new links. Clones are the same.
#[derive(Clone, Default)]
pub(super) struct LinkWatch(Arc<Mutex<Vec<OpenLink>>>);

/// Hides the credentials.
impl std::fmt::Debug for LinkWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LinkWatch")
    }
}

impl LinkWatch {
    pub(super) fn add(&self, link: OpenLink) {
        lock(&self.0).push(link);
    }

    /// Checks new links, and all links whenever credentials, revocations or grants have changed. Never returns.
    pub(super) async fn run(
        self,
        authenticator: Authenticator,
        tls: Option<ServerTls>,
        policy: watch::Receiver<AccessPolicy>,
    ) {
        let mut links: Vec<OpenLink> = Vec::new();
        let mut checked_versions = [0; 3];
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let policy = policy.borrow().clone();
            let versions = [
                authenticator.reloads(),
                tls.as_ref().map_or(0, ServerTls::revocations),
                policy.grants.version,
            ];

            links.retain(|link| link.alive.strong_count() > 0);
            // New links are always checked: a change may have come since their admission.
            let already_checked =
                if std::mem::replace(&mut checked_versions, versions) == versions { links.len() } else { 0 };
            links.append(&mut lock(&self.0));

            for link in &links[already_checked..] {
                if let Err(why) = link.check(&authenticator, tls.as_ref(), &policy) {
                    tracing::warn!(peer = %link.connection.peer(), "disconnected an agent: {why}");
                    link.connection.force_close();
                }
                tokio::task::consume_budget().await;
            }
        }
    }
}

impl OpenLink {
    /// Checks that the agent of an open link would still be admitted. The error says why not.
    fn check(
        &self,
        authenticator: &Authenticator,
        tls: Option<&ServerTls>,
        policy: &AccessPolicy,
    ) -> Result<(), String> {
        if self.credentials.as_ref().is_some_and(|header| authenticator.login(header).is_none()) {
            return Err("its credentials were removed".to_owned());
        }
        if tls
            .zip(self.proof.certificate.as_ref())
            .is_some_and(|(tls, certificate)| tls.is_revoked(certificate))
        {
            return Err("its host was removed from the certificate authority".to_owned());
        }
        // An agent with an open link counts as registered.
        self.proof.require_agent_right(policy, || true)
    }
}
