//! Records of secrets in the registry's store, and the keys that are kept outside of it.
//!
//! The records are beside those of agents, as those of networks are. So earlier versions ignore and keep them.

use std::path::Path;
use std::sync::Arc;

use coordination::RecordChange;
use model::secrets::SecretPath;
use model::{Timestamp, error_chain};
use security::credentials::SecretError;
use security::{Sealed, SecretsKeys};

use super::registry_store::{Record, record_change};
use crate::config::{Config, RegistryBackend};
use crate::logic::{MasterKeys, RegistryOperation, SecretTable, StoredSecret};

/// Start of the key of a secret's record. Its path follows, and agent ids have no slash.
const PREFIX: &str = "secret";

/// Record of a secret. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SecretRecord {
    #[prost(string, tag = "1")]
    key_id: String,
    #[prost(bytes = "vec", tag = "2")]
    sealed: Vec<u8>,
    /// In microseconds since the epoch.
    #[prost(sint64, tag = "3")]
    changed: i64,
    #[prost(string, tag = "4")]
    changed_by: String,
    #[prost(string, tag = "5")]
    revision: String,
}

impl From<SecretRecord> for StoredSecret {
    fn from(record: SecretRecord) -> StoredSecret {
        StoredSecret {
            sealed: Sealed { key_id: record.key_id, bytes: record.sealed },
            changed: Timestamp::from_micros(record.changed),
            changed_by: record.changed_by,
            revision: record.revision,
        }
    }
}

/// The path of a secret from the key of its record.
pub(super) fn path_in(key: &str) -> Option<SecretPath> {
    key.strip_prefix(PREFIX).filter(|path| path.starts_with('/'))?.parse().ok()
}

pub(super) fn changes(operations: &[RegistryOperation]) -> impl Iterator<Item = RecordChange> {
    operations.iter().filter_map(|operation| match operation {
        RegistryOperation::ChangeSecret(change) => Some(change_of(&change.path, change.secret.as_deref())),
        _ => None,
    })
}

pub(super) fn all(table: &SecretTable) -> impl Iterator<Item = RecordChange> {
    table.iter().map(|(path, secret)| change_of(path, Some(secret)))
}

fn change_of(path: &SecretPath, secret: Option<&StoredSecret>) -> RecordChange {
    let secret = secret.map(|secret| SecretRecord {
        key_id: secret.sealed.key_id.clone(),
        sealed: secret.sealed.bytes.clone(),
        changed: secret.changed.micros(),
        changed_by: secret.changed_by.clone(),
        revision: secret.revision.clone(),
    });
    record_change(format!("{PREFIX}{path}"), secret.is_some().then(|| Record { secret, ..Record::default() }))
}

/// Whether a file is certainly missing.
fn is_missing(path: &Path) -> bool {
    path.try_exists().is_ok_and(|exists| !exists)
}

/// Checks the keys at the start, so that a standby master doesn't show a mistake only when it leads.
pub(super) fn check_keys(config: &Config) -> Result<(), SecretError> {
    let Some(path) = &config.secrets_key_file else { return Ok(()) };
    let is_required = config.registry == RegistryBackend::Ensemble && config.names_secrets_key;
    if is_required || !is_missing(path) {
        let key_id = SecretsKeys::read(path)?.ids();
        tracing::info!(key_id, "read the secrets key");
    }
    Ok(())
}

/// Loads the keys of a new leader. Only a single master without secrets creates one: several would each have another,
/// and a new key would hide that the old one is missing. Blocks.
pub(super) fn load_keys(config: &Config, has_secrets: bool) -> MasterKeys {
    let keys = match (&config.registry, config.secrets_key_file.as_deref()) {
        (_, Some(path)) if !is_missing(path) => SecretsKeys::read(path),
        (RegistryBackend::InMemory, _) => SecretsKeys::random(),
        (_, Some(path)) if has_secrets => {
            return Err(format!(
                "the leading master lacks its key, {}; restore this file or give --secrets_key_file, and restart \
                 the master",
                path.display()
            ));
        }
        (RegistryBackend::File(_), Some(path)) => SecretsKeys::create(path),
        _ => {
            return Err(
                "the leading master has no key for secrets; give all masters the same --secrets_key_file, \
                        such as one from `openssl rand -hex 32`, and restart them"
                    .to_owned(),
            );
        }
    };
    keys.map(Arc::new).map_err(|error| format!("{}; then restart the master", error_chain(&error)))
}
