//! Writes a task's output with labels and times: to the terminal, or to the merge of several tasks' output.

use anyhow::{Context as _, anyhow};
use command_line::print;
use model::time::format_millis;
use tokio::sync::{mpsc, oneshot};

use super::LogOptions;
use super::lines::{LabelledLines, Line};
use super::merge::Part;
use super::search::Group;
use crate::run::output::WRITE_ERROR;

/// Output that is printed in one piece: a line, or consecutive matches with their context.
#[derive(Debug, Default)]
pub struct Entry {
    pub data: Vec<u8>,
    /// When its first line was written, if that is known.
    pub millis: Option<i64>,
    /// Whether it goes to standard error.
    pub is_error: bool,
    /// Whether `--` separates it from earlier output.
    pub starts_group: bool,
    /// Number of lines that count for `--tail`.
    pub count: usize,
    /// Whether its task still runs. Only the merge sets it.
    pub is_current: bool,
}

/// When a task's output may be printed: by default, at once.
#[derive(Default)]
pub struct Turn(Option<oneshot::Receiver<()>>);

impl Turn {
    /// A turn that comes when the sender is dropped.
    pub(super) fn later() -> (oneshot::Sender<()>, Turn) {
        let (hold, turn) = oneshot::channel();
        (hold, Turn(Some(turn)))
    }

    fn has_come(&mut self) -> bool {
        self.0.take_if(|turn| turn.try_recv() != Err(oneshot::error::TryRecvError::Empty));
        self.0.is_none()
    }

    async fn wait(&mut self) {
        if let Some(turn) = self.0.take() {
            let _ = turn.await;
        }
    }
}

/// Standard output and standard error, with a buffer.
#[derive(Default)]
pub struct Terminal {
    buffer: Vec<u8>,
    /// Whether the buffer is for standard error.
    is_error: bool,
    has_output: bool,
    turn: Turn,
}

impl Terminal {
    /// Buffers an entry. Flushes first if the buffer is for the other stream.
    pub async fn put(&mut self, entry: Entry) -> anyhow::Result<()> {
        if self.is_error != entry.is_error {
            self.flush().await?;
        }
        if entry.starts_group && self.has_output {
            self.buffer.extend(b"--\n");
        }
        self.buffer.extend(entry.data);
        self.is_error = entry.is_error;
        self.has_output = true;
        if self.buffer.len() as u64 > client::CHUNK {
            self.flush().await?;
        }
        Ok(())
    }

    pub async fn flush(&mut self) -> anyhow::Result<()> {
        let data = std::mem::take(&mut self.buffer);
        if data.is_empty() {
            return Ok(());
        }

        self.turn.wait().await;
        print::output(data, self.is_error).await.context(WRITE_ERROR)
    }
}

/// Where the output goes.
enum Sink {
    Terminal(Terminal),
    Merge { sender: mpsc::Sender<Vec<Entry>>, batch: Vec<Entry> },
}

/// Writes the output of one task.
pub struct Writer {
    label: Option<String>,
    has_times: bool,
    has_context: bool,
    /// Whether the output is copied as it is, without waiting for line ends.
    is_verbatim: bool,
    /// Whether standard error goes to standard error. If it is shown alone, it goes to standard output.
    splits: bool,
    /// Number of lines still to skip, and for each file whether its current line is skipped.
    pub skip: u64,
    skips: [bool; 2],
    /// For each file the incomplete last line, and the time of its last part.
    lines: [LabelledLines; 2],
    last_millis: [Option<i64>; 2],
    sink: Sink,
}

impl Writer {
    /// A writer to the terminal.
    pub fn new(options: &LogOptions, label: Option<String>, turn: Turn) -> Writer {
        Writer {
            is_verbatim: label.is_none() && !options.has_times && options.pattern.is_none(),
            label,
            has_times: options.has_times,
            has_context: !options.context.is_empty(),
            splits: options.shown == [true; 2] && !options.is_merged,
            skip: 0,
            skips: [false; 2],
            lines: [0, 1].map(|_| LabelledLines::matching(options.pattern.clone(), options.context)),
            last_millis: [None; 2],
            sink: Sink::Terminal(Terminal {
                has_output: options.resume.is_some(),
                turn,
                ..Terminal::default()
            }),
        }
    }

    /// A writer that sends whole lines to the merge of several tasks' output.
    pub fn merged(options: &LogOptions, label: String, sender: mpsc::Sender<Vec<Entry>>) -> Writer {
        Writer {
            sink: Sink::Merge { sender, batch: Vec::new() },
            ..Writer::new(options, Some(label), Turn::default())
        }
    }

    pub fn is_merged(&self) -> bool {
        matches!(self.sink, Sink::Merge { .. })
    }

    pub fn label(&self) -> &str {
        self.label.as_deref().unwrap_or_default()
    }

    /// Buffers a part of the output. Unless it is copied verbatim, only complete lines pass, each with its prefix.
    pub async fn add(&mut self, part: Part) -> anyhow::Result<()> {
        let Part { file, millis, data } = part;
        let data = self.without_skipped(file, data);
        if self.is_verbatim {
            return self.put(file, Entry { data, ..Entry::default() }).await;
        }
        self.last_millis[file] = millis;
        let prefix = self.prefix(millis);
        let lines = self.lines[file].add(&prefix, &data);
        self.put_lines(file, lines).await
    }

    /// Buffers lines that the agent has found.
    pub async fn add_group(&mut self, group: Group) -> anyhow::Result<()> {
        let mut entry = Entry {
            millis: group.lines.first().and_then(|line| line.millis),
            starts_group: self.has_context,
            count: group.match_count(),
            ..Entry::default()
        };
        for line in &group.lines {
            entry.data.extend(format!("{}{}\n", self.prefix(line.millis), line.text).into_bytes());
        }
        self.put(group.file, entry).await
    }

    /// The text before a line that was written at this time.
    fn prefix(&self, millis: Option<i64>) -> String {
        let time = match millis {
            Some(millis) if self.has_times => time(millis),
            _ => String::new(),
        };
        format!("{}{time}", self.label())
    }

    /// Drops leading lines of `data` while lines remain to be skipped. A skipped line may continue in the next call.
    fn without_skipped(&mut self, file: usize, mut data: Vec<u8>) -> Vec<u8> {
        let mut begin = 0;
        while begin < data.len() && (self.skips[file] || self.skip > 0) {
            // A line is counted once, when it begins.
            if !std::mem::replace(&mut self.skips[file], true) {
                self.skip -= 1;
            }
            let end = data[begin..].iter().position(|byte| *byte == b'\n');
            self.skips[file] = end.is_none();
            begin = end.map_or(data.len(), |end| begin + end + 1);
        }
        data.split_off(begin)
    }

    async fn put_lines(&mut self, file: usize, lines: Vec<Line>) -> anyhow::Result<()> {
        let millis = self.last_millis[file];
        for Line { data, starts_group } in lines {
            self.put(file, Entry { data, millis, starts_group, count: 1, ..Entry::default() }).await?;
        }
        Ok(())
    }

    /// Buffers an entry for the stream that `file` goes to.
    async fn put(&mut self, file: usize, mut entry: Entry) -> anyhow::Result<()> {
        entry.is_error = self.splits && file == 1;
        match &mut self.sink {
            Sink::Terminal(terminal) => terminal.put(entry).await?,
            Sink::Merge { batch, .. } => batch.push(entry),
        }
        Ok(())
    }

    /// Before its turn, the output stays in the buffer, so that reading goes on.
    pub async fn flush_in_turn(&mut self) -> anyhow::Result<()> {
        if let Sink::Terminal(terminal) = &mut self.sink
            && !terminal.turn.has_come()
        {
            return Ok(());
        }
        self.flush().await
    }

    pub async fn flush(&mut self) -> anyhow::Result<()> {
        match &mut self.sink {
            Sink::Terminal(terminal) => terminal.flush().await,
            Sink::Merge { sender, batch } => sender
                .send(std::mem::take(batch))
                .await
                .map_err(|_| anyhow!("the output is no longer needed")),
        }
    }

    pub async fn finish(&mut self) -> anyhow::Result<()> {
        for file in [0, 1] {
            let prefix = self.prefix(self.last_millis[file]);
            let lines = self.lines[file].finish(&prefix);
            self.put_lines(file, lines).await?;
        }
        self.flush().await
    }
}

/// Formats a time as `2026-01-31T08:00:00Z `, without milliseconds because the marks are less precise.
fn time(millis: i64) -> String {
    format!("{}Z ", format_millis(millis).split('.').next().unwrap_or_default())
}
