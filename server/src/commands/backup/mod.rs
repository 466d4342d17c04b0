//! Backups, and the commands that give a stopped server its state: `restore`, `recover` and `adopt`.

pub mod adopt;
mod api;
pub mod framework_ids;
pub mod recover;
mod rehearsal;
pub mod restore;
mod schedule;
mod snapshot;
mod staging;
pub mod stopped;
pub mod target;
#[cfg(test)]
mod tests;

pub use api::routes;
pub use schedule::{Cadence, Schedule, ScheduleFlags};
