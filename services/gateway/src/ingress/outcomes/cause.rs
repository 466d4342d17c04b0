//! The causes of the ingress' own errors.

use model::traffic::INSTANCE_REPLACED;

use crate::proxy::FailureKind;

/// Why the ingress has failed a request. Responses of the app, answers by a rule of its route and a client's mistakes
/// are not failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Unreachable,
    Broken,
    StreamReset,
    InvalidResponse,
    TimedOut,
    /// The client waited for the app for some seconds, and left before the timeout.
    Abandoned,
    BrokenBody,
    /// The response broke off after its instance had left the rotation.
    InstanceReplaced,
    TooManyUpgrades,
    NoHealthyInstance,
    NoRunningInstance,
    RouteClosed,
}

impl Cause {
    /// The cause of a proxy error; none if the client is at fault.
    pub(super) fn from_proxy(kind: FailureKind) -> Option<Cause> {
        match kind {
            FailureKind::Unreachable => Some(Cause::Unreachable),
            FailureKind::Broken => Some(Cause::Broken),
            FailureKind::StreamReset => Some(Cause::StreamReset),
            FailureKind::InvalidResponse => Some(Cause::InvalidResponse),
            FailureKind::TimedOut => Some(Cause::TimedOut),
            FailureKind::NoUpstream => Some(Cause::NoHealthyInstance),
            FailureKind::TooManyUpgrades => Some(Cause::TooManyUpgrades),
            FailureKind::BadRequest => None,
        }
    }

    /// The stable name in metrics, logs and APIs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Unreachable => "unreachable",
            Cause::Broken => "connection_broken",
            Cause::StreamReset => "stream_reset",
            Cause::InvalidResponse => "invalid_response",
            Cause::TimedOut => "timed_out",
            Cause::Abandoned => "abandoned",
            Cause::BrokenBody => "body_broken",
            Cause::InstanceReplaced => INSTANCE_REPLACED,
            Cause::TooManyUpgrades => "too_many_websockets",
            Cause::NoHealthyInstance => "no_healthy_instance",
            Cause::NoRunningInstance => "no_running_instance",
            Cause::RouteClosed => "route_closed",
        }
    }

    /// A clause for people.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Cause::Unreachable => "the ingress couldn't connect to the app",
            Cause::Broken => "the app closed the connection without a response",
            Cause::StreamReset => "the app reset or refused the HTTP/2 stream",
            Cause::InvalidResponse => "the app's response was not valid HTTP",
            Cause::TimedOut => "the app didn't respond in time",
            Cause::Abandoned => "the client gave up after waiting several seconds for the app",
            Cause::BrokenBody => "the app broke off its response",
            Cause::InstanceReplaced => "the instance was being stopped or replaced",
            Cause::TooManyUpgrades => "the ingress had too many open WebSockets",
            Cause::NoHealthyInstance => "the app had no healthy instance",
            Cause::NoRunningInstance => "the app had no running instance",
            Cause::RouteClosed => "the app's route was closed",
        }
    }
}
