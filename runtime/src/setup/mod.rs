//! The container's setup: everything that a forked keeper does until it executes a command in the container.
//!
//! The [`Builder`] prepares a [`bundle`], from which libcontainer creates the container ([`youki`]) and its
//! [`first_process`]. A [`Joiner`] enters a running one, for an exec session or a check. Both processes end in the same
//! steps ([`process`]). The supervisor, [`crate::keeper`], forks builders and joiners and reads their reports; this module
//! imports nothing of it.

mod builder;
mod bundle;
mod devices;
mod directories;
mod drivers;
mod filesystems;
mod first_process;
mod handshake;
mod host_files;
mod image_files;
mod init_files;
mod joiner;
mod ldconfig;
mod mount_points;
mod network_files;
mod ownership;
pub(crate) mod parents;
mod privileges;
mod process;
mod program;
mod rootfs;
pub(crate) mod sandbox;
mod stdio;
mod sysctls;
mod terminal;
pub(crate) mod user;
mod userns;
mod volumes;
mod youki;

pub(crate) use builder::Builder;
pub(crate) use handshake::StartMessage;
pub(crate) use joiner::{Joiner, RunningContainer};
pub(crate) use process::{CGROUP_JOIN_FAILED, Function, Stdio};
pub(crate) use stdio::StdioPipes;
