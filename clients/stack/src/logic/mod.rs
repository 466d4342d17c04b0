//! The decisions about a stack, without I/O. Start at [`planner`].

pub mod definitions;
pub mod files;
pub mod health;
pub mod images;
pub mod inputs;
pub mod network;
pub mod order;
pub mod placement;
pub mod planner;
pub mod release;
pub mod restore;
pub mod volumes;
