//! The resolver's process, which answers at 127.0.0.11 in the containers of services.
//!
//! Like the DNS forwarder it outlives its agent, and exits when the next one has replaced its log. The agent passes it
//! the sockets and the namespace of each container, so queries wait in the kernel until the process is ready.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use prost::Message as _;
use runtime::{Runtime, wait_until};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Resource, Rlimit, getppid, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::link;

use super::directory::Directory;
use super::member::Member;
use super::queries::Client;
use crate::dns::forwarder::may_exist;

/// The key of its settings among those of a daemon.
pub(crate) const DAEMON: &str = "resolver";
/// Its standard error, in the runtime directory.
pub(super) const LOG: &str = "resolver.log";
/// A process that takes no command for this long is replaced.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks whether the process is still needed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a replaced process waits for its open queries.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest command or query in bytes.
const MAX_MESSAGE: usize = 65_535;

#[derive(Serialize, Deserialize)]
struct Settings {
    /// The file with the instances.
    directory: PathBuf,
    /// An address that the host has as long as there are containers.
    gateway: Option<Ipv4Addr>,
    /// Process id of the agent.
    parent: i32,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    /// Comes with the container's descriptors.
    Add(String, Member),
    Remove(String),
    Reload,
}

/// A resolver that this process has started. It keeps running when this value is dropped.
pub(super) struct Resolver {
    process: Child,
    commands: UnixDatagram,
}

impl Resolver {
    pub(super) fn start(
        runtime: &Runtime,
        log: &Path,
        instances_file: PathBuf,
        gateway: Option<Ipv4Addr>,
    ) -> io::Result<Resolver> {
        let (commands, child_end) = UnixDatagram::pair()?;
        commands.set_write_timeout(Some(SEND_TIMEOUT))?;
        let settings =
            Settings { directory: instances_file, gateway, parent: std::process::id().cast_signed() };
        let mut command = runtime.daemon_command(json!({DAEMON: serde_json::to_value(settings)?}))?;
        // Unlinking the log tells an earlier resolver to exit. It fails if there was none.
        let _ = fs::remove_file(log);
        let process = command
            .stdin(OwnedFd::from(child_end))
            .stdout(Stdio::null())
            .stderr(File::create(log)?)
            .spawn()?;
        Ok(Resolver { process, commands })
    }

    pub(super) fn send(&self, command: &Command, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(descriptors));
        }
        let text = serde_json::to_vec(command)?;
        retry_on_intr(|| sendmsg(&self.commands, &[IoSlice::new(&text)], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    pub(super) fn kill(mut self) {
        // It may have exited by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Reads the file with the instances.
pub(super) fn load(path: &Path) -> Option<Directory> {
    link::Services::decode(&*fs::read(path).ok()?).ok().map(Directory::from_snapshot)
}

/// The next command that waits on standard input.
fn receive(buffer: &mut [u8]) -> Option<(Command, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let length =
        recvmsg(io::stdin(), &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::DONTWAIT).ok()?.bytes;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Some((serde_json::from_slice(&buffer[..length]).ok()?, descriptors))
}

/// Waits for a command or a query. Returns the clients that have one.
fn wait(clients: &BTreeMap<String, Arc<Client>>) -> io::Result<Vec<Arc<Client>>> {
    let commands = io::stdin();
    let sockets = clients.values().flat_map(|client| client.sockets()).chain([commands.as_fd()]);
    let mut polled: Vec<_> = sockets.map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN)).collect();
    let timeout = Timespec::try_from(CHECK_INTERVAL).map_err(io::Error::other)?;
    retry_on_intr(|| poll(&mut polled, Some(&timeout)))?;
    // `polled` has two sockets for each client, in the same order.
    let ready = clients
        .values()
        .zip(polled.chunks(2))
        .filter(|(_, sockets)| sockets.iter().any(|socket| !socket.revents().is_empty()));
    Ok(ready.map(|(client, _)| client.clone()).collect())
}

/// Runs the process until it is no longer needed.
pub(crate) fn run(settings: Value) -> io::Result<()> {
    let settings: Settings = serde_json::from_value(settings)?;
    rustix::thread::set_name(c"tepui-resolver")?;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let log = File::from(io::stderr().as_fd().try_clone_to_owned()?);

    let directory = Arc::new(Mutex::new(Directory::default()));
    let mut clients = BTreeMap::new();
    let mut buffer = vec![0; MAX_MESSAGE];
    let mut is_outdated = true;
    let mut last_check = Instant::now();
    loop {
        let ready = wait(&clients)?;
        while let Some((command, descriptors)) = receive(&mut buffer) {
            match command {
                Command::Add(id, member) => {
                    drop(clients.insert(id, Client::new(member, descriptors, directory.clone())?));
                }
                Command::Remove(id) => drop(clients.remove(&id)),
                Command::Reload => is_outdated = true,
            }
        }

        if std::mem::take(&mut is_outdated) {
            *lock(&directory) = load(&settings.directory).unwrap_or_default();
        }
        ready.iter().for_each(|client| client.serve(&mut buffer));

        if last_check.elapsed() >= CHECK_INTERVAL {
            last_check = Instant::now();
            let is_needed =
                getppid() == Pid::from_raw(settings.parent) || settings.gateway.is_some_and(may_exist);
            // The log has no link once a newer resolver, or the agent, has removed it.
            if !is_needed || log.metadata()?.nlink() == 0 {
                break;
            }
        }
    }

    // Only open queries keep a client, and with it the directory.
    drop(clients);
    wait_until(DRAIN_TIMEOUT, || (Arc::strong_count(&directory) == 1).then_some(()));
    Ok(())
}
