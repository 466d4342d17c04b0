//! Backups, restores, archives and moves of volumes, with restic and rclone's S3 and REST servers.
//!
//! A busy database is restored twice, and nine transfers are interrupted; `make soak` does 20 and 30.

mod cluster;
mod databases;
mod drain;
mod failures;
mod interruptions;
mod protection;
mod rehearsal;
mod second_writer;
mod shop;
mod single_host;
mod stacks;
mod teams;
mod writer;
