//! Reads JSON from users, and reports precise errors.
//!
//! [`read_body`] parses a body. [`validate`] reads its parts as [`Field`]s, and collects their errors by path.

mod body;
mod fields;
mod names;

pub use body::{read_body, read_values};
pub use fields::{Field, Invalid, ignored_values, shortened, validate};
pub use names::{ObjectNames, UnknownField, plain};
