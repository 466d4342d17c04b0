//! Determines whether a keeper runs or is being started, through locks on its log.
//!
//! The socket isn't sufficient: a clone of the keeper briefly holds the listening socket too, so a caller could connect
//! to a dead keeper. A record lock belongs to one process, is not inherited, and is released when that exits. The
//! keeper holds one on the log's first byte.
//!
//! Before the keeper exists, its caller holds an open file description lock on the second byte. This lock belongs to
//! the open log itself, which the keeper inherits. So from the log's creation until the keeper's own lock the log is
//! always locked, even if one of the two processes exits in between.
use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use rustix::event::{Timespec, poll};

/// Polling interval.
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 3_000_000 };

/// The byte with the keeper's own lock.
const ALIVE_BYTE: i64 = 0;
/// The byte that is locked while a keeper starts.
const START_BYTE: i64 = 1;

/// Describes a lock of this kind on one byte, for `fcntl`.
fn lock(kind: libc::c_int, byte: i64) -> libc::flock {
    libc::flock {
        l_type: i16::try_from(kind).expect("a small constant"),
        l_whence: i16::try_from(libc::SEEK_SET).expect("a small constant"),
        l_start: byte,
        l_len: 1,
        l_pid: 0,
    }
}

/// Locks a new log before its keeper is started. (Public for the test program only.)
///
/// # Errors
/// The log is locked already, or the file system doesn't support locks.
pub fn mark_starting(log: impl AsFd) -> io::Result<()> {
    fcntl(log, FcntlArg::F_OFD_SETLK(&lock(libc::F_WRLCK, START_BYTE)))?;
    Ok(())
}

/// Takes the keeper's lock until this process exits, and releases the caller's. `log` and its duplicates must
/// stay open, and no other descriptor of the file may be closed.
pub(crate) fn mark_alive(log: impl AsFd) -> io::Result<()> {
    let log = log.as_fd();
    fcntl(log, FcntlArg::F_SETLK(&lock(libc::F_WRLCK, ALIVE_BYTE)))?;
    fcntl(log, FcntlArg::F_OFD_SETLK(&lock(libc::F_UNLCK, START_BYTE)))?;
    Ok(())
}

/// State of a keeper, derived from the locks on its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeeperState {
    /// It is being started, or its start is being aborted.
    Starting,
    /// It runs, with this pid.
    Running(i32),
    /// It doesn't run, and won't be started.
    Gone,
}

/// The state of the keeper whose log is at `path`.
pub(crate) fn keeper_state(path: &Path) -> KeeperState {
    let Ok(file) = OpenOptions::new().read(true).write(true).open(path) else { return KeeperState::Gone };
    // Query the start lock first, as the keeper takes the alive lock before it releases the start lock.
    let (mut start, mut alive) = (lock(libc::F_WRLCK, START_BYTE), lock(libc::F_WRLCK, ALIVE_BYTE));
    let queried = fcntl(&file, FcntlArg::F_OFD_GETLK(&mut start))
        .and_then(|_| fcntl(&file, FcntlArg::F_GETLK(&mut alive)));
    // A query overwrites its argument with the conflicting lock, or with `F_UNLCK` if there is none.
    let is_held = |lock: &libc::flock| queried.is_ok() && i32::from(lock.l_type) != libc::F_UNLCK;
    match (is_held(&alive), is_held(&start)) {
        (true, _) => KeeperState::Running(alive.l_pid),
        (false, true) => KeeperState::Starting,
        (false, false) => KeeperState::Gone,
    }
}

/// Polls `done` until it returns a value, for at most `timeout`.
pub fn wait_until<T>(timeout: Duration, mut done: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(value) = done() {
            return Some(value);
        }
        if Instant::now() >= deadline {
            return None;
        }
        // A `poll` without descriptors sleeps.
        let _ = poll(&mut [], Some(&POLL_INTERVAL));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn a_log_is_locked_until_its_keeper_has_started() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        assert_eq!(keeper_state(&path), KeeperState::Gone, "no log");
        let log = File::create(&path).unwrap();
        assert_eq!(keeper_state(&path), KeeperState::Gone);
        mark_starting(&log).unwrap();
        assert_eq!(keeper_state(&path), KeeperState::Starting);
        // A duplicate shares the lock: it stays when the caller exits but its child has the log open.
        let inherited = log.try_clone().unwrap();
        drop(log);
        assert_eq!(keeper_state(&path), KeeperState::Starting);
        // A process doesn't see its own locks; the container tests check that other processes see them.
        mark_alive(&inherited).unwrap();
        assert_eq!(keeper_state(&path), KeeperState::Gone);
        let again = File::create(&path).unwrap();
        mark_starting(&again).unwrap();
        drop(again);
        assert_eq!(keeper_state(&path), KeeperState::Gone, "a caller that ended before it started a keeper");
    }

    #[test]
    fn waiting_ends_with_the_condition_or_the_timeout() {
        let mut calls = 0;
        let third = wait_until(testkit::timeout_secs(60), || {
            calls += 1;
            (calls == 3).then_some(calls)
        });
        assert_eq!(third, Some(3));
        assert_eq!(wait_until(Duration::from_millis(10), || None::<()>), None);
    }
}
