//! Watches the container whose network a [bound](crate::ContainerSpec::ends_with_network_owner) one uses.
//!
//! A VPN's tunnel goes with its container, and the remaining routes lead past it. The keeper closes them, since the
//! runtime's caller may be down.
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::kernel::linux;
use crate::launch_request::LaunchRequest;
use crate::network::NetworkNamespace;
use crate::setup::parents;
use crate::spec::{ContainerId, Network};

pub(crate) struct NetworkOwner {
    /// Its first process: readable when that has exited.
    pub process: OwnedFd,
    /// None if it is in the host's network.
    namespace: Option<NetworkNamespace>,
}

impl NetworkOwner {
    /// `request` is as [`parents::open`] has left it.
    pub(super) fn open(owner: &ContainerId, request: &LaunchRequest) -> io::Result<NetworkOwner> {
        let first = request.parents.iter().find(|first| first.container == *owner);
        let first = first.ok_or(io::ErrorKind::NotFound)?;
        let process = pidfd_open(Pid::from_raw(first.pid).ok_or(Errno::SRCH)?, PidfdFlags::empty())?;
        // This also verifies whose process was opened.
        let namespace = NetworkNamespace(parents::open_network(first, &request.config)?);

        let is_of_host = request.spec.isolation.network == Network::Host;
        Ok(NetworkOwner { process, namespace: (!is_of_host).then_some(namespace) })
    }

    /// Descriptors that the container must not inherit.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        let namespace = self.namespace.iter().map(|namespace| namespace.0.as_raw_fd());
        namespace.chain([self.process.as_raw_fd()])
    }

    /// Takes down all interfaces of its network but the loopback interface.
    pub(super) fn disconnect(&self) -> io::Result<()> {
        let Some(namespace) = &self.namespace else { return Ok(()) };
        namespace.run(|| {
            let table = fs::read_to_string("/proc/thread-self/net/dev")?;
            let names = table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
            for name in names.filter(|name| *name != "lo") {
                match linux::set_interface(name, false) {
                    // The tunnel may be disappearing.
                    Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {}
                    result => result?,
                }
            }
            Ok(())
        })?
    }
}
