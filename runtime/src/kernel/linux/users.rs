//! Creates user namespaces, and other namespaces that belong to them.
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use rustix::process::{Pid, PidfdFlags, WaitOptions, pidfd_open, waitpid};

use super::{check, create_namespaces, exit_immediately};
use crate::spec::IdRange;

/// Creates a user namespace with these ids. The caller stays outside and keeps its privileges, but joins new namespaces
/// of the other `kinds` (at least one) that belong to it. So it can still mount the file systems of these namespaces.
/// The process must have one thread.
pub(crate) fn user_namespace(ids: IdRange, kinds: CloneFlags) -> io::Result<OwnedFd> {
    create(&format!("0 {} {}", ids.base, ids.length), kinds)
}

/// Creates a user namespace that only serves as the id map of mounts. It maps ids as [`user_namespace`] does, except
/// that the container's root is stored as the first id of the range, and that the id 0 on disk is unmapped.
pub(crate) fn id_map_without_root(ids: IdRange) -> io::Result<OwnedFd> {
    let IdRange { base, length } = ids;
    // Each line of a map is: first id on disk, first id as seen through the mount, count.
    let mut map = format!("{base} {base} 1");
    // The ranges of a map must not overlap.
    let other_id_count = length.min(base) - 1;
    if other_id_count > 0 {
        map.push_str(&format!("\n1 {} {other_id_count}", base + 1));
    }
    create(&map, CloneFlags::empty())
}

/// Creates a user namespace with an id map, through a short-lived child process, and joins its namespaces of `kinds`.
fn create(map: &str, kinds: CloneFlags) -> io::Result<OwnedFd> {
    let (mut parent_end, child_end) = UnixStream::pair()?;
    // SAFETY: one thread, so the child may use all of this process; it leaves by _exit.
    let child = check(unsafe { libc::fork() })?;
    if child == 0 {
        drop(parent_end);
        // On an error the closed socket informs the parent.
        let _ = create_in_child(child_end, kinds);
        exit_immediately(0);
    }
    drop(child_end);
    let child = Pid::from_raw(child);
    let joined = join_namespaces(&mut parent_end, child, map, kinds);
    // The child exits now; the descriptor keeps the namespace alive.
    drop(parent_end);
    let _ = rustix::io::retry_on_intr(|| waitpid(child, WaitOptions::empty()));
    joined
}

/// Creates the namespaces in the child, which stays in them until the parent has joined.
fn create_in_child(mut parent: UnixStream, kinds: CloneFlags) -> io::Result<()> {
    let entered = unshare(CloneFlags::CLONE_NEWUSER).map_err(io::Error::from);
    send_result(&mut parent, entered.and_then(|()| own_number()))?;
    // Wait until the parent has written the id maps.
    parent.read_exact(&mut [0])?;
    // The user namespace has ids now, and its root must own the other namespaces.
    let created = become_root().and_then(|()| create_namespaces(kinds));
    send_result(&mut parent, created.map(|()| 0))?;
    // Stay until the parent closes the socket.
    parent.read(&mut [0]).map(drop)
}

/// Maps the ids of the child's user namespace, and joins its other namespaces.
fn join_namespaces(
    child: &mut UnixStream,
    pid: Option<Pid>,
    map: &str,
    kinds: CloneFlags,
) -> io::Result<OwnedFd> {
    let proc_pid = receive_result(child)?;
    for file in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{proc_pid}/{file}"), map)?;
    }
    let user_namespace = File::open(format!("/proc/{proc_pid}/ns/user"))?;
    if kinds.is_empty() {
        return Ok(user_namespace.into());
    }
    // Tell the child that the maps are written, and wait until it has created the other namespaces.
    child.write_all(&[0])?;
    receive_result(child)?;
    let pid = pid.ok_or(io::ErrorKind::InvalidData)?;
    setns(pidfd_open(pid, PidfdFlags::empty())?, kinds)?;
    Ok(user_namespace.into())
}

/// This process' pid in `/proc`, which may belong to another pid namespace.
fn own_number() -> io::Result<i32> {
    let link = fs::read_link("/proc/self")?;
    let number = link.to_str().and_then(|number| number.parse().ok());
    number.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Sends a number, or an error as a negative one.
fn send_result(to: &mut UnixStream, result: io::Result<i32>) -> io::Result<()> {
    let number = result.unwrap_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO));
    to.write_all(&number.to_ne_bytes())
}

fn receive_result(from: &mut UnixStream) -> io::Result<i32> {
    let mut bytes = [0; 4];
    from.read_exact(&mut bytes)?;
    match i32::from_ne_bytes(bytes) {
        error @ ..0 => Err(io::Error::from_raw_os_error(-error)),
        number => Ok(number),
    }
}

/// Sets the calling process' supplementary groups. The process must have one thread.
pub(crate) fn set_groups(groups: &[u32]) -> io::Result<()> {
    let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
    Ok(setgroups(&groups)?)
}

/// Moves the calling process into a user namespace, as its root. The process must have one thread.
pub(crate) fn enter_user_namespace(namespace: impl AsFd) -> io::Result<()> {
    setns(namespace, CloneFlags::CLONE_NEWUSER)?;
    become_root()
}

fn become_root() -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(0), Gid::from_raw(0));
    setresgid(gid, gid, gid)?;
    setresuid(uid, uid, uid)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// Returns a child's view of itself; the child may enter namespaces that its parent must not enter.
    fn in_child(act: impl FnOnce() -> io::Result<String>) -> String {
        let (mut reader, mut writer) = io::pipe().unwrap();
        // SAFETY: the child does what follows with its one thread, and leaves by _exit.
        let child = check(unsafe { libc::fork() }).unwrap();
        if child == 0 {
            drop(reader);
            let text = act().unwrap_or_else(|error| error.to_string());
            let _ = writer.write_all(text.as_bytes());
            exit_immediately(0);
        }
        drop(writer);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        waitpid(Pid::from_raw(child), WaitOptions::empty()).unwrap();
        text
    }

    #[test]
    #[ignore = "needs root"]
    fn namespaces_are_joined_without_their_user_namespace() {
        testkit::require_root();
        let seen = in_child(|| {
            let file =
                |name: &str| Ok::<u64, io::Error>(fs::metadata(format!("/proc/self/ns/{name}"))?.ino());
            let before = [file("user")?, file("ipc")?, file("net")?, file("uts")?];
            let kinds = CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWNET;
            let users = user_namespace(IdRange { base: 300_000, length: 10 }, kinds)?;
            let after = [file("user")?, file("ipc")?, file("net")?, file("uts")?];
            let changed = [0, 1, 2, 3].map(|at| before[at] != after[at]);
            enter_user_namespace(&users)?;
            let map = fs::read_to_string("/proc/self/uid_map")?;
            let status = fs::read_to_string("/proc/self/status")?;
            let ids: Vec<&str> = status.lines().filter(|line| line.starts_with("Uid")).collect();
            // Root of the user namespace can change settings of the network namespace that belongs to it.
            fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
            Ok(format!("{changed:?} {map} {ids:?} {}", file("user")? == users_number(&users)?))
        });
        let words: Vec<&str> = seen.split_whitespace().collect();
        assert_eq!(words.join(" "), "[false, true, true, false] 0 300000 10 [\"Uid:\\t0\\t0\\t0\\t0\"] true");
    }

    fn users_number(users: &OwnedFd) -> io::Result<u64> {
        Ok(rustix::fs::fstat(users)?.st_ino)
    }
}
