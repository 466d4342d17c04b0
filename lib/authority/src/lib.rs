//! Keys, certificates and join tokens, and the client side of a cluster's certificate authority (CA). The `cluster`
//! crate has the server side, for both `tepui server` and `tepui ca`.
//!
//! 1. An operator creates a [`JoinToken`]. It contains the CA's addresses, the hash of its certificate, and a secret.
//! 2. The host generates a key, fetches the CA certificate and checks it against the hash. Only then does it send
//!    the secret and its public key, over a verified connection ([`join`]). This binds the token to the key.
//! 3. After a third of the certificate's lifetime, a process on the host requests a new one and signs the request
//!    with the key ([`keep_renewed`]). The key doesn't change, so a renewal replaces a single file and works even
//!    after the certificate has expired.
//! 4. Removing a host revokes its key. Servers poll the list of revoked keys ([`follow_removals`]).
//!
//! A user redeems a token in the same way, for a JWT ([`login()`]).

#![forbid(unsafe_code)]

pub mod acme;
mod address;
mod certificates;
mod ci_token;
pub mod client;
pub mod encryption;
mod error;
pub mod files;
pub mod guarded_view;
pub mod install;
mod layout;
mod login;
pub mod member;
mod membership;
pub mod messages;
mod requests;
mod revocations;
pub mod rotation;
mod settings;
mod signer;
#[cfg(test)]
mod tests;
pub mod token;
mod view;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use coordination::HostPort;

pub use address::{InvalidAddress, ServerAddress};
pub use certificates::{
    InvalidName, Names, PublicKey, canonical_name, fingerprint, fingerprints, hash, random, random_secret,
    validity,
};
pub use ci_token::{CiSession, CiToken};
pub use error::{ClusterError, Reason, Refusal};
pub use layout::{KeyFile, Keys, Layout};
pub use login::{Login, find_gateway, login};
pub use member::{HostCertificate, current_validity, is_due, join, keep_renewed, renew, renew_if_due};
pub use membership::Membership;
pub use messages::{CreatedToken, HostInfo, HostKind, NewToken, ServerInfo, TokenInfo, User};
pub use requests::{Claim, Issued, JoinRequest, RENEW_PATH, REVOKED_PATH, RenewRequest, renew_message};
pub use revocations::{follow_removals, store_revoked};
pub use settings::{Defaults, Ports, Settings};
pub use signer::{HostIdentity, HostKey, KeyAndCertificate, Signer, Subject, certified_key};
pub use token::{JoinToken, TokenKind, UnknownKind};
pub use view::{Backup, ClusterView, Ensemble, EnsembleMember, Rehearsal, Server, Storage};

/// Default port of the cluster service. The view has the actual [`Ports`].
pub const CLUSTER_PORT: u16 = 5055;
/// The gateway's default port for operators.
pub const GATEWAY_PORT: u16 = 8000;
/// Default work directory of a server.
pub const SERVER_DIR: &str = "/var/lib/tepui/server";
/// Default work directory of an agent that joins with a token.
pub const AGENT_DIR: &str = "/var/lib/tepui/agent";
/// A day in seconds.
pub const DAY: u64 = 86_400;

/// Error of keys, certificates and their files. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("can't {action} {}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {why}", .path.display())]
    Content { path: PathBuf, why: String },
    #[error("failed to create a key or certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("failed to get random bytes from the operating system")]
    Random,
}

/// The current Unix time in seconds.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}

pub fn host_port(address: IpAddr, port: u16) -> HostPort {
    HostPort { host: address.to_string(), port }
}
