//! Plumbing for text: the bytes of users' files, errors with their causes, and escapes in URLs.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod decode;
mod error_chain;
mod url;

pub use decode::{NotText, decode, read};
pub use error_chain::error_chain;
pub use url::ESCAPED_IN_URL;
