//! Releases: what a stack ran after an apply.
//!
//! [`mod@format`] defines the stored content, and [`restore`] makes it a stack again. [`choice`] says to which one a
//! rollback returns, and [`lost`] checks that what it needs still exists.

pub mod baseline;
pub mod choice;
mod format;
pub mod lost;
mod order;
mod policy;
mod restore;
#[cfg(test)]
mod tests;

pub use format::{Release, images};
pub use restore::{Current, Restored, mark_stopped};
