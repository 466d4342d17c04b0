//! Turns files into the definitions of apps, pods and jobs, and compares them with the deployed ones.

pub mod define;
pub mod deployed;
pub mod dockerenv;
pub mod mount_diff;
pub mod mount_points;
pub mod native;
pub mod privileges;
pub mod restarts;
pub mod retranslation;
pub mod single_run;
pub mod source_hashes;
pub mod translation;
pub mod unrecognized;
pub mod workers;
