//! Plumbing for text: the bytes of users' files, errors with their causes, quotes in messages, and parts of URLs.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod decode;
mod error_chain;
mod quote;
mod url;

pub use decode::{NotText, decode, read};
pub use error_chain::error_chain;
pub use quote::{MAX_QUOTED, escaped, quoted};
pub use url::{ESCAPED_IN_URL, without_port};
