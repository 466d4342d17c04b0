//! Network namespaces that stay open without a process in them.
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use nix::sched::{CloneFlags, unshare};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::kernel::linux;

/// As in Docker's containers, all users can listen on ports below 1024, and ping.
const SYSCTLS: [(&str, &str); 2] =
    [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")];

/// An open network namespace. The kernel removes it with its last process and descriptor.
#[derive(Debug)]
pub struct NetworkNamespace(pub(crate) File);

impl NetworkNamespace {
    /// Creates a namespace with an active loopback interface and the sysctls of containers. Needs `CAP_SYS_ADMIN` and
    /// `CAP_NET_ADMIN`.
    pub fn create() -> io::Result<Self> {
        on_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            initialize()?;
            Self::current()
        })?
    }

    /// Opens the namespace of the calling thread.
    pub fn current() -> io::Result<Self> {
        File::open("/proc/thread-self/ns/net").map(Self)
    }

    /// A path at which other processes of the host can open the namespace, as long as this value exists.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }

    /// Moves the calling thread into the namespace.
    pub fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Calls a function in the namespace, on a thread of its own. Programs that it starts are in the namespace, too.
    pub fn run<T: Send>(&self, act: impl FnOnce() -> T + Send) -> io::Result<T> {
        on_thread(|| self.enter().map(|()| act()))?
    }
}

impl AsFd for NetworkNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Sets the sysctls of the calling thread's new namespace, and brings its loopback interface up.
pub(super) fn initialize() -> io::Result<()> {
    for (name, value) in SYSCTLS {
        // Older kernels lack some of them.
        let _ = fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
    }
    linux::set_interface("lo", true)
}

/// Calls a function on a thread of its own, whose namespaces it may change.
fn on_thread<T: Send>(act: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("tepui-netns".to_owned()).spawn_scoped(scope, act)?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_namespace_lasts_without_processes_and_can_be_opened_by_path() {
        testkit::require_root();
        let namespace = NetworkNamespace::create().unwrap();
        let server = namespace.run(|| TcpListener::bind("127.0.0.1:80")).unwrap().unwrap();
        let connect = || TcpStream::connect(server.local_addr().unwrap());
        assert!(NetworkNamespace::create().unwrap().run(connect).unwrap().is_err(), "another namespace");
        let opened = NetworkNamespace(File::open(namespace.path()).unwrap());
        drop(namespace);
        opened.run(connect).unwrap().unwrap();
    }
}
