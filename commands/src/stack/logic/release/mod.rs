//! Releases: what a stack ran after an apply.
//!
//! [`mod@format`] defines the stored content, and [`restore`] makes it a stack again. [`choice`] says to which one a
//! rollback returns, and [`lost`] checks that what it needs still exists.

pub(crate) mod baseline;
pub(crate) mod choice;
mod format;
pub(crate) mod lost;
mod policy;
mod restore;
#[cfg(test)]
mod tests;

pub(crate) use format::Release;
pub(crate) use restore::{Current, Restored};
