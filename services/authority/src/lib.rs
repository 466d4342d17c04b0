//! A cluster's certificate authority (CA), `tepui ca`, and the client with which a host joins it and renews its
//! certificate.
//!
//! 1. An operator creates a token for a host's names ([`Authority::create_token`]). The token contains the CA's
//!    address, the hash of its certificate, and a secret.
//! 2. The host generates a key, fetches the CA certificate and checks it against the hash. Only then does it send
//!    the secret and its public key, over a verified connection ([`join`]). This binds the token to the key.
//! 3. After a third of the certificate's lifetime, a process on the host requests a new one and signs the request
//!    with the key ([`keep_renewed`]). The key doesn't change, so a renewal replaces a single file and works even
//!    after the certificate has expired.
//! 4. Removing a host revokes its key. Servers poll the list of revoked keys ([`follow_removals`]).
//!
//! A certificate always has the names that the operator put in the token. A host can't choose its own.
//!
//! The `cluster` crate builds the replicated CA of `tepui server` from the same keys, messages and files.

#![forbid(unsafe_code)]

mod certificates;
pub mod files;
mod member;
mod messages;
mod revocations;
mod server;
mod signer;
mod store;
#[cfg(test)]
mod tests;
mod token;

use std::io;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

pub use certificates::{Names, PublicKey, canonical_name, fingerprint, random, random_secret};
pub use member::{
    HostCertificate, current_validity, is_due, join, keep_renewed, renew, renew_if_due, set_servers,
};
pub use messages::{Issued, RENEW_PATH, REVOKED_PATH, RenewRequest, renew_message};
pub use revocations::{follow_removals, store_revoked};
pub use server::{Config, Server};
pub use signer::{HostKey, KeyAndCertificate, Signer, Subject, certified_key};
pub use store::{Authority, Member, OpenToken};
pub use token::Token;

/// Error of the authority or of a member. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("can't {action} {}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {why}", .path.display())]
    Content { path: PathBuf, why: String },
    /// The request was rejected. The message gives the reason and what to do next.
    #[error("{0}")]
    Refused(String),
    #[error("the certificate authority is unreachable; check that `tepui ca` or `tepui server` is running")]
    Unreachable(#[from] http_client::HttpError),
    #[error("failed to create a key or certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("failed to get random bytes from the operating system")]
    Random,
    #[error(transparent)]
    Tls(#[from] security::TlsError),
    #[error(transparent)]
    Flag(#[from] model::flags::BadFlag),
    #[error(transparent)]
    Server(#[from] serving::ServerError),
}

/// The current Unix time in seconds.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}
