//! Errors of schedulers' and operators' calls, with their HTTP status codes and texts.

use model::{AgentId, FrameworkId};
use security::access::Denied;

/// Why a scheduler's or operator's call is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    UnknownFramework,
    /// An operator's TEARDOWN names an unknown framework.
    NothingToTearDown,
    /// The framework belongs to another principal.
    OtherPrincipal {
        /// Principal of the caller.
        caller: String,
        /// Principal of the framework.
        owner: String,
    },
    /// The framework has no event stream now.
    NotSubscribed,
    /// The `Mesos-Stream-Id` header is missing.
    NoStreamId,
    /// The `Mesos-Stream-Id` header doesn't name the current stream of the framework.
    OtherStreamId(String, FrameworkId),
    UnknownAgent(AgentId),
    /// Another change of the agent is being written.
    InTransition(AgentId),
    /// No named network has this name.
    UnknownNetwork(String),
    /// No secret has this path.
    UnknownSecret(String),
    /// The named networks don't allow the change now.
    Conflict(String),
    /// The call is invalid.
    Invalid(String),
    /// The caller lacks a permission.
    Denied(Denied),
}

impl From<Denied> for CallError {
    fn from(denied: Denied) -> CallError {
        CallError::Denied(denied)
    }
}

impl CallError {
    pub fn status(&self) -> u16 {
        match self {
            CallError::UnknownFramework | CallError::NothingToTearDown | CallError::Invalid(_) => 400,
            // Mesos: 400.
            CallError::OtherPrincipal { .. } => 400,
            // Mesos: 403 while the framework isn't connected.
            CallError::NotSubscribed => 403,
            // Mesos: a missing or other stream id is 400.
            CallError::NoStreamId | CallError::OtherStreamId(..) => 400,
            // Mesos: MARK_AGENT_GONE of an unknown agent is 404, during another transition 503.
            CallError::UnknownAgent(_) => 404,
            CallError::InTransition(_) => 503,
            CallError::UnknownNetwork(_) | CallError::UnknownSecret(_) => 404,
            CallError::Conflict(_) => 409,
            CallError::Denied(_) => 403,
        }
    }

    /// The text of the response, as in Mesos.
    pub fn text(&self) -> String {
        match self {
            CallError::UnknownFramework => "Framework cannot be found".to_owned(),
            CallError::NothingToTearDown => "No framework found with specified ID".to_owned(),
            CallError::OtherPrincipal { caller, owner } => {
                format!(
                    "Authenticated principal '{caller}' does not match principal '{owner}' set in `FrameworkInfo`"
                )
            }
            CallError::Denied(denied) => denied.to_string(),
            CallError::NotSubscribed => "Framework is not subscribed".to_owned(),
            CallError::NoStreamId => {
                "All non-subscribe calls should include the 'Mesos-Stream-Id' header".to_owned()
            }
            CallError::OtherStreamId(given, framework) => {
                format!(
                    "The stream ID '{}' included in this request didn't match the stream ID currently associated with \
                     framework ID {framework}",
                    given.escape_default()
                )
            }
            CallError::UnknownAgent(id) => format!("Agent '{id}' not found"),
            CallError::InTransition(id) => {
                format!("Agent '{id}' is being changed by another call; try again")
            }
            CallError::UnknownSecret(path) => format!("there is no secret {path}"),
            CallError::UnknownNetwork(name) => format!("there is no network '{}'", name.escape_default()),
            CallError::Conflict(why) | CallError::Invalid(why) => why.clone(),
        }
    }
}
