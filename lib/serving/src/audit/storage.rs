//! Stores the lines of an audit log in two files of bounded size, or in memory, and searches them.
//!
//! Lines are queued, and written on a thread for blocking work. Changes wait while a slow disk is far behind, but not for
//! a full one, since they may free space. Lines that are dropped are counted in the next one that is written.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use locking::lock;
use model::audit::{AuditFilter, AuditResults};
use model::overview::{AuditEntries, AuditEntry, ListQuery};
use model::problems::{Problem, ProblemKind, Subject};

use super::Reader;
use super::shares::Shares;
use crate::client_limits::Bucket;
use crate::log_file;

/// Maximum number of entries that wait for the disk.
const MAX_QUEUED: usize = 10_000;
/// Maximum number of entries of a log without a file.
const MAX_IN_MEMORY: usize = 1000;
/// Refusals of unauthenticated clients get 100 entries at once, and then one a second. Otherwise any client
/// could quickly push all other entries out of the log.
const ANONYMOUS_REFUSALS: (u32, Duration) = (100, Duration::from_secs(100));
/// Time for which refusals are aggregated.
const AGGREGATE_INTERVAL: Duration = Duration::from_secs(60);
/// Number of bytes that a search reads at a time.
const CHUNK: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct Storage {
    path: Option<PathBuf>,
    /// Size at which the file becomes the predecessor.
    max_file_size: u64,
    queue: Mutex<Queue>,
    /// Locked while the files are written or opened. It has the reason why the last write failed.
    problem: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Entries that wait for the disk, or all of a log without a file.
    entries: VecDeque<AuditEntry>,
    is_write_planned: bool,
    is_aggregating: bool,
    /// Whether the last write failed.
    is_failing: bool,
    shares: Shares,
    omitted: u64,
    anonymous_refusals: Bucket,
}

impl Storage {
    pub(super) fn new(path: Option<PathBuf>, max_size: u64) -> Storage {
        Storage { path, max_file_size: max_size / 2, queue: Mutex::default(), problem: Mutex::default() }
    }

    /// Whether changes should wait for the disk.
    pub(super) fn is_behind(&self) -> bool {
        let queue = lock(&self.queue);
        !queue.is_failing && queue.entries.len() >= MAX_QUEUED
    }

    pub(super) fn wait_for_change(&self, name: &str) -> Option<Duration> {
        lock(&self.queue).shares.wait_for_change(name, Instant::now())
    }

    /// Queues an entry, or drops or aggregates it if its client exceeds a limit. Aggregates are written by a timer.
    /// `is_repeated` marks a refusal beyond `--refused_rate_limit`.
    pub(super) fn add(self: &Arc<Self>, entry: AuditEntry, is_repeated: bool) {
        let mut queue = lock(&self.queue);
        let now = Instant::now();
        if entry.who.is_none()
            && (is_repeated
                || (!entry.allowed && queue.anonymous_refusals.take(now, ANONYMOUS_REFUSALS).is_err()))
        {
            queue.omitted += 1;
            return;
        }

        if is_repeated {
            queue.shares.aggregate(entry);
        } else if let Some(entry) = queue.shares.count(entry, self.max_file_size * 2, now) {
            return self.enqueue(&mut queue, entry);
        }

        // The entry was aggregated. Start the timer that writes the aggregates, unless it is already running.
        if tokio::runtime::Handle::try_current().is_ok()
            && !std::mem::replace(&mut queue.is_aggregating, true)
        {
            let storage = Arc::downgrade(self);
            background::spawn(async move {
                tokio::time::sleep(AGGREGATE_INTERVAL).await;
                let Some(storage) = storage.upgrade() else { return };
                let mut queue = lock(&storage.queue);
                queue.is_aggregating = false;
                for entry in queue.shares.take_aggregates() {
                    storage.enqueue(&mut queue, entry);
                }
            });
        }
    }

    /// Like [`Storage::flush`], including the aggregates.
    fn flush_all(&self) -> MutexGuard<'_, Option<String>> {
        let aggregates = lock(&self.queue).shares.take_aggregates();
        lock(&self.queue).entries.extend(aggregates);
        self.flush()
    }

    /// Queues an entry with the count of those omitted before it, and schedules a write. Without a file it keeps the newest.
    fn enqueue(self: &Arc<Self>, queue: &mut Queue, mut entry: AuditEntry) {
        entry.omitted = Some(std::mem::take(&mut queue.omitted)).filter(|count| *count > 0);
        queue.entries.push_back(entry);
        if self.path.is_none() {
            let surplus = queue.entries.len().saturating_sub(MAX_IN_MEMORY);
            queue.entries.drain(..surplus);
        } else if tokio::runtime::Handle::try_current().is_ok()
            && !std::mem::replace(&mut queue.is_write_planned, true)
        {
            let storage = self.clone();
            background::spawn_blocking(move || drop(storage.flush()));
        }
    }

    /// Writes the queued entries. The returned guard has the last write error, and blocks other writes while it is held.
    fn flush(&self) -> MutexGuard<'_, Option<String>> {
        let mut problem = lock(&self.problem);
        let Some(path) = &self.path else { return problem };
        let mut entries = {
            let mut queue = lock(&self.queue);
            queue.is_write_planned = false;
            std::mem::take(&mut queue.entries)
        };
        if entries.is_empty() {
            return problem;
        }

        let write_error = self.append(path, &mut entries).err().map(|why| {
            format!(
                "the audit log {} can't be written: {why}; changes are still applied, and up to \
                 {MAX_QUEUED} entries wait in memory",
                path.display()
            )
        });

        let remedy = "free space, or make the file writable";
        let report = write_error
            .as_ref()
            .map(|why| Problem::critical(ProblemKind::WriteFailed, Subject::this_host(), why, remedy));
        crate::problems::set(&path.to_string_lossy(), report);
        *problem = write_error;

        let mut queue = lock(&self.queue);
        queue.is_failing = problem.is_some();
        // Requeue the unwritten entries before any newer ones, and count those beyond the limit as omitted.
        if queue.is_failing {
            entries.append(&mut queue.entries);
            let dropped = entries.split_off(entries.len().min(MAX_QUEUED));
            queue.omitted += dropped.iter().map(|entry| 1 + entry.omitted.unwrap_or(0)).sum::<u64>();
            queue.entries = entries;
        }
        problem
    }

    /// Appends entries to the file, and removes those from the list that are written.
    fn append(&self, path: &Path, entries: &mut VecDeque<AuditEntry>) -> io::Result<()> {
        let mut lines: VecDeque<_> = entries.iter().map(serde_json::to_vec).collect::<Result<_, _>>()?;
        let result = log_file::append(path, self.max_file_size, &mut lines);
        entries.drain(..entries.len() - lines.len());
        result
    }

    /// Finds the newest entries that match a query. Blocks.
    pub(super) fn list(&self, query: &ListQuery) -> io::Result<AuditEntries> {
        let mut page = AuditEntries::default();
        let mut skipped = 0;
        page.problem = self.scan(&mut |line| {
            let is_wanted = |entry: &AuditEntry| query.state != "refused" || !entry.allowed;
            let has_words = query.matches(|| String::from_utf8_lossy(line).into_owned());
            let parsed: Option<AuditEntry> = if has_words { serde_json::from_slice(line).ok() } else { None };
            match parsed.filter(is_wanted) {
                Some(_) if skipped < query.offset => skipped += 1,
                Some(_) if page.entries.len() == query.limit => page.has_more = true,
                entry => page.entries.extend(entry),
            }
            !page.has_more
        })?;
        Ok(page)
    }

    /// Finds the newest entries that match a filter, and that the reader may see. Blocks.
    pub(super) fn find(&self, filter: &AuditFilter, reader: &Reader) -> io::Result<AuditResults> {
        let mut results = AuditResults { is_filtered: true, ..AuditResults::default() };
        let problem = self.scan(&mut |line| {
            let entry = serde_json::from_slice(line).ok();
            match entry.and_then(|entry| filter.select(entry, &|selected| reader.visible(selected))) {
                Some(_) if results.entries.len() == filter.limit => results.has_more = true,
                entry => results.entries.extend(entry),
            }
            !results.has_more
        })?;
        // The full text names a file on the host.
        results.problem =
            problem.map(|text| if reader.sees_all() { text } else { "can't write its log".to_owned() });
        Ok(results)
    }

    /// Passes the lines to `visit`, the newest one first, while it returns true. Returns the last write error, if any.
    fn scan(&self, mut visit: &mut dyn FnMut(&[u8]) -> bool) -> io::Result<Option<String>> {
        let (problem, files) = {
            let problem = self.flush_all();
            let paths = self.path.iter().flat_map(|path| [path.clone(), log_file::predecessor(path)]);
            (problem.clone(), paths.map(File::open).collect::<Vec<_>>())
        };
        if self.path.is_none() {
            let entries = lock(&self.queue).entries.clone();
            // `all` stops as soon as `visit` returns false.
            let _ = entries.iter().rev().all(|entry| visit(&serde_json::to_vec(entry).unwrap_or_default()));
        }
        for file in files {
            match file {
                Err(why) if [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory].contains(&why.kind()) => {
                }
                file => {
                    if !read_backwards(&file?, &mut visit)? {
                        break;
                    }
                }
            }
        }
        Ok(problem)
    }
}

/// Flushes the remaining entries when the server shuts down.
impl Drop for Storage {
    fn drop(&mut self) {
        drop(self.flush_all());
    }
}

/// Passes the lines of a file to `visit`, the last one first. Returns false if `visit` has stopped it by returning false.
fn read_backwards(file: &File, visit: &mut impl FnMut(&[u8]) -> bool) -> io::Result<bool> {
    let mut end = file.metadata()?.len();
    let mut partial_line = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(CHUNK);
        let mut chunk = vec![0; usize::try_from(end - start).unwrap_or(0)];
        file.read_exact_at(&mut chunk, start)?;
        chunk.append(&mut partial_line);
        let mut lines = chunk.split(|byte| *byte == b'\n');
        if start > 0 {
            // The line may begin in the chunk before. No entry is as long as a chunk.
            partial_line =
                lines.next().filter(|line| (line.len() as u64) < CHUNK).unwrap_or_default().to_vec();
        }
        if !lines.rev().all(&mut *visit) {
            return Ok(false);
        }
        end = start;
    }
    Ok(true)
}
