//! Errors of hosts and refusals of the cluster. Each message has the cause and the remedy, and never a secret.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::PathBuf;

use coordination::{FencedStoreError, HostPort};
use security::expiry::Expiry;
use serde::{Deserialize, Serialize};

use crate::TokenKind;

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(
        "the join token is invalid or incomplete; copy the whole line that `tepui server` or `tepui token create` printed"
    )]
    InvalidToken,
    #[error(
        "the CI token is invalid or incomplete; copy the whole line that `tepui token create ci` printed"
    )]
    InvalidCiToken,
    #[error(
        "the cluster refuses this token: it was revoked, its maker has lost access, the token key was rotated, or it \
         has expired by the server's clock; an admin can see its state in `tepui token list`, unless it was revoked, \
         and replace it with `tepui token create ci`"
    )]
    CiTokenRefused,
    /// The text is [`Expiry::failure`].
    #[error("{0}")]
    Expired(String),
    #[error("failed to read the join token from {}", .path.display())]
    TokenFile { path: PathBuf, source: std::io::Error },
    #[error("this is a token for `{}`; create one for `{}` with `{}`", .given.redeemer(), .wanted.redeemer(), .wanted.creator())]
    WrongKind { given: TokenKind, wanted: TokenKind },
    #[error(
        "no server is reachable ({causes}); check that `tepui server` is running, and that no firewall blocks TCP port {port}"
    )]
    Unreachable { causes: String, port: u16 },
    #[error("{error}. If the cluster has another address from here, as behind NAT or a tunnel, {remedy}")]
    NeedsAddress { error: Box<ClusterError>, remedy: String },
    #[error(
        "the server at {0} has a different CA, so it belongs to another cluster and was sent no credentials; create a \
         token in the right cluster with `tepui token create`. A rotation of the CA also outdates tokens"
    )]
    WrongCa(HostPort),
    #[error(
        "the clock of this host is {} s {} that of the server {server}; synchronize both clocks, for example with NTP",
        .local_time.abs_diff(*.server_time), if .local_time > .server_time { "ahead of" } else { "behind" }
    )]
    Clock { server: String, local_time: u64, server_time: u64 },
    #[error(
        "the cluster doesn't accept these credentials, which may have expired or been revoked; run `tepui login --join=TOKEN` with a new \
         token from `tepui token create user` (by an admin, or root on a server), or `tepui login` for single sign-on"
    )]
    Unauthenticated,
    /// The server's message names the limit and the time to wait.
    #[error("{0}")]
    RateLimited(String),
    #[error("{} belongs to another cluster than the join token; use another --work_dir, or leave --join out", .0.display())]
    OtherCluster(PathBuf),
    #[error("{} is the work directory of `tepui {role}`; use another --work_dir", .dir.display())]
    OtherRole { dir: PathBuf, role: &'static str },
    #[error("this host has not joined a cluster with --work_dir={}; give --join=TOKEN", .0.display())]
    NotJoined(PathBuf),
    #[error(
        "{} already has the data of a server, but no usable cluster.json; give --join with a new server token if \
         other servers are running, or else run `tepui recover`",
        .0.display()
    )]
    NotEmpty(PathBuf),
    #[error(
        "failed to choose the address of this host; give --ip with the one at which the other hosts reach it"
    )]
    NoAddress,
    #[error(
        "this host has no IPv4 address, which stacks, overlay networks and VIPs need: IPv6-only hosts are not supported. Add \
         an IPv4 address that the cluster's other hosts reach; a private one will do, and ingress still serves IPv6"
    )]
    NoIpv4,
    #[error("{0} is not an address of this host; give --ip with the one at which the other hosts reach it")]
    ForeignAddress(IpAddr),
    #[error(
        "this host has joined as {joined}, and now has another address; to keep its volumes at the new one, {remedy}"
    )]
    AddressChanged { joined: IpAddr, remedy: String },
    #[error(
        "the state of this server is missing or damaged ({cause}); check that its disk is mounted. Otherwise give --join \
         with a new server token if other servers have the state, or run `tepui restore BACKUP --replace`, or without \
         a backup `tepui recover`. Its volumes stay in place"
    )]
    StateLost { cause: String },
    #[error("invalid name for the certificate of this server: {0}")]
    InvalidName(crate::InvalidName),
    #[error("{0} is missing")]
    MissingKey(&'static str),
    #[error(
        "the certificate authority is unreachable; check that `tepui ca` or `tepui server` is running: {causes}"
    )]
    CaUnreachable { causes: String },
    #[error("the server at {0} is not the authority that made this token, so the token wasn't sent to it")]
    WrongAuthority(HostPort),
    #[error("the authority at {authority} did not issue a certificate: {refusal}")]
    NotIssued { authority: HostPort, refusal: Refusal },
    #[error("the new certificate isn't valid now; set the clocks of this host and of {0}")]
    NotValidNow(String),
    #[error(
        "this server was removed from the cluster or replaced by a restore; to add it again, give --join with a new token \
         from `tepui token create server`. It keeps the volumes in {}",
        .0.display()
    )]
    ServerRemoved(PathBuf),
    #[error("the cluster's record '{0}' is missing or damaged; run `tepui restore BACKUP --replace`")]
    Damaged(String),
    #[error("a task of the cluster service exited unexpectedly; restart this process")]
    Ended,
    #[error(transparent)]
    Store(#[from] FencedStoreError),
    #[error(transparent)]
    Authority(#[from] crate::CaError),
    #[error(transparent)]
    Tls(#[from] security::TlsError),
    #[error(transparent)]
    Key(#[from] security::BadFile),
    #[error(transparent)]
    Flag(#[from] model::flags::BadFlag),
    /// The HTTP server didn't start. Its error is boxed so that clients don't depend on the server's crate.
    #[error(transparent)]
    Server(Box<dyn std::error::Error + Send + Sync>),
}

impl ClusterError {
    /// If no server was reachable, adds how to give another address.
    #[must_use]
    pub fn suggest_address(self, remedy: &str) -> ClusterError {
        match self {
            ClusterError::Unreachable { .. } => {
                ClusterError::NeedsAddress { error: self.into(), remedy: remedy.to_owned() }
            }
            other => other,
        }
    }

    /// Explains the refusal of a JWT that has expired.
    #[must_use]
    pub fn explain_expiry(self, expiry: Option<&Expiry>) -> ClusterError {
        match (&self, expiry.and_then(|expiry| expiry.failure(crate::now()))) {
            (ClusterError::Unauthenticated, Some(failure)) => ClusterError::Expired(failure),
            _ => self,
        }
    }

    /// Adds the remedy to the error of a server that can't read its own state, unless it lacks the permission.
    #[must_use]
    pub fn into_lost_state(self) -> ClusterError {
        match &self {
            ClusterError::Authority(crate::CaError::File { source, .. })
                if !matches!(source.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) =>
            {
                self
            }
            ClusterError::Authority(_) | ClusterError::Store(FencedStoreError::Lost { .. }) => {
                ClusterError::StateLost { cause: model::error_chain(&self) }
            }
            _ => self,
        }
    }

    /// Whether this host was removed from its cluster, so that starting it again is futile.
    pub fn is_removal(&self) -> bool {
        matches!(self, ClusterError::ServerRemoved(_)) || self.reason() == Some(Reason::NotMember)
    }

    pub fn reason(&self) -> Option<Reason> {
        match self {
            ClusterError::Refused(refusal) => Some(refusal.reason),
            _ => None,
        }
    }
}

/// A request that the cluster has refused. It is also the JSON body of the response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub reason: Reason,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Invalid,
    /// The token or the signature is not accepted.
    Denied,
    NotFound,
    Conflict,
    /// The host's key was removed, or is unknown.
    NotMember,
    /// There is no leader. Another server or a later attempt may succeed.
    Unavailable,
}

impl Reason {
    pub fn because(self, message: impl Into<String>) -> Refusal {
        Refusal { reason: self, message: message.into() }
    }
}
