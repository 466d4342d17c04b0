//! Keeps a host's list of revoked keys up to date. Its servers reload the file, and refuse these keys.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http_client::HttpRequest;
use model::error_chain;
use security::tls::{CA_FILE, REVOKED_FILE};

use crate::{CaError, ClusterError, REVOKED_PATH, files, member};

/// Poll interval of masters. Other servers poll only when they check their certificate, because a cluster has
/// too many agents for frequent polling.
const MASTER_INTERVAL: Duration = Duration::from_secs(2);
/// Room for 90,000 keys.
const MAX_ANSWER: usize = 4 << 20;

/// Fetches the revocation list. Does nothing if the host has not joined a CA.
pub(crate) async fn refresh(dir: &Path) -> Result<(), ClusterError> {
    let Some(enrollment) = member::Enrollment::read(dir)? else { return Ok(()) };
    let request = HttpRequest { limit: MAX_ANSWER, ..member::limited(HttpRequest::get(REVOKED_PATH)) };
    let keys = enrollment.servers(dir)?.request::<Vec<String>>(&dir.join(CA_FILE), &request).await;
    Ok(store_revoked(dir, &keys.map_err(member::about_authority)?)?)
}

/// Writes the list of revoked keys into an `--ssl_dir`, unless it is unchanged.
pub fn store_revoked(dir: &Path, keys: &[String]) -> Result<(), CaError> {
    let text: String = keys.iter().flat_map(|key| [key.as_str(), "\n"]).collect();
    let path = dir.join(REVOKED_FILE);
    if files::read_optional(&path)?.unwrap_or_default() == text {
        return Ok(());
    }
    let _lock = files::lock(dir)?;
    files::replace(&path, &text, files::PUBLIC)
}

/// Starts a thread that polls the revocation list, so that removing a host takes effect within seconds.
pub fn follow_removals(dir: PathBuf) -> Result<(), CaError> {
    let mut has_failed = false;
    member::repeat("removals", dir, move |dir| {
        let outcome = member::block_on(dir, refresh(dir));
        // Only the first failure in a row is logged.
        if !has_failed && let Err(error) = &outcome {
            tracing::warn!(
                "failed to fetch the list of removed hosts; the last list stays in force: {}",
                error_chain(error)
            );
        }
        has_failed = outcome.is_err();
        MASTER_INTERVAL
    })
}
