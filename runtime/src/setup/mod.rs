//! The container's setup: everything that a forked keeper does until it executes a command in the container.
//!
//! The [`Builder`] creates a container and becomes its first process. A [`Joiner`] enters a running one, for an exec
//! session or a check. Both end in the same steps ([`process`]), where libcontainer drops their privileges
//! ([`privileges`]). The supervisor, [`crate::keeper`], forks them and reads their reports; this module imports nothing
//! of it.

mod builder;
mod devices;
mod directories;
mod drivers;
mod filesystems;
mod host_files;
mod init_environment;
mod joiner;
mod ldconfig;
mod mount_points;
mod network_files;
mod ownership;
pub(crate) mod parents;
mod privileges;
mod process;
mod program;
mod protect;
mod rootfs;
pub(crate) mod sandbox;
mod stdio;
mod sysctls;
mod terminal;
pub(crate) mod user;
mod userns;
mod volumes;

pub(crate) use builder::{Builder, StartResult};
pub(crate) use joiner::{Joiner, RunningContainer};
pub(crate) use privileges::NotifySocket;
pub(crate) use process::{CGROUP_JOIN_FAILED, Function, Stdio};
pub(crate) use stdio::StdioPipes;
