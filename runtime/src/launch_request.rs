//! The launch request that a keeper receives, as JSON in a memory file, and the socket of its zygote.
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use serde::{Deserialize, Serialize};

use crate::cgroups::Layout;
use crate::config::RuntimeConfig;
use crate::kernel::linux;
use crate::spec::{ContainerId, ContainerSpec};

/// Longest launch request in bytes.
pub(crate) const MAX_LAUNCH_REQUEST: u64 = 4 << 20;

/// Everything that a keeper needs to start a container.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LaunchRequest {
    pub config: RuntimeConfig,
    pub layout: Layout,
    pub spec: ContainerSpec,
    /// The containers whose network or IPC this one uses ([`ContainerSpec::parents`]).
    pub parents: Vec<FirstProcess>,
    /// The cgroup, relative to each hierarchy's root, in which the container gets its own.
    pub outer_cgroup: String,
}

/// The first process of a running container, as its keeper reports it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FirstProcess {
    pub container: ContainerId,
    /// Its process id on the host.
    pub pid: i32,
    /// The keeper's process id.
    pub keeper: i32,
}

/// Duplicates the socket from descriptor 0 to a number above 2, opens `/dev/null` on 0 to 2, and closes all other
/// descriptors. Must be called before anything is opened.
pub(crate) fn take_socket() -> io::Result<OwnedFd> {
    let socket = linux::dup_inherited_fd(0, 3)?;
    // This fails unless descriptor 0 was a socket.
    rustix::net::sockopt::socket_type(&socket)?;
    let null = OpenOptions::new().read(true).write(true).open("/dev/null")?;
    for target in 0..3 {
        linux::replace_stdio(null.as_fd(), target)?;
    }
    drop(null);
    linux::close_all_but(3, &[socket.as_raw_fd()])?;
    Ok(socket)
}

/// Reads the launch request and frees its memory file.
pub(crate) fn read(file: OwnedFd) -> io::Result<LaunchRequest> {
    let mut file = File::from(file);
    file.rewind()?;
    let mut bytes = Vec::with_capacity(16 << 10);
    file.take(MAX_LAUNCH_REQUEST).read_to_end(&mut bytes)?;
    Ok(serde_json::from_slice(&bytes)?)
}
