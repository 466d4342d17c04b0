//! Errors of requests. Callers decide by the variant and by [`ErrorCode`], never by the message.

use std::fmt;

use api::{ErrorCode, PathId};
use coordination::HostPort;
use http::StatusCode;
use http_client::{HttpError, HttpResponse};

use crate::reads;

pub type Result<T, E = Error> = std::result::Result<T, E>;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error response.
    #[error("{message}")]
    Refused { status: StatusCode, code: Option<ErrorCode>, message: String },
    #[error("{what}: unexpected response")]
    Unexpected { what: String, source: Cause },
    /// No address accepted a connection.
    #[error("{}", no_server(server, attempts))]
    NoServer { server: &'static str, attempts: Vec<(HostPort, Cause)> },
    #[error("{server} at {address} does not answer: {}", model::error_chain(&**error))]
    NoResponse { server: &'static str, address: HostPort, error: Box<HttpError> },
    #[error("the server doesn't answer; check that `tepui server` is running")]
    NoClusterService(#[source] Box<HttpError>),
    /// Another kind of server listens at the address.
    #[error("{0}")]
    WrongServer(String),
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The master doesn't forward a request to an agent, which refuses or doesn't get a direct one.
    #[error("{why}")]
    NotForwarded { why: String, source: Option<Box<HttpError>> },
    #[error(transparent)]
    OperatorCall(Cause),
    #[error(transparent)]
    NoLeadingMaster(Cause),
    #[error(
        "{ensemble} has no leading {server}; check that ZooKeeper has a quorum, and that a {server} is running with this --zk"
    )]
    NoLeadingScheduler { server: &'static str, ensemble: String },
    #[error("the scheduler doesn't report its master's address; give --master")]
    UnknownMaster(#[source] Cause),
    /// The server is one of Mesos, or lacks a route that was added later.
    #[error("the server at {address} has no {feature}; it isn't tepui, or needs an upgrade")]
    NoRoute { address: HostPort, feature: String },
    #[error("this Chronos has no dry runs")]
    NoDryRuns(#[source] Box<Error>),
    #[error("there is no app {0}; `tepui app list` shows all")]
    NoApp(PathId),
    #[error("agent {0}, which has the task, is not registered at the moment")]
    AgentNotRegistered(String),
    #[error(
        "the agent {host} doesn't answer ({problem}); bring it back, or see `tepui status` for what else can be done"
    )]
    AgentDown { host: String, problem: String },
    #[error("the master has no address for agent {0}")]
    NoAgentAddress(String),
}

/// Where commands look for the master, Marathon and Chronos without a login or a flag.
const DEFAULT_ADDRESSES: [&str; 3] = ["127.0.0.1:5050", "127.0.0.1:8080", "127.0.0.1:4400"];

/// The message for a server that accepted no connection at these addresses, each for its reason. `server` in lower case
/// is also its command and its flag.
pub fn no_server(server: &str, attempts: &[(impl fmt::Display, impl fmt::Display)]) -> String {
    let command = server.to_lowercase();
    if let [(address, _)] = attempts
        && DEFAULT_ADDRESSES.contains(&address.to_string().as_str())
    {
        return format!(
            "no login is in use, and no {server} answers on this host; log in with `tepui login --join=TOKEN`, start a \
             cluster with `tepui dev`, or give --{command}"
        );
    }
    let attempts: Vec<_> = attempts.iter().map(|(address, why)| format!("{address}: {why}")).collect();
    format!(
        "no {server} at {}; log in with `tepui login --join`, start one with `tepui {command}` or `tepui dev`, or name it \
         with --{command}",
        attempts.join("; ")
    )
}

impl Error {
    pub fn refused(response: &HttpResponse, message: String) -> Error {
        Error::Refused { status: response.status, code: error_code(response), message }
    }

    /// Fails on a 404 without a message, which is the response to an unknown route.
    pub fn check_route(response: &HttpResponse, feature: &str) -> Result<()> {
        if response.status == StatusCode::NOT_FOUND && response.message().is_empty() {
            return Err(Error::NoRoute { address: response.from.clone(), feature: feature.to_owned() });
        }
        Ok(())
    }

    pub fn unexpected(what: impl fmt::Display, source: impl Into<Cause>) -> Error {
        Error::Unexpected { what: what.to_string(), source: source.into() }
    }

    pub fn code(&self) -> Option<ErrorCode> {
        if let Error::Refused { code, .. } = self { *code } else { None }
    }

    /// Whether the server has no such route or object.
    pub fn is_unsupported(&self) -> bool {
        match self {
            Error::Refused { status, .. } => reads::is_unsupported(*status),
            Error::NoRoute { .. } | Error::NoDryRuns(_) => true,
            _ => false,
        }
    }

    pub fn is_forbidden(&self) -> bool {
        matches!(self, Error::Refused { status, .. } if reads::is_forbidden(*status))
    }

    /// Whether the request is unsupported or forbidden.
    pub fn is_unavailable(&self) -> bool {
        self.is_unsupported() || self.is_forbidden()
    }

    /// Whether nothing listens at the address, or another program does.
    pub fn is_absent(&self) -> bool {
        self.is_unsupported()
            || matches!(self, Error::NoServer { .. } | Error::WrongServer(_) | Error::Unexpected { .. })
    }

    /// Whether the connection to an agent failed, so that the same request may work later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Error::Http(_) | Error::NotForwarded { source: Some(_), .. })
    }
}

/// The code of an error response.
pub fn error_code(response: &HttpResponse) -> Option<ErrorCode> {
    ErrorCode::read(response.headers.get(ErrorCode::HEADER).map(|name| name.as_bytes()), &response.body)
}
