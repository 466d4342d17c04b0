//! Supervises a ZooKeeper server as a member of an ensemble, like Exhibitor.
//!
//! ```text
//!   Config ──▶ service/supervisor ──starts, watches──▶ service/java (ZooKeeper) ◀── clients
//!                 │        ▲                                   ▲
//!                 ▼        └──────── service/probe ────────────┴──▶ other members
//!   logic/admission, logic/health                  api ◀──HTTP──── scripts
//! ```
//!
//! All decisions are in [`logic`], which does no I/O. The most important one is when a server without data may start
//! ([`logic::admission`]).
//!
//! `tepui ensemble` runs an [`Ensemble`]. Its subcommands are functions here: [`status()`], [`backup()`], [`restore()`] and
//! [`replace()`]. Each reads flags, and returns a result that can be printed as JSON.
//!
//! `tepui server` runs a managed member ([`Config::into_managed`]), which requires mTLS. Its clients use a [`Tunnel`].

#![forbid(unsafe_code)]

mod administrator;
mod api;
mod backup;
mod config;
mod data_copy;
mod flags;
mod installation;
pub mod logic;
mod replace;
mod service;
mod status;
mod tls;
mod tunnel;

pub use backup::{BackupError, BackupSummary, RestoreError, backup, restore};
pub use config::Config;
pub use data_copy::{DataCopy, DataCopyError};
pub use flags::{BackupFlags, Flags, ReplaceFlags, RestoreFlags, StatusFlags};
pub use installation::{Installation, NotInstalled, is_installed};
pub use replace::{ReplaceError, Replacement, replace};
pub use service::{Ensemble, EnsembleError};
pub use status::{EnsembleStatus, ServerStatus, status, status_of};
pub use tls::{CertificateError, EnsembleTls};
pub use tunnel::Tunnel;
