//! The certificate authority (CA) of a cluster, `tepui ca`, and the part of each host that joins it and renews its
//! certificate.
//!
//! 1. An operator creates a token for the names of a host ([`Authority::create_token`]). The token has the authority's
//!    address, the hash of its certificate, and a secret.
//! 2. The host creates a key, fetches the authority's certificate, and compares it with the hash. Only then it sends the
//!    secret and its public key, over a verified connection ([`join`]). The token now belongs to this key.
//! 3. When a third of the certificate's lifetime has passed, a process of the host requests a new one, and signs the
//!    request with the key ([`keep_renewed`]). The key stays, so a renewal replaces one file, and also works when the
//!    certificate has expired.
//! 4. Removing a host revokes its key. Servers fetch the list of such keys ([`follow_removals`]).
//!
//! The names in a certificate are always those that the operator gave. A host can't choose them.

#![forbid(unsafe_code)]

mod certificates;
mod files;
mod member;
mod messages;
mod revocations;
mod server;
mod store;
#[cfg(test)]
mod tests;
mod token;

use std::io;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

pub use certificates::Names;
pub use member::{HostCertificate, join, keep_renewed, renew, renew_if_due};
pub use revocations::follow_removals;
pub use server::{Config, Server};
pub use store::{Authority, Member, OpenToken};
pub use token::Token;

/// Error of the authority or of a member. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("can't {action} {}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{}: {why}", .path.display())]
    Content { path: PathBuf, why: String },
    /// A request that is not allowed, with the reason and what to do.
    #[error("{0}")]
    Refused(String),
    #[error("the certificate authority doesn't answer; check that `tepui ca` runs")]
    Unreachable(#[from] sdk::http::HttpError),
    #[error("can't create a key or certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("can't get random bytes from the operating system")]
    Random,
    #[error(transparent)]
    Tls(#[from] security::TlsError),
    #[error(transparent)]
    Flag(#[from] model::flags::BadFlag),
    #[error(transparent)]
    Server(#[from] serving::ServerError),
}

/// Seconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}
