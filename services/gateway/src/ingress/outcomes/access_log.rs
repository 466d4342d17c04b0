//! The access log. Requests only queue their lines, and a background task writes them. Lines that don't fit into the
//! queue, or can't be written, are dropped and counted.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use model::flags::BadFlag;
use model::size::parse_bytes;
use serving::log_file;
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::time::{sleep, timeout};

use super::log_entry::LogEntry;
use crate::ingress::IngressFlags;

const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum size of the lines that wait for the disk.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// A write that takes longer is reported, and doesn't delay the gateway's exit any further.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a problem is reported after the last loss.
const PROBLEM_DURATION: Duration = Duration::from_secs(60);
const TOO_SLOW: &str = "its disk is too slow";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ingress) struct AccessLogSettings {
    pub(in crate::ingress) path: PathBuf,
    /// Size of the file and its predecessor together.
    pub(in crate::ingress) max_size: u64,
}

impl AccessLogSettings {
    /// Reads the flags; none if the log is off.
    pub(in crate::ingress) fn from_flags(flags: &IngressFlags) -> Result<Option<AccessLogSettings>, BadFlag> {
        let size_flag = &flags.ingress_access_log_max_size;
        let max_size = parse_bytes(size_flag.non_empty().trim())
            .filter(|size| *size >= log_file::MIN_SIZE)
            .ok_or_else(|| size_flag.invalid("expected a size of at least 64KB, such as 100MB"))?;
        Ok(flags.ingress_access_log.path().map(|path| AccessLogSettings { path, max_size }))
    }
}

#[derive(Debug)]
pub(in crate::ingress) struct AccessLog {
    settings: AccessLogSettings,
    queue: Mutex<Queue>,
    /// Held during a write.
    file: Mutex<()>,
    dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    has_overflowed: bool,
}

impl AccessLog {
    pub(in crate::ingress) fn new(settings: AccessLogSettings) -> Arc<AccessLog> {
        Arc::new(AccessLog {
            settings,
            queue: Mutex::default(),
            file: Mutex::default(),
            dropped: AtomicU64::default(),
        })
    }

    /// The number of lines that were lost since the start.
    pub(in crate::ingress) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, entry: &LogEntry) {
        let Ok(line) = serde_json::to_vec(entry) else { return };
        let mut queue = lock(&self.queue);
        if queue.bytes + line.len() > MAX_QUEUED_BYTES {
            queue.has_overflowed = true;
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else {
            queue.bytes += line.len();
            queue.lines.push_back(line);
        }
    }

    /// Writes the queued lines, or only creates the file if there are none. Blocks.
    fn write(&self) -> io::Result<()> {
        let _file = lock(&self.file);
        let Queue { mut lines, has_overflowed, .. } = std::mem::take(&mut *lock(&self.queue));
        if lines.is_empty() {
            log_file::create(&self.settings.path)?;
        }
        let result = log_file::append(&self.settings.path, self.settings.max_size / 2, &mut lines);
        self.dropped.fetch_add(lines.len() as u64, Ordering::Relaxed);
        result?;
        if has_overflowed { Err(io::Error::other(TOO_SLOW)) } else { Ok(()) }
    }

    async fn write_in_background(self: Arc<Self>) -> io::Result<()> {
        background::spawn_blocking(move || self.write()).await.map_err(io::Error::other)?
    }

    /// Writes the lines as they come, and reports losses; never returns.
    pub(in crate::ingress) async fn run(self: Arc<Self>) {
        let mut failed_at = None;
        // The first round finds an unusable path without waiting for a request.
        let mut is_due = true;
        loop {
            if is_due {
                let mut writing = pin!(self.clone().write_in_background());
                let result = match timeout(WRITE_TIMEOUT, &mut writing).await {
                    Ok(result) => result,
                    Err(_) => {
                        self.report(Some(&io::Error::other(TOO_SLOW)));
                        writing.await.and(Err(io::Error::other(TOO_SLOW)))
                    }
                };

                if let Err(error) = result {
                    self.report(Some(&error));
                    failed_at = Some(Instant::now());
                } else if failed_at.take_if(|at| at.elapsed() >= PROBLEM_DURATION).is_some() {
                    self.report(None);
                }
            }

            sleep(WRITE_INTERVAL).await;
            is_due = failed_at.is_some() || !lock(&self.queue).lines.is_empty();
        }
    }

    /// Writes the last lines before the gateway exits.
    pub(in crate::ingress) async fn flush(self: Arc<Self>) {
        if !matches!(timeout(WRITE_TIMEOUT, self.write_in_background()).await, Ok(Ok(()))) {
            tracing::warn!("failed to write the last lines of --ingress_access_log");
        }
    }

    fn report(&self, error: Option<&io::Error>) {
        let problem = error.map(|error| {
            let cause = format!("the access log {} can't be written, and loses lines: {error}", self.settings.path.display());
            let remedy = "free space, or set --ingress_access_log to a writable file, such as /var/log/tepui/access.log";
            Problem::warning(ProblemKind::AccessLogFailed, Subject::this_host(), cause, remedy)
        });
        problems::set("ingress access log", problem);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn add_lines(log: &AccessLog, count: usize) {
        let request = http::Request::get("/a".repeat(500)).body(()).unwrap();
        let entry = LogEntry::new(&request, [192, 0, 2, 1].into());
        (0..count).for_each(|_| log.add(&entry));
    }

    #[test]
    fn files_and_queue_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/access.log");
        let log = AccessLog::new(AccessLogSettings { path, max_size: 1 << 20 });
        add_lines(&log, 10_000);
        assert_eq!(log.dropped() + lock(&log.queue).lines.len() as u64, 10_000);
        assert!(log.dropped() > 0);
        assert_eq!(log.write().unwrap_err().to_string(), TOO_SLOW);
        let files = fs::read_dir(dir.path().join("new")).unwrap();
        let sizes: Vec<u64> = files.map(|file| file.unwrap().metadata().unwrap().len()).collect();
        assert_eq!(sizes.len(), 2);
        assert!(sizes.iter().sum::<u64>() <= 1 << 20, "{sizes:?}");
        log.write().unwrap();
    }

    #[tokio::test]
    async fn unwritable_log_is_a_problem_and_counts_its_lines() {
        let dir = tempfile::tempdir().unwrap();
        let log = AccessLog::new(AccessLogSettings { path: dir.path().to_owned(), max_size: 1 << 20 });
        add_lines(&log, 3);
        background::spawn(log.clone().run());
        let reported = async {
            while !problems::current()
                .problems
                .iter()
                .any(|problem| problem.kind == ProblemKind::AccessLogFailed)
            {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(testkit::timeout_secs(30), reported).await.unwrap();
        assert_eq!(log.dropped(), 3);
    }
}
