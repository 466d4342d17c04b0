//! Secrets in an exported registry. They stay encrypted, and the key is not in the export.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::Timestamp;
use model::secrets::SecretPath;
use security::Sealed;
use serde_json::{Value, json};

use crate::logic::{SecretTable, StoredSecret};

pub(super) fn to_json(table: &SecretTable) -> Vec<Value> {
    let entry = |(path, secret): (&SecretPath, &Arc<StoredSecret>)| {
        json!({
            "path": path.as_str(),
            "key_id": secret.sealed.key_id,
            "encrypted": STANDARD.encode(&secret.sealed.bytes),
            "micros": secret.changed.micros(),
            "changed_by": secret.changed_by,
            "revision": secret.revision,
        })
    };
    table.iter().map(entry).collect()
}

/// Reads the secrets of an export. Exports of earlier versions have none.
pub(super) fn from_json(list: &Value) -> Result<SecretTable, String> {
    let mut table = SecretTable::new();
    for entry in list.as_array().into_iter().flatten() {
        let path: SecretPath = entry["path"].as_str().unwrap_or_default().parse()?;
        let bytes = entry["encrypted"].as_str().and_then(|text| STANDARD.decode(text).ok());
        let (Some(key_id), Some(bytes)) = (entry["key_id"].as_str(), bytes) else {
            return Err(format!("the secret {path} lacks its encrypted value or the id of its key"));
        };
        let secret = StoredSecret {
            sealed: Sealed { key_id: key_id.to_owned(), bytes },
            changed: Timestamp::from_micros(entry["micros"].as_i64().unwrap_or_default()),
            changed_by: entry["changed_by"].as_str().unwrap_or_default().to_owned(),
            revision: entry["revision"].as_str().unwrap_or_default().to_owned(),
        };
        if table.insert(path.clone(), Arc::new(secret)).is_some() {
            return Err(format!("the secret {path} is listed twice"));
        }
    }
    Ok(table)
}
