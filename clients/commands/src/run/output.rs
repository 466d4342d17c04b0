//! Copies output files of a sandbox, through the agent's HTTP API, to standard output and error.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::Context as _;
use client::Sandbox;
use command_line::print;
use http::StatusCode;
use locking::lock;
use model::sandbox::FILES;
use tokio::sync::watch;
use tokio::time::Instant;

/// Shortest interval between reads of a file whose agent doesn't wait for output. The interval grows while the file is
/// idle, because each read costs processor time of the master and the agent.
const MIN_PAUSE: Duration = Duration::from_millis(150);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The average interval between the reads that follow a wait, over all tasks. It bounds the cost of busy ones.
const WAKE_INTERVAL: Duration = Duration::from_millis(10);
/// So many reads may follow each other at once.
const WAKE_BURST: u32 = 10;
/// Timeout for the agent after the task has terminated; then the rest of the output is given up.
const AGENT_TIMEOUT: Duration = Duration::from_secs(20);
/// After this time without an answer, a follower says so. Otherwise a dead host looks like a quiet service.
const SILENCE_DELAY: Duration = Duration::from_secs(10);
/// How long refusals are retried, since servers and agents learn of changes at different times.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Error message if our standard output or error fails.
pub const WRITE_ERROR: &str = "cannot write the task's output";

/// Output that is copied in steps.
pub trait OutputCopy {
    /// Whether the copy fails with [`AccessLost`]. `tepui run` learns of that from its subscription instead.
    const REPORTS_LOST_ACCESS: bool = false;

    /// Reads new output. Returns false if there is none.
    async fn read(&mut self) -> anyhow::Result<bool>;
    /// Writes the output that was read.
    async fn write(&mut self) -> anyhow::Result<()>;
    /// Writes the output that was buffered until the end.
    async fn finish(&mut self) -> anyhow::Result<()>;
    /// The file that is being read, and the offset in it.
    fn position(&self) -> (&'static str, u64);
    /// The sandbox, and the sizes up to which the followed files have been read.
    fn followed(&self) -> (&Sandbox, [Option<u64>; 2]);
    /// Whether the last read has reached the end of each file.
    fn is_at_end(&self) -> bool;
    /// Whether future output isn't wanted, so that the copy ends as if the task had.
    fn is_over(&self) -> bool {
        false
    }
}

/// Copies output until `ended` is true and all of it has been read. Fails if standard output fails, or if the agent
/// stays unreachable after the task's end.
pub async fn copy_to_end<C: OutputCopy>(mut copy: C, mut ended: watch::Receiver<bool>) -> anyhow::Result<()> {
    let (mut last_data, mut failing_since) = (Instant::now(), None);
    let mut was_allowed = false;
    let mut silence = Silence::default();
    let mut refused_since: Option<Instant> = None;
    let (mut can_wait, mut was_woken) = (true, false);

    loop {
        let has_task_ended = *ended.borrow_and_update() || copy.is_over();
        let read_began = Instant::now();
        let read = copy.read().await;
        was_allowed |= read.is_ok();
        if C::REPORTS_LOST_ACCESS {
            silence.report(&read, read_began);
        }
        // A refusal means lost access only if an earlier read has succeeded.
        let is_refused = C::REPORTS_LOST_ACCESS && was_allowed && read.as_ref().is_err_and(is_refusal);
        refused_since = is_refused.then_some(refused_since.unwrap_or(read_began));

        // Without the pause, a wait that disagrees with the read would spin.
        let should_wait =
            can_wait && !has_task_ended && read.as_ref().is_ok_and(|has_data| *has_data || !was_woken);
        match read {
            Err(error) if refused_since.is_some_and(|since| since.elapsed() > REFUSAL_TIMEOUT) => {
                tracing::debug!(error = %format!("{error:#}"), "output is refused");
                return Err(AccessLost.into());
            }
            Ok(true) => {
                copy.write().await?;
                (last_data, failing_since) = (Instant::now(), None);
                if !should_wait || !copy.is_at_end() {
                    was_woken = false;
                    continue;
                }
            }
            Ok(false) if has_task_ended => return copy.finish().await,
            Ok(false) => failing_since = None,
            Err(error) if has_task_ended => {
                let since = *failing_since.get_or_insert(read_began);
                if since.elapsed() > AGENT_TIMEOUT {
                    let (file, offset) = copy.position();
                    let message = format!(
                        "the rest of the task's {file} (from byte {offset}) could not be read from its agent"
                    );
                    return Err(error.context(message));
                }
            }
            Err(error) => tracing::debug!(error = %format!("{error:#}"), "output can't be read now"),
        }

        let pause = if has_task_ended || is_refused { MIN_PAUSE } else { pause_after(last_data.elapsed()) };
        let (sandbox, sizes) = copy.followed();
        let news = async {
            let deadline = Instant::now() + pause;
            // The next read reports what has failed.
            let waited = if should_wait { client::decoration(sandbox.wait(sizes).await) } else { None };
            can_wait &= waited != Some(None);
            let has_news = waited == Some(Some(true));
            tokio::time::sleep_until(if has_news { next_wake() } else { deadline }).await;
            has_news
        };
        was_woken = tokio::select! {
            has_news = Box::pin(news) => has_news,
            () = wait(&mut ended, has_task_ended) => false,
        };
    }
}

/// A row of failed reads.
#[derive(Default)]
struct Silence {
    since: Option<Instant>,
    is_reported: bool,
}

impl Silence {
    fn report(&mut self, read: &anyhow::Result<bool>, began: Instant) {
        let Err(error) = read else {
            *self = Silence::default();
            return;
        };
        if !self.is_reported && self.since.get_or_insert(began).elapsed() >= SILENCE_DELAY {
            self.is_reported = true;
            print::note(format_args!(
                "tepui: warning: still trying to read the output of an instance: {error:#}"
            ));
        }
    }
}

/// Takes the next turn to read after a wait.
fn next_wake() -> Instant {
    static NEXT: Mutex<Option<Instant>> = Mutex::new(None);

    let now = Instant::now();
    let mut next = lock(&NEXT);
    let turn = next.map_or(now, |next| next.max(now));
    *next = Some(turn + WAKE_INTERVAL);
    turn.checked_sub(WAKE_INTERVAL * WAKE_BURST).unwrap_or(now)
}

/// The user could read the output before, but is refused now.
#[derive(Debug, thiserror::Error)]
#[error("your access to the output has been revoked, or has expired")]
pub struct AccessLost;

fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<client::Error>(),
        Some(client::Error::Refused { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. })
    )
}

/// Log rotation has removed output before it was copied.
#[derive(Debug, thiserror::Error)]
#[error(
    "{bytes} bytes of {file} are missing: the task wrote faster than they were read, and log rotation removed them. \
     Keep more with -e CONTAINER_LOGGER_MAX_{}_SIZE=10GB",
    .file.to_uppercase()
)]
pub struct IncompleteOutput {
    file: &'static str,
    bytes: u64,
}

/// Reports a gap in the output. `label` names the task among several.
pub fn note_removed(label: &str, file: &str, bytes: u64) {
    print::note(format!("{label}log rotation has removed {} of {file}", print::bytes(bytes)));
}

/// Copies one file unchanged.
struct FileCopy {
    sandbox: Sandbox,
    /// `stdout` or `stderr`.
    file: &'static str,
    offset: u64,
    data: Vec<u8>,
    /// Bytes that were rotated away before they were copied.
    removed: u64,
    is_at_end: bool,
}

impl OutputCopy for FileCopy {
    async fn read(&mut self) -> anyhow::Result<bool> {
        let chunk = self.sandbox.read(self.file, self.offset).await?;
        if chunk.removed > 0 {
            note_removed("", self.file, chunk.removed);
        }
        self.data = chunk.data;
        self.removed += chunk.removed;
        self.offset += chunk.removed + self.data.len() as u64;
        self.is_at_end = chunk.size == Some(self.offset);
        Ok(!self.data.is_empty() || chunk.removed > 0)
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        let data = std::mem::take(&mut self.data);
        print::output(data, self.file == "stderr").await.context(WRITE_ERROR)
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        anyhow::ensure!(self.removed == 0, IncompleteOutput { file: self.file, bytes: self.removed });
        Ok(())
    }

    fn position(&self) -> (&'static str, u64) {
        (self.file, self.offset)
    }

    fn followed(&self) -> (&Sandbox, [Option<u64>; 2]) {
        (&self.sandbox, FILES.map(|file| (file == self.file).then_some(self.offset)))
    }

    fn is_at_end(&self) -> bool {
        self.is_at_end
    }
}

/// Copies `stdout` or `stderr` of the sandbox from `offset` on to our stream of that name. Ends when `ended` is true and
/// all of it has been read, and fails then if a part was missing.
pub async fn follow(
    sandbox: Sandbox,
    file: &'static str,
    offset: u64,
    ended: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    copy_to_end(FileCopy { sandbox, file, offset, data: Vec::new(), removed: 0, is_at_end: false }, ended)
        .await
}

/// The next pause between reads of a file that has been idle for this time.
fn pause_after(idle: Duration) -> Duration {
    (idle / 8).clamp(MIN_PAUSE, MAX_PAUSE)
}

/// Waits until `ended` changes. Never returns if the task has ended already, or if the sender is dropped.
async fn wait(ended: &mut watch::Receiver<bool>, has_ended: bool) {
    if has_ended || ended.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_files_are_polled_less_often() {
        let pauses = [0, 1, 4, 60].map(|seconds| pause_after(Duration::from_secs(seconds)).as_millis());
        assert_eq!(pauses, [150, 150, 500, 2000]);
    }
}
