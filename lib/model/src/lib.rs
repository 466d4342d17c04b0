//! Data types that all crates share: typed ids, time, resources, roles, task states, attributes, flags, and answers for
//! the web console, free of I/O.
//!
//! Conversions from and to Mesos' messages are beside each type.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod attributes;
pub mod audit;
pub mod chat;
mod client_name;
pub mod clocks;
pub mod cluster_images;
pub mod cow_map;
pub mod docker;
pub mod domain;
pub mod endpoints;
pub mod file_names;
pub mod flags;
pub mod history;
pub mod ids;
pub mod image_pull;
pub mod limits;
pub mod listeners;
pub mod log_search;
pub mod masking;
pub mod mount_targets;
pub mod named_volumes;
pub mod networks;
pub mod overview;
pub mod problems;
pub mod project_files;
pub mod random;
pub mod releases;
pub mod replicas;
pub mod request_drains;
pub mod resources;
pub mod role;
pub mod sandbox;
pub mod secrets;
pub mod services;
pub mod shared_flags;
pub mod since;
pub mod size;
pub mod stack_inputs;
pub mod stack_networks;
pub mod stack_restores;
pub mod stacks;
pub mod task_input;
pub mod task_state;
pub mod text;
pub mod time;
pub mod time_zone;
pub mod traffic;
pub mod user;
pub mod virtual_addresses;
pub mod volumes;

pub use client_name::{client_address, client_name, scheduler_name};
pub use clocks::{Instant, Moment};
pub use cow_map::CowMap;
pub use ids::{AgentId, ContainerId, ExecutorId, FrameworkId, MasterId, OfferId, TaskId};
pub use plain_text::error_chain;
pub use resources::{Milli, Resource, Resources};
pub use role::Role;
pub use task_state::TaskState;
pub use time::Timestamp;
