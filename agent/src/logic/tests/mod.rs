//! Scenarios of an agent's logic: events, and the resulting effects.

mod checks;
mod clients;
mod containers;
mod describe;
mod executor_world;
mod executors;
mod groups;
mod kept_roots;
mod limits;
mod networks;
mod operations;
mod recorded;
mod recovery;
mod registration;
mod replay;
mod shared_networks;
mod started_tasks;
mod stored_logs;
mod tasks;
mod updates;
mod world;
mod writers;
