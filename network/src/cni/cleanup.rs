//! Background cleanup of CNI networks: retries of failed DELs, and GC for resources that no record knows of.

use std::time::{Duration, Instant};

use locking::lock;
use model::ContainerId;
use serde_json::{Value, json};
use serving::logging::warn_once;

use super::config::NetworkConfig;
use super::plugin::{Call, GC_VERSION};
use super::{CniNetworks, TIMEOUT, plugin_id, request};

/// Number of failures that end a round of retries, so that a broken plugin doesn't run for every container each time.
const MAX_FAILED_RETRIES: usize = 3;
const GC_INTERVAL: Duration = Duration::from_secs(600);

impl CniNetworks {
    /// Retries failed DELs, and runs GC when it is due. To be called every few seconds.
    pub(crate) fn clean_up(&self) {
        self.retry_failed();
        let mut last_gc = lock(&self.collected);
        if last_gc.is_none_or(|last| last.elapsed() >= GC_INTERVAL) && self.collect_garbage() {
            *last_gc = Some(Instant::now());
        }
    }

    /// Retries failed DELs, starting with the container whose last attempt is the oldest.
    fn retry_failed(&self) {
        let mut waiting: Vec<(Instant, ContainerId)> =
            lock(&self.failed).iter().map(|(container, last)| (*last, container.clone())).collect();
        waiting.sort();
        let mut failures = 0;
        for (_, container) in waiting {
            let _retrying = lock(&self.retrying);
            // Check again under the lock: the container may have been released since the list was made.
            if failures == MAX_FAILED_RETRIES || !self.has_failed(&container) {
                continue;
            }
            match self.release(&container) {
                Ok(()) => tracing::info!(%container, "released its CNI networks"),
                Err(why) => {
                    tracing::debug!(%container, "CNI DEL failed again: {why}");
                    failures += 1;
                }
            }
        }
    }

    /// Runs GC for the networks that list a CNI version with GC. Returns false if GC can't run now and must be retried.
    fn collect_garbage(&self) -> bool {
        let Ok(configuration) = self.load() else { return false };
        let Ok(_exclusive) = self.commands.try_write() else { return false };

        let mut attachments = Vec::new();
        for container in self.records.containers() {
            let recorded = self.records.read(&container);
            // The record is unreadable, and GC would release the addresses of a container that may run.
            if recorded.is_empty() {
                return false;
            }
            attachments.extend(
                recorded.into_iter().map(|attachment| (plugin_id(&container), attachment.connection)),
            );
        }

        for network in configuration.networks.values() {
            if network.is_gc_disabled || !network.versions.iter().any(|version| version == GC_VERSION) {
                continue;
            }

            let in_network = attachments.iter().filter(|(_, connection)| connection.network == network.name);
            let valid_attachments =
                in_network.map(|(id, connection)| json!({"containerID": id, "ifname": connection.interface}));
            for why in self.collect_in(network, &valid_attachments.collect()) {
                warn_once(&format!("GC of the CNI network '{}' failed: {why}", network.name));
            }
        }
        true
    }

    /// Runs GC with each plugin of a network, also after one has failed. Returns their errors.
    fn collect_in(&self, network: &NetworkConfig, valid_attachments: &Value) -> Vec<String> {
        let deadline = Instant::now() + TIMEOUT;
        // If the plugins agree on another version, GC is skipped without an error.
        match self.plugins.choose_version(network, deadline) {
            Ok(version) if version.as_deref() == Some(GC_VERSION) => {}
            other => return other.err().into_iter().collect(),
        }
        let call = Call { command: "GC", container: "", interface: "", namespace: "", deadline };
        let errors = network.plugins.iter().filter_map(|plugin| {
            let mut request = request::base(network, Some(GC_VERSION), plugin);
            request["cni.dev/valid-attachments"] = valid_attachments.clone();
            self.plugins.run(call, &request).err()
        });
        errors.collect()
    }
}
