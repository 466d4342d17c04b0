//! Definitions of apps, pods and jobs, as clients build and edit them.
//!
//! Reading never fails and loses nothing: unknown keys, `null` and values of unexpected types are written back as they
//! were. So an edit changes only its own fields, whatever the server's version, and validation is left to the server,
//! which accepts more notations than these types describe. A field is declared here only if a client uses it;
//! [`fields`](crate::fields) lists all of them.

mod any;
mod app;
mod container;
mod field;
mod job;
mod pod;
#[cfg(test)]
mod tests;

pub use any::*;
pub use app::*;
pub use container::*;
pub use field::{Field, Json};
pub use job::*;
pub use pod::*;

/// Labels or environment variables. The servers convert numbers and booleans to strings.
pub type Scalars = std::collections::BTreeMap<String, serde_json::Value>;
