//! What the commands for apps and jobs share.

pub mod definition;
pub mod logs;
pub mod mounts;
