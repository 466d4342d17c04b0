//! Tests of the scheduler's public interface: scenarios played on the logic, definitions in all formats, changes, and
//! responses.
#![allow(clippy::unwrap_used)]

mod agents;
mod changes;
mod definitions;
mod drain;
mod explanation;
mod failing_agents;
mod failures;
mod groups;
mod json;
mod messy;
mod moves;
mod mutated;
mod networks;
mod overdue;
mod overview;
mod pod_definitions;
mod pods;
mod queue;
mod resident;
mod resident_data;
mod roles;
mod rollbacks;
mod rules;
mod samples;
mod scheduler;
mod secrets;
mod service;
mod survivors;
mod tasks;
mod teams;
mod traffic;
mod trial;
mod upgrades;
