//! The named volumes of a stack: their owners, their names over time, and their backups.

pub mod backup_order;
pub mod fills;
pub mod namesakes;
pub mod records;
pub mod renames;
pub mod renewal;
pub mod replica_volumes;
pub mod schedules;
pub mod shared_paths;
pub mod succession;
pub mod volume_owners;
