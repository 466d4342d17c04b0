//! The routes behind `tepui status`, and notifications about its problems.

mod api;
mod components;
mod deploys;
mod local;
mod notify;
mod probe;
mod problems;
mod report;
mod secrets;
#[cfg(test)]
mod tests;

pub(super) use api::routes;
pub use notify::{Notifier, NotifyFlags};
