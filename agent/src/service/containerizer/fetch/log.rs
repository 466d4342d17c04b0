//! The fetcher's log in `stderr` of the task's sandbox, where users look first.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use images::DownloadEvent;
use locking::lock;
use model::size::rounded_bytes;

/// Interval between lines about the progress of a download.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The log of one fetch.
pub(super) struct Log {
    stderr: File,
    last_line: Mutex<Instant>,
}

impl Log {
    /// Creates `stdout` and `stderr` before the task starts. Mesos: both exist from now on.
    pub(super) fn open(sandbox: &Path) -> io::Result<Log> {
        let open = |name: &str| {
            // Exclusive, since the parent of a nested container may have put a symlink there.
            let file = OpenOptions::new().append(true).create_new(true).open(sandbox.join(name))?;
            // Independent of the umask.
            file.set_permissions(Permissions::from_mode(0o644)).map(|()| file)
        };
        open("stdout")?;
        Ok(Log { stderr: open("stderr")?, last_line: Mutex::new(Instant::now()) })
    }

    /// Adds a line. Errors are ignored: on a full disk the fetch itself fails with a message.
    pub(super) fn write(&self, line: &str) {
        let _ = (&self.stderr).write_all(format!("{line}\n").as_bytes());
        *lock(&self.last_line) = Instant::now();
    }

    /// Logs the progress of a download at intervals, and each retry.
    pub(super) fn download_event(&self, event: &DownloadEvent<'_>) {
        match event {
            DownloadEvent::Retry { error, pause } => {
                let why = model::error_chain(*error);
                self.write(&format!("Trying again in {:.1} s: {why}", pause.as_secs_f64()));
            }
            DownloadEvent::Progress { got, total } => {
                if lock(&self.last_line).elapsed() >= PROGRESS_INTERVAL {
                    let total_suffix =
                        total.map(|total| format!(" of {}", rounded_bytes(total))).unwrap_or_default();
                    self.write(&format!("Downloaded {}{total_suffix}", rounded_bytes(*got)));
                }
            }
        }
    }
}
