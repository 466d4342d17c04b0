//! One module per command, with `describe`, which adds its arguments, and `run`.

pub mod agent;
pub mod backup;
pub mod ca;
pub mod chronos;
pub mod dev;
pub mod dns;
pub mod ensemble;
pub mod gateway;
pub mod hold_tasks;
pub mod image;
pub mod install;
mod join;
pub mod marathon;
pub mod master;
pub mod registry;
mod removal;
mod scheduler;
pub mod server;
mod service;
mod status;
pub mod supervise;
mod tunnel;
