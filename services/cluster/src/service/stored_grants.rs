//! The last access record, on disk. A server that starts without a master shows its status to all users, and refuses
//! revoked ones by this copy. It may be outdated, so it never allows anything.

use std::path::PathBuf;
use std::sync::Arc;

use authority::files;
use security::access::AccessRecord;

use super::Handle;
use crate::ClusterError;

fn file(handle: &Handle) -> PathBuf {
    handle.layout().store("cluster").join("grants.json")
}

impl Handle {
    /// Reads the stored record, which is only for revocations.
    pub fn stored_grants(&self) -> Option<Arc<AccessRecord>> {
        AccessRecord::from_json(&std::fs::read(file(self)).ok()?).ok().map(Arc::new)
    }
}

/// Writes each new access record to disk. Never returns.
pub(super) async fn save_changes(handle: Handle) -> ClusterError {
    let mut saved = None;
    loop {
        let record = handle.0.grants.record_changed_from(saved.as_ref()).await;
        saved = Some(record.clone());
        let path = file(&handle);
        if let Ok(Err(error)) = background::spawn_blocking(move || files::replace_json(&path, &*record)).await
        {
            tracing::warn!("failed to store the revocations: {}", model::error_chain(&error));
        }
    }
}
