//! Errors of schedulers' and operators' calls, with their HTTP status codes and messages.

use api::ErrorCode;
use model::{AgentId, FrameworkId};
use security::access::Denied;

/// Why a scheduler's or operator's call is rejected. The messages are those of Mesos, where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("Framework cannot be found")]
    UnknownFramework,
    #[error("No framework found with specified ID")]
    NothingToTearDown,
    #[error("Authenticated principal '{caller}' does not match principal '{owner}' set in `FrameworkInfo`")]
    OtherPrincipal { caller: String, owner: String },
    #[error("Framework is not subscribed")]
    NotSubscribed,
    #[error("All non-subscribe calls should include the 'Mesos-Stream-Id' header")]
    NoStreamId,
    #[error(
        "The stream ID '{}' included in this request didn't match the stream ID currently associated with \
         framework ID {}", .0.escape_default(), .1
    )]
    OtherStreamId(String, FrameworkId),
    #[error("Agent '{0}' not found")]
    UnknownAgent(AgentId),
    #[error("Agent '{0}' is being changed by another call; try again")]
    InTransition(AgentId),
    #[error("there is no network '{}'", .0.escape_default())]
    UnknownNetwork(String),
    #[error("there is no secret {0}")]
    UnknownSecret(String),
    #[error("there is no team {0}; see `tepui team list`, or create it with `tepui team create {0}`")]
    UnknownTeam(String),
    /// Agents have addresses in the network of a team that is to be deleted.
    #[error("{0}")]
    NetworkInUse(String),
    /// The current state doesn't allow the change.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{verb} quota on nested role '{role}' is not supported yet")]
    SubroleQuota { verb: &'static str, role: String },
    #[error(transparent)]
    Denied(#[from] Denied),
}

/// Why a subscription is refused or closed. The text is the message of the ERROR event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionError {
    #[error("Framework failed over")]
    FailedOver,
    #[error("{0}")]
    Unauthorized(String),
    #[error("{0}")]
    Invalid(String),
}

impl CallError {
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            CallError::SubroleQuota { .. } => Some(ErrorCode::SubroleQuotaDisabled),
            CallError::NetworkInUse(_) => Some(ErrorCode::NetworkInUse),
            _ => None,
        }
    }

    /// The HTTP status code, as in Mesos.
    pub fn status(&self) -> u16 {
        match self {
            CallError::UnknownFramework | CallError::NothingToTearDown | CallError::Invalid(_) => 400,
            CallError::OtherPrincipal { .. } | CallError::NoStreamId | CallError::OtherStreamId(..) => 400,
            CallError::SubroleQuota { .. } => 400,
            CallError::NotSubscribed | CallError::Denied(_) => 403,
            CallError::UnknownAgent(_) | CallError::UnknownNetwork(_) | CallError::UnknownSecret(_) => 404,
            CallError::UnknownTeam(_) => 404,
            CallError::Conflict(_) | CallError::NetworkInUse(_) => 409,
            CallError::InTransition(_) => 503,
        }
    }
}
