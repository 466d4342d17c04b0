//! Reads JSON from users, and reports precise errors.
//!
//! [`api::read_body`] parses a body. [`validate`] reads its parts as [`Field`]s, and collects their errors by path.

mod changes;
mod fields;

pub use api::fields::{KnownField, ObjectNames, Shape, UnknownField, shortened};
pub use api::read_body;
pub use changes::field_changes;
pub use fields::{Field, Invalid, ignored_values, validate};
