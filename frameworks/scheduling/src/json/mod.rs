//! Reads JSON from users, and reports precise errors.
//!
//! [`read_body`] parses a body. [`validate`] reads its parts as [`Field`]s, and collects their errors by path.

mod body;
mod changes;
mod fields;
mod names;
pub mod shared_names;

pub use body::{read_body, read_values};
pub use changes::field_changes;
pub use fields::{Field, Invalid, ignored_values, shortened, validate};
pub use names::{KnownField, ObjectNames, Shape, UnknownField};
