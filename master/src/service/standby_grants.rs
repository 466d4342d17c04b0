//! The grants as a standby master knows them. It answers requests for its own flags, metrics and log itself, so it reads
//! the leader's record from ZooKeeper.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::{Session, ZooKeeperUrl};
use security::RequestGuard;
use security::access::{AccessPolicy, AccessRecord, Grant, Path, Role, Who};
use tokio::sync::Mutex;

use super::registry_grants;
use crate::config::{Config, RegistryBackend};

/// Time for which the result of a reading is used. It delays revocations.
const MAX_AGE: Duration = Duration::from_secs(3);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the session and the reading together.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The last grants that were read, with the time of the last attempt.
#[derive(Debug, Default)]
pub struct StandbyGrants(Mutex<(Option<Instant>, Option<Arc<AccessRecord>>)>);

impl StandbyGrants {
    /// The policy of this master while it doesn't lead. Until the grants are known, clients may only view,
    /// unless the cluster starts closed.
    pub async fn policy(&self, config: &Config, guard: &RequestGuard) -> AccessPolicy {
        let acls = config.acls.clone();
        // Without credentials and tokens `everyone admin /` can't be revoked.
        if guard.authenticator().has_no_credentials() {
            return AccessPolicy { acls, ..AccessPolicy::default() };
        }

        let (last_attempt, cached) = &mut *self.0.lock().await;
        if config.registry == RegistryBackend::Ensemble
            && let Some(url) = &config.zk
            && last_attempt.is_none_or(|at| at.elapsed() > MAX_AGE)
        {
            // The cached grants stay if they override those just read, as after a loss of the registry.
            if let Ok(Some(grants)) = tokio::time::timeout(READ_TIMEOUT, Box::pin(read(url))).await
                && !cached.as_ref().is_some_and(|copy| copy.overrides(&grants))
            {
                *cached = Some(grants.into());
            }
            *last_attempt = Some(Instant::now());
        }

        if config.starts_closed && cached.as_ref().is_none_or(|cached| **cached == AccessRecord::default()) {
            return AccessPolicy { acls, grants: AccessRecord::closed().into() };
        }
        let viewers = || {
            let rows = vec![Grant { who: Who::Everyone, role: Role::View, path: Path::root() }];
            Arc::new(AccessRecord { rows, ..AccessRecord::default() })
        };
        AccessPolicy { acls, grants: cached.clone().unwrap_or_else(viewers) }
    }
}

async fn read(url: &ZooKeeperUrl) -> Option<AccessRecord> {
    let session = Session::try_open(url, SESSION_TIMEOUT).await.ok()?;
    let read = registry_grants::read(session).await;
    read.inspect_err(|error| tracing::warn!("can't read the grants: {}", model::error_chain(error))).ok()
}
