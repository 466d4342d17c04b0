//! Backups, restores, archives and moves of volumes, with restic and rclone's S3 and REST servers.

mod cluster;
mod databases;
mod drain;
mod failures;
mod interruptions;
mod protection;
mod rehearsal;
mod second_writer;
mod shop;
mod teams;
mod writer;
