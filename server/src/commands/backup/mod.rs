//! `tepui restore`, the snapshots that `tepui backup` saves, and the scheduled backups of `tepui server`.

mod api;
pub mod restore;
mod schedule;
mod snapshot;
#[cfg(test)]
mod tests;

pub use api::routes;
pub use schedule::{Schedule, ScheduleFlags};
