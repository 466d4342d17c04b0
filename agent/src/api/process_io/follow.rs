//! Follows a task's output: reads `stdout` and `stderr` in its sandbox as they grow.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use background::spawn_blocking;
use rustix::fs::inotify::WatchFlags;
use serving::files::{self, AttachedPath, AttachedPaths, ResolvedPath};
use tokio::sync::mpsc;
use wire::query::Query;

use crate::service::Output;
use crate::service::file_watcher::FileWatcher;

/// Bytes that are read at once.
const CHUNK_SIZE: usize = 64 << 10;
/// How long to wait after a change, so that small changes are sent together.
const BATCH_DELAY: Duration = Duration::from_millis(2);
/// Poll interval of the files without inotify.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for an inotify event, after which the files are read in any case.
const MAX_INOTIFY_WAIT: Duration = Duration::from_secs(1);

/// Offsets in `stdout` and `stderr` at which to begin; without a number, at the end of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Offsets([Option<u64>; 2]);

impl Offsets {
    pub(super) fn read(query: &Query) -> Result<Offsets, String> {
        let number = |name: &str| match query.get(name) {
            None => Ok(None),
            Some(text) => text.parse().map(Some).map_err(|_| format!("Expecting '{name}' to be an offset")),
        };
        Ok(Offsets([number("stdout")?, number("stderr")?]))
    }
}

/// Readers of a task's `stdout` and `stderr`.
pub(super) struct TaskOutput([FollowedFile; 2]);

/// A file that grows, and that rotation may replace with a new one.
struct FollowedFile {
    /// Gives access to the file's directory only.
    attached: AttachedPaths,
    path: PathBuf,
    is_error: bool,
    file: Option<File>,
    offset: u64,
    /// Whether rotation has removed the output at the offset.
    has_gap: bool,
}

impl TaskOutput {
    /// Opens both files at the requested offsets. A file that doesn't exist yet is opened by a later read.
    pub(super) fn open(sandbox: AttachedPath, Offsets(offsets): Offsets) -> TaskOutput {
        let open = |name: &str, is_error, from: Option<u64>| {
            let attached = AttachedPaths::from([("/sandbox".to_owned(), sandbox.clone())]);
            let path = sandbox.path().join(name);
            let mut followed =
                FollowedFile { attached, path, is_error, file: None, offset: 0, has_gap: false };
            followed.file = followed.open();
            // For a rotated log, a read of zero bytes resolves the start offset.
            if let Some(Ok(chunk)) = followed.rotated().map(|path| path.next_chunk(from, Some(0))) {
                followed.offset = chunk.offset;
                return followed;
            }
            let size = followed.file.as_ref().map_or(0, size);
            // An offset beyond the end belongs to an earlier, rotated file.
            followed.offset = from.map_or(size, |from| if from > size { 0 } else { from });
            followed
        };
        TaskOutput([open("stdout", false, offsets[0]), open("stderr", true, offsets[1])])
    }

    /// The current offsets, for [`wire::media::OUTPUT_OFFSETS`].
    pub(super) fn offsets(&self) -> String {
        let [stdout, stderr] = &self.0;
        format!("{} {}", stdout.offset, stderr.offset)
    }

    /// Reads the output since the last call.
    fn read(&mut self) -> Vec<Output> {
        let read = |followed: &mut FollowedFile| Output {
            is_error: followed.is_error,
            data: followed.read().into(),
        };
        self.0.iter_mut().map(read).filter(|output| !output.data.is_empty()).collect()
    }
}

fn size(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

impl FollowedFile {
    /// Opens the file that has the name now. A task may replace it with anything, so only a regular file in its sandbox
    /// is accepted.
    fn open(&self) -> Option<File> {
        self.resolve()?.file().ok().map(|(file, _)| file)
    }

    fn resolve(&self) -> Option<ResolvedPath> {
        let name = self.path.file_name()?.to_str()?;
        files::find(&self.attached, &format!("/sandbox/{name}")).ok()
    }

    /// The resolved path, if the file has been rotated in the mode that keeps offsets. Call this after opening the file,
    /// or the first rotation may be missed.
    fn rotated(&self) -> Option<ResolvedPath> {
        self.resolve().filter(ResolvedPath::is_rotated)
    }

    /// Reads the next chunk of a rotated log. Returns nothing and sets `has_gap` if the data at the offset is gone.
    fn read_rotated(&mut self, path: &ResolvedPath) -> Vec<u8> {
        self.file = None;
        let Ok(chunk) = path.next_chunk(Some(self.offset), None) else { return Vec::new() };
        self.has_gap = chunk.offset > self.offset;
        if self.has_gap {
            return Vec::new();
        }
        self.offset = chunk.size.min(chunk.offset + chunk.data.len() as u64);
        chunk.data
    }

    /// Reads the next chunk. If the file was replaced, the old one is read to its end before switching to the new one.
    fn read(&mut self) -> Vec<u8> {
        let identity = |file: &File| file.metadata().map(|about| (about.dev(), about.ino())).ok();
        let open_identity = self.file.as_ref().and_then(identity);
        // Open the replacement before reading the rest of the old file: once it exists, the old file no longer grows.
        let replacement = self.open().filter(|file| identity(file) != open_identity);
        if let Some(path) = self.rotated() {
            return self.read_rotated(&path);
        }
        let rest = self.read_open();
        match replacement {
            Some(replacement) if rest.is_empty() => {
                (self.file, self.offset) = (Some(replacement), 0);
                self.read_open()
            }
            _ => rest,
        }
    }

    /// Reads the next chunk of the file that is already open. The result is empty at its end, and on errors.
    fn read_open(&mut self) -> Vec<u8> {
        let Some(file) = &self.file else { return Vec::new() };
        if size(file) < self.offset {
            // The file was truncated.
            self.offset = 0;
        }
        let mut chunk = vec![0; CHUNK_SIZE];
        let length = file.read_at(&mut chunk, self.offset).unwrap_or(0);
        chunk.truncate(length);
        self.offset += chunk.len() as u64;
        chunk
    }
}

/// Waits until the files may have changed: for an inotify event, or for the poll interval if there is no watcher.
async fn next_change(watcher: Option<&FileWatcher>) {
    let Some(watcher) = watcher else { return tokio::time::sleep(POLL_INTERVAL).await };
    let _ = tokio::time::timeout(MAX_INOTIFY_WAIT, watcher.next()).await;
    tokio::time::sleep(BATCH_DELAY).await;
}

/// Sends a task's output until the task has terminated and all is read, or the client has left. If rotation
/// overtakes the client, `close_connection` is called: lost output must not look like the end of the stream.
pub(super) async fn follow(
    mut output: TaskOutput,
    ended: impl Future<Output = ()>,
    client: mpsc::Sender<Output>,
    close_connection: impl FnOnce(),
) {
    let mut ended = pin!(ended);
    let watcher = FileWatcher::new();
    let mut has_task_ended = false;

    loop {
        // Watch the paths in each round, since rotation may have replaced the files.
        for followed in &output.0 {
            if let Some(watcher) = &watcher {
                watcher.watch(&followed.path, WatchFlags::MODIFY | WatchFlags::MOVE_SELF);
            }
        }

        let reading = spawn_blocking(move || {
            let pieces = output.read();
            (output, pieces)
        });
        // Fails only when the agent stops.
        let Ok((returned_output, pieces)) = reading.await else { return };
        output = returned_output;

        let is_idle = pieces.is_empty();
        for piece in pieces {
            if client.send(piece).await.is_err() {
                return;
            }
        }

        if output.0.iter().any(|followed| followed.has_gap) {
            close_connection();
            return client.closed().await;
        }

        // This read began after the task's exit, so no output is left.
        if is_idle && has_task_ended {
            return;
        }
        if is_idle {
            tokio::select! {
                () = &mut ended => has_task_ended = true,
                () = next_change(watcher.as_ref()) => {}
                () = client.closed() => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn log_offsets_are_parsed_from_the_query() {
        let read = |text: &str| Offsets::read(&Query::parse(text));
        assert_eq!(read(""), Ok(Offsets([None, None])));
        assert_eq!(read("stdout=0&stderr=12"), Ok(Offsets([Some(0), Some(12)])));
        assert!(read("stdout=x").unwrap_err().contains("stdout"));
        assert!(read("stderr=-1").is_err());
    }

    fn texts(output: &mut TaskOutput) -> Vec<String> {
        let text = |part: Output| {
            format!("{}{}", if part.is_error { "!" } else { "" }, String::from_utf8_lossy(&part.data))
        };
        output.read().into_iter().map(text).collect()
    }

    #[test]
    fn following_a_file_survives_growth_rotation_and_truncation() {
        let sandbox = tempfile::tempdir().unwrap();
        let (stdout, stderr) = (sandbox.path().join("stdout"), sandbox.path().join("stderr"));
        fs::write(&stdout, "old").unwrap();
        let open = |offsets| TaskOutput::open(sandbox.path().to_owned().into(), Offsets(offsets));
        assert_eq!(open([Some(1), Some(0)]).offsets(), "1 0");
        assert_eq!(texts(&mut open([Some(1), Some(0)])), ["ld"]);
        assert_eq!(texts(&mut open([Some(9), None])), ["old"]);
        let mut output = open([None, None]);
        assert_eq!(texts(&mut output), Vec::<String>::new());
        fs::write(&stderr, "e").unwrap();
        let mut file = File::options().append(true).open(&stdout).unwrap();
        file.write_all(b"new").unwrap();
        assert_eq!(texts(&mut output), ["new", "!e"]);
        // The last output of a rotated file comes before that of the next one.
        file.write_all(b"last").unwrap();
        fs::rename(&stdout, sandbox.path().join("stdout.1")).unwrap();
        fs::write(&stdout, "first").unwrap();
        assert_eq!(texts(&mut output), ["last"]);
        assert_eq!(texts(&mut output), ["first"]);
        fs::write(&stdout, "cut").unwrap();
        assert_eq!(texts(&mut output), ["cut"]);
        // Anything else that the task puts in their place is not followed.
        fs::remove_file(&stdout).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", &stdout).unwrap();
        assert_eq!(texts(&mut output), Vec::<String>::new());
    }

    #[tokio::test]
    async fn remaining_output_is_read_after_the_container_exits() {
        let sandbox = tempfile::tempdir().unwrap();
        let (client, mut pieces) = mpsc::channel(1);
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let output = TaskOutput::open(sandbox.path().to_owned().into(), Offsets([None, None]));
        let following = tokio::spawn(follow(output, async { drop(ended.await) }, client, || ()));
        fs::write(sandbox.path().join("stdout"), "one").unwrap();
        assert_eq!(pieces.recv().await.unwrap().data, "one");
        let mut file = File::options().append(true).open(sandbox.path().join("stdout")).unwrap();
        file.write_all(b"two").unwrap();
        end.send(()).unwrap();
        assert_eq!(pieces.recv().await.unwrap().data, "two");
        assert_eq!(pieces.recv().await, None);
        following.await.unwrap();
    }
}
