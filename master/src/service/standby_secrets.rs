//! Compares a standby master's key with the stored secrets, so that a wrong key shows before a failover.

use std::sync::Arc;
use std::time::Duration;

use coordination::{Session, ZooKeeperUrl};
use tokio::sync::watch;

use super::ServiceMetrics;
use super::registry_secrets::load_keys;
use super::registry_store::RegistryStore;
use crate::config::RegistryBackend;
use crate::logic::SecretTable;
use crate::server_info::ServerInfo;

/// Time for the first election: a leader reads the secrets itself.
const START_DELAY: Duration = Duration::from_secs(1);
/// Each check reads the whole registry.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Checks the key whenever this master stands by. Runs until it is dropped.
pub(super) async fn watch_key(
    about: Arc<ServerInfo>,
    leading: watch::Receiver<bool>,
    metrics: Arc<ServiceMetrics>,
) {
    let config = &about.config;
    if config.registry != RegistryBackend::Ensemble {
        return;
    }
    let Some(url) = &config.zk else { return };

    tokio::time::sleep(START_DELAY).await;
    loop {
        let is_leading = *leading.borrow();
        if !is_leading
            && let Ok(Some(secrets)) = tokio::time::timeout(READ_TIMEOUT, Box::pin(read_secrets(url))).await
        {
            let keys = load_keys(config, true).ok();
            let key_ids = secrets.values().map(|secret| &secret.sealed.key_id);
            let missing: Vec<&String> =
                key_ids.filter(|id| keys.as_ref().is_none_or(|keys| !keys.has(id))).collect();

            let previous_count = metrics.set_unreadable_secrets(missing.len());
            if previous_count != missing.len()
                && let Some(needed) = missing.first()
            {
                let available =
                    keys.map_or_else(|| "no key".to_owned(), |keys| format!("the key {}", keys.ids()));
                tracing::error!(
                    "this standby master can't read {} secrets: they need the key {needed}, and it has {available}. \
                     If it is elected, tasks with secrets can't start; give it the leader's --secrets_key_file",
                    missing.len()
                );
            }
        }

        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn read_secrets(url: &ZooKeeperUrl) -> Option<SecretTable> {
    let session = Session::open(url, READ_TIMEOUT).await.ok()?;
    Some(RegistryStore::zookeeper(session).read().await.ok()??.secrets)
}
