//! Typed clients for the HTTP APIs of the master, agents, Marathon and Chronos.
//!
//! Responses are read into the types of this crate and `model::overview`; [`WithJson`] keeps the original for `--json`.

#![forbid(unsafe_code)]

mod admission;
mod agent;
pub mod audit;
mod chronos;
pub mod context;
pub mod delegated;
mod error;
mod host_paths;
mod identify;
mod marathon;
pub mod masking;
mod master;
mod mesos;
pub mod new_tokens;
mod placement;
mod pulls;
mod reads;
pub mod room;
mod sandbox;
mod scheduler;
pub mod secrets;
pub mod sso;
pub mod stack_apps;
pub mod status;
pub mod stored_logs;
pub mod teams;
pub mod text;
pub mod tokens;

use std::time::Duration;

pub use api::responses::*;
use http_client::HttpRequest;
use serde_json::Value;
use tokio::time::Instant;

pub use self::agent::{AgentClient, call_request};
pub use self::chronos::Chronos;
pub use self::error::{Error, Result, error_code, no_server};
pub use self::marathon::{Details, Marathon, app_path, group_path, pod_path, with_commit};
pub use self::master::{Master, Masters};
pub use self::mesos::*;
pub use self::placement::describe_holds;
pub use self::reads::{Optional, decoration, send_with_retry};
pub use self::sandbox::{CHUNK, FileChunk, Sandbox};
pub use self::scheduler::{
    Info as SchedulerInfo, Registration, Rejected, SchedulerClient, SchedulerLocator, VersionHistory,
};

/// Timeout for looking up a leader in ZooKeeper.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// The path of the leading master at a gateway.
pub const MASTER_PREFIX: &str = "/mesos";

/// How long a server may be unreachable while a command polls it.
const MAX_OUTAGE: Duration = Duration::from_secs(60);

/// Lets a polling loop survive a restart or failover of the server.
#[derive(Default)]
pub struct Outage(Option<Instant>);

impl Outage {
    /// Turns an error into `None`, until requests have failed continuously for [`MAX_OUTAGE`].
    pub fn tolerate<T, E>(&mut self, result: Result<T, E>) -> Result<Option<T>, E> {
        if result.is_ok() {
            self.0 = None;
        } else if self.0.get_or_insert_with(Instant::now).elapsed() <= MAX_OUTAGE {
            return Ok(None);
        }
        result.map(Some)
    }
}

/// A POST request.
pub fn json_request(path: &str, body: &Value) -> HttpRequest {
    HttpRequest::post(path, wire::media::JSON, body.to_string().into())
}

/// Percent-encodes a value for a path or query, except for slashes.
pub fn escape(text: &str) -> String {
    wire::query::encode(text).replace("%2F", "/")
}

/// The error message for a 401 response.
pub fn needs_credentials(server: &str) -> String {
    format!(
        "{server} requires authentication, or rejected these credentials; give --credential or --token_file"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_are_not_escaped() {
        assert_eq!(escape("a b/ü&c=1"), "a%20b/%C3%BC%26c%3D1");
    }

    #[test]
    fn errors_are_tolerated_until_the_outage_is_too_long() {
        let failure = || Err::<(), _>("down");
        assert!(Outage::default().tolerate(failure()).unwrap().is_none());
        let mut outage = Outage(Some(Instant::now() - 2 * MAX_OUTAGE));
        assert!(outage.tolerate(failure()).is_err());
        assert!(outage.tolerate(Ok::<_, ()>(())).unwrap().is_some());
        assert!(outage.tolerate(failure()).unwrap().is_none());
    }
}
