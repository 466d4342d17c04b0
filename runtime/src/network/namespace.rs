//! Network namespaces that stay open without a process in them.
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

use nix::sched::{CloneFlags, unshare};

use super::{current, enter, links};

/// A network namespace, open as long as this value. The kernel removes it with its last process and descriptor.
#[derive(Debug)]
pub struct NetworkNamespace(File);

impl NetworkNamespace {
    /// Creates a namespace with an active loopback interface and the settings of containers.
    ///
    /// # Errors
    /// The process lacks the capability `CAP_SYS_ADMIN` or `CAP_NET_ADMIN`.
    pub fn create() -> io::Result<Self> {
        on_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            links::set_up_inside(None)?;
            current().map(Self)
        })?
    }

    /// Takes an open file of a namespace.
    pub(crate) fn new(file: File) -> Self {
        Self(file)
    }

    /// A path at which other processes of the host can open the namespace, as long as this value exists.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }

    /// Calls a function in the namespace, on a thread of its own. Programs that it starts are in the namespace, too.
    ///
    /// # Errors
    /// The namespace can't be entered, or the thread not be started.
    pub fn run<T: Send>(&self, act: impl FnOnce() -> T + Send) -> io::Result<T> {
        on_thread(|| enter(&self.0).map(|()| act()))?
    }
}

impl AsFd for NetworkNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Calls a function on a thread of its own, whose namespaces it may change.
fn on_thread<T: Send>(act: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("tepui-netns".to_owned()).spawn_scoped(scope, act)?;
        match thread.join() {
            Ok(result) => Ok(result),
            Err(panic) => resume_unwind(panic),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::network::tests::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn a_namespace_lasts_without_processes_and_can_be_opened_by_path() {
        on_another_host(|| {
            let namespace = NetworkNamespace::create().unwrap();
            let server = namespace.run(|| TcpListener::bind("127.0.0.1:80")).unwrap().unwrap();
            let connect = || TcpStream::connect(server.local_addr().unwrap());
            assert!(connect().is_err(), "another namespace");
            let opened = NetworkNamespace::new(File::open(namespace.path()).unwrap());
            drop(namespace);
            opened.run(connect).unwrap().unwrap();
        });
    }
}
