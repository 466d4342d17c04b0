//! Tests of the scheduler's public interface: scenarios played on the logic, definitions of all versions, and
//! responses.
#![allow(clippy::unwrap_used)]

mod answers;
mod definitions;
mod dependencies;
mod failures;
mod named_volumes;
mod runs;
mod scheduler;
mod teams;
