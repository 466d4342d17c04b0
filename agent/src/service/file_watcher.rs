//! Watches files for changes with inotify. The kernel limits the watchers of a user, so callers also poll.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) struct FileWatcher(AsyncFd<OwnedFd>);

impl FileWatcher {
    // The descriptor is owned and stays open as long as this; the newer function needs `unsafe`.
    #[allow(deprecated)]
    pub fn new() -> Option<FileWatcher> {
        let watcher = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        AsyncFd::with_interest(watcher, Interest::READABLE).ok().map(FileWatcher)
    }

    /// Watches the file that has the name now, from its next change on.
    /// A symbolic link is not followed.
    pub fn watch(&self, path: &Path, events: WatchFlags) {
        // The file may not exist yet.
        let _ = inotify::add_watch(self.0.get_ref(), path, events | WatchFlags::DONT_FOLLOW);
    }

    /// Closes it on another thread, since the kernel takes milliseconds for that.
    pub fn close(self) {
        let descriptor = self.0.into_inner();
        drop(background::spawn_blocking(move || drop(descriptor)));
    }

    /// Waits for an event. The caller finds out what has changed.
    pub async fn next(&self) {
        let mut events = [0_u8; 4096];
        let read_events = |watcher: &OwnedFd| Ok(rustix::io::read(watcher, &mut events)?);
        let _ = self.0.async_io(Interest::READABLE, read_events).await;
    }
}
