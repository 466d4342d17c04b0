//! The parts that schedulers with records and an HTTP API share, such as Marathon and Chronos.
//!
//! ```text
//!   api ────requests──▶ event_loop ──effects──▶ outbox ──records──▶ store
//!                       (owns the logic)        (in order) ─────▶ master_link ──▶ master
//!   master_link ─events─▶    │
//!   api ◀───────views────────┘
//! ```
//!
//! A scheduler's [`SchedulerLogic`] makes all decisions, without I/O. [`SchedulerProcess`] serves its API and takes
//! part in the leader election. The leader loads the stored records and runs a [`Term`]. On standby processes, the API
//! uses its [`ApiContext`] to find the leader and to forward requests to it. [`json`] reads JSON from
//! users. [`records`] encodes and decodes stored records.

#![forbid(unsafe_code)]

mod api_context;
mod change_log;
mod config;
pub mod container;
mod effect;
mod error;
mod event;
mod event_loop;
mod external_volume;
pub mod flags;
mod full_disk;
mod handover;
pub mod host_paths;
pub mod json;
mod known_volumes;
mod leader;
mod leader_proxy;
mod leadership;
mod logic;
mod master_client;
mod master_connection;
mod master_link;
pub mod metrics;
pub mod migrated;
pub mod milli;
mod offer;
mod offer_demand;
mod outbox;
mod permissions;
mod port_variables;
mod process;
pub mod records;
mod refused_calls;
pub mod reservation;
mod resource_limits;
mod restore;
pub mod stack_volumes;
pub mod teams;
mod term;
pub mod time;
mod warning;

pub use api_context::ApiContext;
pub use change_log::{ChangedItem, DryRunResponse};
pub use config::{ServiceConfig, ServiceDefaults, duration_flag};
pub use effect::{Effect, FULL_RECONCILIATION_INTERVAL, MAX_ACCEPT_SIZE, MAX_LAUNCHES, SWEEP_INTERVAL};
pub use error::{ApiError, BadRecord, SchedulerError};
pub use event::Event;
pub use event_loop::{EventLoop, Input, LoopHandle, MAX_WAITING_BATCHES, NoLongerLeading, Reply};
pub use external_volume::ExternalVolume;
pub use full_disk::check_disk;
pub use known_volumes::KnownVolumes;
pub use leader::{Service, TermEnd};
pub use leader_proxy::with_body;
pub use leadership::{LeadershipHandle, LeadershipState, RequestTarget};
pub use logic::{EffectOf, EventOf, LaunchInfo, PreparedCall, SchedulerLogic};
pub use master_client::{MasterClient, NoResponse};
pub use master_link::capabilities;
pub use offer::{
    Agent, InverseOffer, NetworkAddresses, Offer, Status, read_inverse_offer, read_offer, read_status,
};
pub use offer_demand::OfferDemand;
pub use outbox::{Outbox, Outgoing};
pub use permissions::{Permissions, filtered, subject_of, task_labels};
pub use port_variables::{check_port_variables, has_port_variables};
pub use process::SchedulerProcess;
pub use resource_limits::{Limit, ResourceLimits};
pub use restore::{RestorePoint, TaskFacts};
pub use term::{Term, TermParts};
pub use warning::with_warnings;
