//! `--since`, `--until` and `--grep` for an app, a job or a stack: prints the output of all stored instances, in the order
//! of time.
//!
//! Each instance has a reader that runs a little ahead of the merge. It starts shortly before its first line is due, so
//! memory grows with the number of instances that ran at the same time, not with the number of all.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use api::stored_logs::{LogQuery, StoredTask};
use background::JoinHandle;
use client::stored_logs::{self, StoredLogs, TaskFilter, TaskOnAgent};
use client::{Master, Sandbox};
use command_line::print::{self, visible};
use tokio::sync::{mpsc, watch};

use super::printer::LogPrinter;
use super::search::start_of_last;
use super::writer::{Entry, Terminal, Writer};
use super::{LogOptions, report};
use crate::run::output::copy_to_end;

/// Number of readers that start before the merge needs them.
const READ_AHEAD: usize = 8;

/// How much of a task's output is printed.
#[derive(Clone, Copy, Debug)]
pub enum Progress {
    Complete,
    /// The task still ran, and its files are printed up to these offsets.
    Partial([u64; 2]),
}

/// The text before each line of a task.
pub type Labeller<'a> = &'a (dyn Fn(&StoredTask) -> String + Sync);

/// Finds the instances of the `workloads` that ran in the period of the options.
pub async fn find(
    master: &Master,
    workloads: LogQuery,
    options: &LogOptions,
    is_wanted: TaskFilter<'_>,
) -> anyhow::Result<StoredLogs> {
    let query = LogQuery { since: options.since, until: options.until, ..workloads };
    let found = Box::pin(stored_logs::find(&master.as_server(), &query, is_wanted)).await;
    found.map_err(|why| {
        anyhow!("the master at {} doesn't list its tasks and agents. {}", master.address, why.text())
    })
}

/// Says what may be missing.
pub fn note_gaps(logs: &StoredLogs) {
    for gap in &logs.gaps {
        print::note(format_args!("tepui: {gap}"));
    }
}

/// Prints the stored output. Returns the options with which `--follow` continues after it; without `--follow` it fails
/// if a running instance can't be read, or none can.
pub async fn print(
    master: &Master,
    logs: &StoredLogs,
    options: &LogOptions,
    label: Labeller<'_>,
) -> anyhow::Result<LogOptions> {
    note_gaps(logs);
    let start = |found: &TaskOnAgent| Reader::start(master, found, options, label(&found.task));
    let mut readers = Readers::new(&start, &logs.tasks);
    let mut terminal = Terminal::default();

    if let Some(tail) = options.tail {
        let entries =
            Box::pin(readers.last_entries(&logs.tasks, usize::try_from(tail).unwrap_or(usize::MAX))).await?;
        for entry in entries {
            terminal.put(entry).await?;
        }
    } else {
        let mut merge = TimeMerge::new(&mut readers, &logs.tasks);
        while let Some(entry) = merge.next().await? {
            terminal.put(entry).await?;
        }
    }
    terminal.flush().await?;

    let unreadable_count = readers.failed_count + logs.unreachable_count;
    // For an earlier instance the note is enough: its files may just have been deleted.
    let lacks_running = readers.failed_running_count + logs.unreachable_count > 0;
    let lacks_all = readers.failed_count > 0 && readers.failed_count == logs.tasks.len();
    ensure!(
        options.follows || !(lacks_running || lacks_all),
        "the output of {unreadable_count} of the instances can't be read"
    );
    Ok(LogOptions { printed: Arc::new(readers.printed), ..options.clone() })
}

/// Like [`print()`] for one app or job. Lines have a prefix if there are several instances, or `is_labelled`.
pub async fn print_service(
    master: &Master,
    logs: &StoredLogs,
    options: &LogOptions,
    is_labelled: bool,
) -> anyhow::Result<LogOptions> {
    let has_labels = is_labelled || logs.tasks.len() > 1;
    let label = |task: &StoredTask| {
        if has_labels {
            format!("{} | ", visible(&task.short_id().replacen('.', " ", 1)))
        } else {
            String::new()
        }
    };
    Box::pin(print(master, logs, options, &label)).await
}

/// Reads the output of one task in the background.
struct Reader {
    task: StoredTask,
    batches: mpsc::Receiver<Vec<Entry>>,
    batch: std::vec::IntoIter<Entry>,
    /// The time of the last entry.
    millis: i64,
    /// The offsets up to which it has read.
    result: JoinHandle<anyhow::Result<[u64; 2]>>,
}

impl Reader {
    fn start(master: &Master, found: &TaskOnAgent, options: &LogOptions, label: String) -> Reader {
        let StoredTask { id, framework_id, executor_id, ended, .. } = &found.task;
        let sandbox = master
            .client_for(&found.agent)
            .map(|agent| Sandbox::of_task(agent, framework_id, executor_id, id));
        let options = LogOptions { follows: options.follows && ended.is_none(), ..options.clone() };
        let (sender, batches) = mpsc::channel(1);
        let result = background::spawn(async move {
            let writer = Writer::merged(&options, label, sender);
            let printer = Box::pin(LogPrinter::start(&options, sandbox?, writer, true)).await?;
            let ends = printer.ends;
            // With a pattern, `start` has already sent the matches.
            if options.pattern.is_none() {
                let (_end, ended) = watch::channel(true);
                copy_to_end(printer, ended).await?;
            }
            anyhow::Ok(ends)
        });
        Reader::new(found.task.clone(), batches, result)
    }

    fn new(
        task: StoredTask,
        batches: mpsc::Receiver<Vec<Entry>>,
        result: JoinHandle<anyhow::Result<[u64; 2]>>,
    ) -> Reader {
        Reader { millis: task.started, task, batches, batch: Vec::new().into_iter(), result }
    }

    /// The next entry. It has a time, which never decreases: without one it gets that of the entry before it.
    async fn next(&mut self) -> Option<Entry> {
        loop {
            if let Some(entry) = self.batch.next() {
                self.millis = self.millis.max(entry.millis.unwrap_or(i64::MIN));
                return Some(Entry {
                    millis: Some(self.millis),
                    is_current: self.task.ended.is_none(),
                    ..entry
                });
            }
            self.batch = self.batches.recv().await?.into_iter();
        }
    }
}

/// Starts the readers of a list of tasks in its order, and records their results.
struct Readers<'a> {
    start: &'a (dyn Fn(&TaskOnAgent) -> Reader + Sync),
    queued: VecDeque<&'a TaskOnAgent>,
    started: VecDeque<Reader>,
    printed: BTreeMap<String, Progress>,
    /// Numbers of the tasks that can't be read: all, and those that still run.
    failed_count: usize,
    failed_running_count: usize,
}

impl<'a> Readers<'a> {
    fn new(start: &'a (dyn Fn(&TaskOnAgent) -> Reader + Sync), tasks: &[TaskOnAgent]) -> Readers<'a> {
        // A task that has ended has nothing to follow, even if `--tail` leaves it out.
        let ended = tasks.iter().filter(|found| found.task.ended.is_some());
        let printed = ended.map(|found| (found.task.id.clone(), Progress::Complete)).collect();
        Readers {
            start,
            queued: VecDeque::new(),
            started: VecDeque::new(),
            printed,
            failed_count: 0,
            failed_running_count: 0,
        }
    }

    /// Takes the reader of the next task, if that task `is_due`.
    fn take_if(&mut self, is_due: impl FnOnce(&StoredTask) -> bool) -> Option<Reader> {
        while self.started.len() < READ_AHEAD
            && let Some(found) = self.queued.pop_front()
        {
            self.started.push_back((self.start)(found));
        }
        if is_due(&self.started.front()?.task) { self.started.pop_front() } else { None }
    }

    /// Records the result of a reader that has no more entries.
    async fn finish(&mut self, reader: Reader) -> anyhow::Result<()> {
        let Reader { task, result, .. } = reader;
        match result.await? {
            Ok(offsets) => {
                self.printed.entry(task.id).or_insert(Progress::Partial(offsets));
                Ok(())
            }
            Err(error) => {
                self.failed_count += 1;
                self.failed_running_count += usize::from(task.ended.is_none());
                report(Err(error.context(visible(&task.id))))
            }
        }
    }

    /// The last `tail` lines of each app and job, and of each running task, in the order of time. `tasks` begins with the
    /// last that ended.
    async fn last_entries(&mut self, tasks: &'a [TaskOnAgent], tail: usize) -> anyhow::Result<Vec<Entry>> {
        let mut services = BTreeMap::<String, VecDeque<&TaskOnAgent>>::new();
        for found in tasks {
            services.entry(found.task.service()).or_default().push_back(found);
        }

        let mut all_entries = Vec::new();
        for service_tasks in services.into_values() {
            self.queued = service_tasks;
            self.started.clear();
            let mut entries: Vec<Entry> = Vec::new();
            // Once there are enough lines, only tasks that ran at the time of the oldest can have newer ones.
            let mut oldest_millis = i64::MIN;
            while let Some(mut reader) = self.take_if(|task| task.latest_output() >= oldest_millis) {
                while let Some(entry) = reader.next().await {
                    entries.push(entry);
                }
                self.finish(reader).await?;

                entries.sort_by_key(|entry| entry.millis);
                if let Some(first) = start_of_last(&entries, tail, |entry| entry.count) {
                    // A reader sends only the last `tail` lines of its task.
                    all_entries.extend(entries.drain(..first).filter(|entry| entry.is_current));
                    oldest_millis = entries.first().and_then(|entry| entry.millis).unwrap_or(i64::MAX);
                }
            }
            all_entries.append(&mut entries);
        }

        all_entries.sort_by_key(|entry| entry.millis);
        Ok(all_entries)
    }
}

/// Merges the entries of all readers by their times.
struct TimeMerge<'a, 'b> {
    readers: &'b mut Readers<'a>,
    /// The open readers with their next entries, by the number of their start.
    open: BTreeMap<usize, (Reader, Entry)>,
    /// The time of each next entry, and its key in `open`.
    order: BinaryHeap<Reverse<(Option<i64>, usize)>>,
    opened_count: usize,
}

impl<'a, 'b> TimeMerge<'a, 'b> {
    fn new(readers: &'b mut Readers<'a>, tasks: &'a [TaskOnAgent]) -> TimeMerge<'a, 'b> {
        readers.queued = tasks.iter().collect();
        readers.queued.make_contiguous().sort_by_key(|found| found.task.started);
        TimeMerge { readers, open: BTreeMap::new(), order: BinaryHeap::new(), opened_count: 0 }
    }

    async fn next(&mut self) -> anyhow::Result<Option<Entry>> {
        loop {
            let next_millis = self.order.peek().and_then(|Reverse((millis, _))| *millis).unwrap_or(i64::MAX);
            let Some(reader) = self.readers.take_if(|task| task.started <= next_millis) else { break };
            self.opened_count += 1;
            self.advance(self.opened_count, reader).await?;
        }
        let Some(Reverse((_, key))) = self.order.pop() else { return Ok(None) };
        let Some((reader, entry)) = self.open.remove(&key) else { return Ok(None) };
        self.advance(key, reader).await?;
        Ok(Some(entry))
    }

    /// Waits for the next entry of a reader.
    async fn advance(&mut self, key: usize, mut reader: Reader) -> anyhow::Result<()> {
        let Some(entry) = reader.next().await else { return self.readers.finish(reader).await };
        self.order.push(Reverse((entry.millis, key)));
        self.open.insert(key, (reader, entry));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// A run of a job that writes a line when it starts and when it ends.
    fn run(job: &str, started: i64, ended: i64) -> TaskOnAgent {
        let id = format!("ct:1:0:{job}:{started}");
        let task = StoredTask { id, started, ended: Some(ended), ..StoredTask::default() };
        TaskOnAgent { task, agent: Arc::default() }
    }

    /// 100 runs of `short` one after another, during one run of `long`. The last that ended is first.
    fn runs() -> Vec<TaskOnAgent> {
        let short_runs = (0..100).rev().map(|number| run("short", number * 10, number * 10 + 5));
        [run("long", 12, 2000)].into_iter().chain(short_runs).collect()
    }

    fn start_reader(found: &TaskOnAgent, start_count: &AtomicUsize) -> Reader {
        start_count.fetch_add(1, Ordering::Relaxed);
        let times = [Some(found.task.started), found.task.ended];
        let (sender, batches) = mpsc::channel(1);
        let result = background::spawn(async move {
            for millis in times {
                // The receiver is gone if the reader isn't needed.
                let _ = sender.send(vec![Entry { millis, count: 1, ..Entry::default() }]).await;
            }
            anyhow::Ok([0_u64; 2])
        });
        Reader::new(found.task.clone(), batches, result)
    }

    #[tokio::test]
    async fn lines_are_merged_by_time_and_readers_start_late() {
        let tasks = runs();
        let start_count = AtomicUsize::new(0);
        let start = |found: &TaskOnAgent| start_reader(found, &start_count);
        let mut readers = Readers::new(&start, &tasks);
        let mut merge = TimeMerge::new(&mut readers, &tasks);
        let mut times = Vec::new();
        while let Some(entry) = merge.next().await.unwrap() {
            times.push(entry.millis.unwrap());
            assert!(start_count.load(Ordering::Relaxed) <= times.len() / 2 + READ_AHEAD + 2);
        }
        assert!(times.is_sorted() && times.len() == 202, "{times:?}");
    }

    #[tokio::test]
    async fn tail_applies_to_each_service_and_skips_older_instances() {
        let tasks = runs();
        let start_count = AtomicUsize::new(0);
        let start = |found: &TaskOnAgent| start_reader(found, &start_count);
        let mut readers = Readers::new(&start, &tasks);
        let entries = readers.last_entries(&tasks, 3).await.unwrap();
        let times: Vec<i64> = entries.iter().filter_map(|entry| entry.millis).collect();
        assert_eq!(times, [12, 985, 990, 995, 2000]);
        assert!(start_count.load(Ordering::Relaxed) <= 3 + READ_AHEAD);
        assert_eq!(readers.printed.len(), tasks.len());
    }

    #[tokio::test]
    async fn tail_keeps_the_last_lines_of_each_running_instance() {
        let mut tasks = [run("web", 10, 0), run("web", 20, 0), run("web", 25, 30), run("web", 1, 5)];
        tasks[0].task.ended = None;
        tasks[1].task.ended = None;
        let start_count = AtomicUsize::new(0);
        let start = |found: &TaskOnAgent| start_reader(found, &start_count);
        let mut readers = Readers::new(&start, &tasks);
        let entries = readers.last_entries(&tasks, 2).await.unwrap();
        let times: Vec<i64> = entries.iter().filter_map(|entry| entry.millis).collect();
        assert_eq!(times, [10, 10, 20, 20, 25, 30]);
    }
}
