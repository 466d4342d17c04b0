//! Tests of the message formats against the schema table, prost-reflect, serde_json and hostile input.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod calls;
mod catalog;
mod golden;
mod hostile;
mod media;
mod recordio;
mod reflect;
mod required;
mod rules;
mod sizes;
mod table;

// The library has no test program of its own, since its messages take long to compile. Its files with unit tests are
// included here.
#[allow(dead_code, reason = "the library uses all of it")]
#[path = "../../src/json/number.rs"]
mod number;
#[path = "../../src/query.rs"]
mod query;
