//! A local copy of the cluster's RBAC grants (`tepui access`), for servers that authorize requests themselves.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coordination::{HostPort, Leader};
use http::StatusCode;
use security::access::{AccessPolicy, AccessRecord};
use tokio::sync::watch;

use crate::http::{HttpClient, HttpRequest};

/// Timeout of a request. The master answers at the next change, or after 30 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a master has answered that it has no grants. tepui may take its place.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(5);
/// How long requests wait for the master's first answer.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest grants from the leading master. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct GrantsCopy(watch::Sender<CopyState>);

#[derive(Clone, Debug, Default)]
struct CopyState {
    /// From the master, or else from the server's records.
    grants: Option<Arc<AccessRecord>>,
    /// The version that the master has last sent. It is lower than that of `grants` after the loss of its registry.
    master_version: u64,
    last_request: RequestResult,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum RequestResult {
    #[default]
    None,
    Received,
    /// The master has no grants: it is Apache Mesos.
    Unsupported,
    /// The master doesn't show its grants to this server, so they restrict something.
    Refused(String),
    Failed(String),
}

/// Error: the grants are unknown, so no request can be allowed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UnknownGrants {
    /// No master has answered so far.
    #[error("Permissions are unknown until a master has answered: {0}")]
    NoAnswer(String),
    /// The master rejects this server's credentials.
    #[error(
        "The master doesn't send the permissions to this server: {0}. It needs credentials there with a \
         role for the whole cluster: tepui access grant NAME edit"
    )]
    Refused(String),
}

impl CopyState {
    fn policy(&self) -> Result<AccessPolicy, UnknownGrants> {
        match (&self.last_request, &self.grants) {
            (RequestResult::Refused(why), _) => Err(UnknownGrants::Refused(why.clone())),
            (_, Some(grants)) => Ok(AccessPolicy { acls: None, grants: grants.clone() }),
            (RequestResult::Failed(why), None) => Err(UnknownGrants::NoAnswer(why.clone())),
            (_, None) => Err(UnknownGrants::NoAnswer("no leader is known".to_owned())),
        }
    }
}

impl GrantsCopy {
    /// The policy right now.
    pub fn current_access_policy(&self) -> Result<AccessPolicy, UnknownGrants> {
        self.0.borrow().policy()
    }

    /// The policy. After the start this waits a moment for the master's first answer.
    pub async fn access_policy(&self) -> Result<AccessPolicy, UnknownGrants> {
        let mut state = self.0.subscribe();
        let has_result = state.wait_for(|state| state.last_request != RequestResult::None);
        // A timeout needs no handling: without an answer, the policy is an error that names the cause.
        let _ = tokio::time::timeout(FIRST_ANSWER_TIMEOUT, has_result).await.is_ok();
        self.current_access_policy()
    }

    /// Uses the record that this server has stored, until the master sends its own.
    pub fn restore_record(&self, stored: Arc<AccessRecord>) {
        self.0.send_modify(|state| {
            let is_received = state.last_request == RequestResult::Received;
            let is_newer = |current: &Arc<AccessRecord>| {
                if is_received { is_kept(&stored, current) } else { current.version < stored.version }
            };
            if state.grants.as_ref().is_none_or(is_newer) {
                state.grants = Some(stored);
            }
        });
    }

    /// Waits until the record differs from this one, and returns it.
    pub async fn record_changed_from(&self, known: Option<&Arc<AccessRecord>>) -> Arc<AccessRecord> {
        let mut state = self.0.subscribe();
        loop {
            let current = state.borrow_and_update().grants.clone();
            if let Some(grants) = current.filter(|record| Some(record) != known) {
                return grants;
            }
            // This can't fail: the sender belongs to this copy.
            let _ = state.changed().await;
        }
    }

    /// Keeps the copy up to date; never returns.
    pub async fn follow(self, client: HttpClient, mut leader: watch::Receiver<Option<Leader>>) -> Infallible {
        if tokio::time::timeout(FIRST_ANSWER_TIMEOUT, leader.wait_for(Option::is_some)).await.is_err() {
            self.record(RequestResult::Failed("no leader is known".to_owned()), None);
        }
        // While ZooKeeper is unreachable, keep using the last known leader.
        let mut master = None;
        loop {
            master = leader.borrow_and_update().as_ref().map(|leader| leader.address.clone()).or(master);
            let request = async {
                let pause = match &master {
                    Some(master) => self.request(&client, master).await,
                    None => RETRY_PAUSE,
                };
                tokio::time::sleep(pause).await;
            };
            tokio::select! {
                () = request => {}
                Ok(()) = leader.changed() => {}
            }
        }
    }

    /// Requests the grants once, and returns the pause before the next request.
    async fn request(&self, client: &HttpClient, master: &HostPort) -> Duration {
        let CopyState { master_version, last_request, .. } = self.0.borrow().clone();
        // With a version, the master holds the request until the grants change.
        let known_version = (last_request == RequestResult::Received).then(|| master_version.to_string());
        let path = format!("/access?after={}", known_version.unwrap_or_default());
        let request = HttpRequest { timeout: REQUEST_TIMEOUT, ..HttpRequest::get(path) };

        let result = match client.send_request(master, &request).await {
            Err(error) => RequestResult::Failed(model::error_chain(&error)),
            Ok(answer) => match (answer.status, AccessRecord::from_json(&answer.body)) {
                (StatusCode::OK, Ok(grants)) => {
                    self.record(RequestResult::Received, Some(grants));
                    return Duration::ZERO;
                }
                (StatusCode::NOT_FOUND, _) => {
                    self.record(RequestResult::Unsupported, None);
                    return UNSUPPORTED_PAUSE;
                }
                (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                    RequestResult::Refused(answer.message())
                }
                (status, _) => RequestResult::Failed(format!("/access at {master}: HTTP {status}")),
            },
        };

        self.record(result, None);
        RETRY_PAUSE
    }

    /// Records the result of a request. Received grants replace the copy, unless the master has lost its own.
    fn record(&self, result: RequestResult, received: Option<AccessRecord>) {
        self.0.send_modify(|state| {
            let was_refused = matches!(state.last_request, RequestResult::Refused(_));
            match &result {
                // A failed request doesn't clear an earlier refusal.
                RequestResult::Failed(_) if was_refused => return,
                RequestResult::Refused(why) if !was_refused => {
                    tracing::error!("{}", UnknownGrants::Refused(why.clone()));
                }
                RequestResult::Unsupported if state.grants.is_none() => {
                    tracing::info!(
                        "the master has no access control, so every authenticated user has full access"
                    );
                    state.grants = Some(Arc::default());
                }
                _ => {}
            }

            if let Some(received) = received {
                state.master_version = received.version;
                let kept = state.grants.take().filter(|copy| is_kept(copy, &received));
                state.grants = kept.or_else(|| Some(received.into()));
            }
            state.last_request = result;
        });
    }
}

/// Whether the local copy takes precedence over the master's grants. Logs it if so.
fn is_kept(copy: &AccessRecord, master_record: &AccessRecord) -> bool {
    let is_kept = copy.overrides(master_record);
    if is_kept {
        tracing::error!(
            "the master has lost its grants and workload policies, so this server keeps its copy. {}",
            AccessRecord::LOSS_REMEDY
        );
    }
    is_kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(version: u64) -> AccessRecord {
        AccessRecord { version, rows: Vec::new(), ..AccessRecord::default() }
    }

    fn is_open(copy: &GrantsCopy) -> Option<bool> {
        copy.current_access_policy().ok().map(|policy| policy.is_open())
    }

    #[test]
    fn master_without_grants_does_not_disable_access_control() {
        let copy = GrantsCopy::default();
        assert_eq!(is_open(&copy), None);
        copy.record(RequestResult::Unsupported, None);
        assert_eq!(is_open(&copy), Some(true));
        copy.restore_record(closed(3).into());
        copy.record(RequestResult::Unsupported, None);
        assert_eq!(is_open(&copy), Some(false));
    }

    #[test]
    fn the_grants_of_the_master_replace_stored_ones() {
        let copy = GrantsCopy::default();
        copy.record(RequestResult::Received, Some(closed(3).reopened()));
        copy.restore_record(closed(3).into());
        copy.record(RequestResult::Failed(String::new()), None);
        assert_eq!(is_open(&copy), Some(true));
    }

    #[test]
    fn lost_registry_does_not_disable_cached_grants() {
        let copy = GrantsCopy::default();
        copy.record(RequestResult::Received, Some(AccessRecord::default()));
        copy.restore_record(closed(3).into());
        assert_eq!(is_open(&copy), Some(false));
        copy.record(RequestResult::Received, Some(AccessRecord::default()));
        assert_eq!(is_open(&copy), Some(false));
        assert_eq!(copy.0.borrow().master_version, 0, "the next request waits for a change");
    }

    #[test]
    fn access_stays_denied_until_the_master_sends_grants_again() {
        let copy = GrantsCopy::default();
        copy.record(RequestResult::Received, Some(AccessRecord::default()));
        copy.record(RequestResult::Refused(String::new()), None);
        copy.record(RequestResult::Failed(String::new()), None);
        assert_eq!(is_open(&copy), None);
        copy.record(RequestResult::Received, Some(closed(2)));
        assert_eq!(is_open(&copy), Some(false));
    }
}
