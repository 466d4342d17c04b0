//! Prints the output of tasks. Shared by `tepui task logs`, `tepui app logs` and `tepui job logs`, with their flags.

pub mod follow;
mod lines;
mod merge;
mod printer;
mod read_ahead;
mod search;
pub mod stored;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::InstanceId;
use clap::{Arg, Command};
use client::Sandbox;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, usage};
use command_line::print;
use model::flags::Setting;
use model::log_search::{Context, MAX_CONTEXT, Pattern};
use tokio::sync::watch;

use super::run::output::{AccessLost, copy_to_end};
use printer::LogPrinter;
use stored::Progress;
pub use writer::Turn;
use writer::Writer;

model::flags! {
    /// Flags that select the output to print.
    pub struct LogFlags {
        /// Print only the standard output.
        stdout: Option<bool>,
        /// Print only the standard error, to the standard output.
        stderr: Option<bool>,
        /// Follow the output until the task exits.
        follow: bool,
        /// Print only the last N lines of each task; 'all' prints all. With --since, --until or --grep, earlier
        /// instances add only lines that are among the last N of their app or job.
        tail: Option<String>,
        /// Print only output since this time: 10m for the last ten minutes, or a time such as
        /// 2026-01-31T08:00:00Z.
        since | since_time: Option<String>,
        /// Print only output up to this time, in the same format as --since. --follow ends then.
        until: Option<String>,
        /// Print only lines that contain this literal text, ignoring case and colour codes. The agent searches the last
        /// 64 MiB of each stream for up to 10,000 lines; --tail counts matching lines.
        grep: Option<String>,
        /// With --grep, also print this many lines after each match, up to 100.
        after_context: Option<usize>,
        /// With --grep, also print this many lines before each match, up to 100.
        before_context: Option<usize>,
        /// With --grep, also print this many lines before and after each match, up to 100.
        context_lines: Option<usize>,
        /// Prefix each line with its timestamp.
        timestamps: bool,
    }
}

pub fn describe(command: Command) -> Command {
    let short = |letter: char| move |flag: Arg| flag.short(letter);
    command
        .mut_arg("follow", short('f'))
        .mut_arg("tail", |tail| tail.short('n').allow_negative_numbers(true))
        .mut_arg("grep", |grep| grep.allow_hyphen_values(true))
        .mut_arg("after_context", short('A'))
        .mut_arg("before_context", short('B'))
        .mut_arg("context_lines", short('C'))
        .mut_arg("timestamps", short('t'))
}

/// Selects a part of the output.
#[derive(Clone, Debug, Default)]
pub struct LogOptions {
    /// Whether to show standard output and standard error.
    shown: [bool; 2],
    /// Continue until the task has exited.
    pub follows: bool,
    /// Limit of lines of the existing output.
    tail: Option<u64>,
    /// Show only output since this time, in milliseconds since 1970.
    since: Option<i64>,
    /// Show only output up to this time.
    until: Option<i64>,
    /// Show only lines that match.
    pattern: Option<Pattern>,
    context: Context,
    has_times: bool,
    /// Print both streams to the standard output.
    is_merged: bool,
    /// What [`stored::print()`] has printed of each task, by its id.
    printed: Arc<BTreeMap<String, Progress>>,
    /// The offsets at which to continue the output of one task.
    resume: Option<[u64; 2]>,
}

pub fn now_millis() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

fn has_passed(until: Option<i64>) -> bool {
    until.is_some_and(|until| until <= now_millis())
}

/// The time of `--since` or `--until` in milliseconds since 1970. A duration counts back from `now`.
pub fn read_time(flag: &Setting<Option<String>>, now: i64) -> Result<Option<i64>, CommandError> {
    let Some(text) = flag.text() else { return Ok(None) };
    let expected = "expected a duration such as 10m or 1h30m, or a time such as 2026-01-31T08:00:00Z";
    let time = model::since::parse(text, now).ok_or_else(|| flag.invalid_value(text, expected))?;
    Ok(Some(time))
}

impl LogFlags {
    fn line_limit(&self) -> Result<Option<u64>, CommandError> {
        match self.tail.text().map(str::trim) {
            // kubectl: -1 means all lines.
            None | Some("all" | "-1") => Ok(None),
            Some(text) => {
                let expected = "expected a number of lines, or all";
                let lines = text.parse::<u64>().map_err(|_| self.tail.invalid_value(text, expected))?;
                Ok(Some(lines))
            }
        }
    }

    fn context(&self) -> Result<Context, CommandError> {
        let mut context = Context::default();
        let mut is_given = false;
        // As in grep, -A and -B take precedence over -C.
        if let Some(lines) = self.context_lines.get()? {
            context = Context { before: lines, after: lines };
            is_given = true;
        }
        for (flag, side) in
            [(&self.before_context, &mut context.before), (&self.after_context, &mut context.after)]
        {
            if let Some(lines) = flag.get()? {
                *side = lines;
                is_given = true;
            }
        }
        if context.before.max(context.after) > MAX_CONTEXT {
            return Err(usage(format!("-A, -B and -C take at most {MAX_CONTEXT} lines of context")));
        }
        if is_given && self.grep.text().is_none() {
            return Err(usage("-A, -B and -C print the lines around matches, so they need --grep"));
        }
        Ok(context)
    }
}

impl LogOptions {
    pub fn read(flags: &Flags) -> Result<LogOptions, CommandError> {
        let log_flags: LogFlags = flags.typed();
        let stdout = log_flags.stdout.get()?;
        let stderr = log_flags.stderr.get()?;
        // A single stream with its flag set excludes the other one.
        let shown = [stdout.unwrap_or(stderr != Some(true)), stderr.unwrap_or(stdout != Some(true))];
        let tail = log_flags.line_limit()?;

        let now = now_millis();
        let since = read_time(&log_flags.since, now)?;
        let until = read_time(&log_flags.until, now)?;
        if since.zip(until).is_some_and(|(since, until)| until < since) {
            return Err(usage(
                "--until is before --since; a duration counts back from now, as in --since=2h --until=1h",
            ));
        }
        if since.is_some() && since == until {
            return Err(usage(
                "--since and --until are the same time, so the period is empty; a date alone means 00:00 UTC",
            ));
        }

        let pattern = log_flags
            .grep
            .text()
            .map(|text| Pattern::new(text).map_err(|why| log_flags.grep.invalid_value(text, why)));
        Ok(LogOptions {
            shown,
            follows: log_flags.follow.get()? && !has_passed(until),
            tail,
            since,
            until,
            pattern: pattern.transpose()?,
            context: log_flags.context()?,
            has_times: log_flags.timestamps.get()?,
            ..LogOptions::default()
        })
    }

    /// All present and future output.
    pub fn following() -> LogOptions {
        LogOptions { shown: [true; 2], follows: true, ..LogOptions::default() }
    }

    pub fn with_times(self, has_times: bool) -> LogOptions {
        LogOptions { has_times, ..self }
    }

    pub fn has_tail(&self) -> bool {
        self.tail.is_some()
    }

    /// Whether the options select by time or text, and so apply to all stored instances instead of the current ones.
    pub fn is_search(&self) -> bool {
        self.since.is_some() || self.until.is_some() || self.pattern.is_some()
    }

    /// Whether the time of `--until` has passed, so that following ends.
    pub fn is_over(&self) -> bool {
        has_passed(self.until)
    }

    /// Whether [`stored::print()`] has printed the beginning of a task's output, and more may follow.
    pub fn resumes(&self, task_id: &str) -> bool {
        matches!(self.printed.get(task_id), Some(Progress::Partial(_)))
    }

    /// The same options with both streams on the standard output.
    #[must_use]
    pub fn merged(self) -> LogOptions {
        LogOptions { is_merged: true, ..self }
    }

    /// The same options without a limit of lines or a start time.
    #[must_use]
    pub fn whole(self) -> LogOptions {
        LogOptions { tail: None, since: None, ..self }
    }

    /// Prints the output of a task until the task has exited, without what [`stored::print()`] has printed of it. `label` is
    /// written before each line.
    pub async fn print(
        &self,
        task_id: &str,
        sandbox: Sandbox,
        label: Option<String>,
        ended: watch::Receiver<bool>,
        turn: Turn,
    ) -> anyhow::Result<()> {
        let options = match self.printed.get(task_id) {
            Some(Progress::Complete) => return Ok(()),
            Some(Progress::Partial(offsets)) => LogOptions { resume: Some(*offsets), ..self.clone().whole() },
            None => self.clone(),
        };
        let has_ended = *ended.borrow();
        let printer =
            Box::pin(LogPrinter::start(&options, sandbox, Writer::new(&options, label, turn), has_ended))
                .await?;
        // With a pattern, `start` has already printed the existing matches.
        if self.pattern.is_some() && !self.follows {
            return Ok(());
        }
        copy_to_end(printer, ended).await
    }
}

/// Prints the error of one of several tasks, such as a lost agent, and returns `Ok` so that the others go on.
/// Only a closed pipe and lost access remain errors.
pub fn report(copied: anyhow::Result<()>) -> anyhow::Result<()> {
    match copied {
        Err(error) if !print::is_closed_pipe(&error) && !error.is::<AccessLost>() => {
            print::note(format_args!("tepui: {error:#}"));
            Ok(())
        }
        copied => copied,
    }
}

/// Label for the lines of a task, to distinguish several: the beginning of an instance's random part, with the name of
/// a pod's container, or else the whole id, which begins with the name that they share.
pub fn label(task: &str) -> String {
    if let Some((instance, Some(container))) = InstanceId::read_task_id(task) {
        let random: String = instance.uuid.to_string().chars().take(8).collect();
        return format!("{random} {} | ", print::visible(container));
    }
    // Marathon 1.8: `shop_web.instance-<uuid>._app.1`.
    let after_marker = task.split_once(".instance-").map(|(_, random)| random.to_owned());
    let random = after_marker.or_else(|| Some(InstanceId::of_task(task)?.uuid.to_string()));
    let label = random.map_or_else(|| task.to_owned(), |random| random.chars().take(8).collect());
    format!("{} | ", print::visible(&label))
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<LogOptions, CommandError> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, text)| values.set(name, *text));
        LogOptions::read(&Flags { values, ..Flags::default() })
    }

    #[test]
    fn both_streams_are_shown_unless_one_is_reported() {
        for (pairs, shown) in [
            (&[][..], [true, true]),
            (&[("stderr", "true")], [false, true]),
            (&[("stdout", "true")], [true, false]),
            (&[("stdout", "true"), ("stderr", "true")], [true, true]),
            (&[("stderr", "false")], [true, false]),
        ] {
            assert_eq!(read(pairs).unwrap().shown, shown, "{pairs:?}");
        }
    }

    #[test]
    fn tail_and_since_flags_are_parsed() {
        let tail = |text: &str| read(&[("tail", text)]).ok().map(|options| options.tail);
        assert_eq!(
            [tail("3"), tail(" 0"), tail("all"), tail("-1")],
            [Some(Some(3)), Some(Some(0)), Some(None), Some(None)]
        );
        assert_eq!([tail("x"), tail("-3"), tail("")], [None, None, None]);
        assert!(read(&[("since", "10m")]).unwrap().since.is_some() && read(&[("since", "soon")]).is_err());
    }

    #[test]
    fn until_must_not_precede_since_and_ends_following() {
        assert!(read(&[("since", "2h"), ("until", "1h")]).unwrap().is_search());
        assert!(read(&[("since", "1h"), ("until", "2h")]).is_err() && read(&[("until", "soon")]).is_err());
        assert!(read(&[("since", "2026-12-31"), ("until", "2026-12-31")]).is_err());
        let follows = |until| read(&[("follow", "true"), ("until", until)]).unwrap().follows;
        assert_eq!(["1m", "2999-01-01"].map(follows), [false, true]);
    }

    #[test]
    fn context_needs_a_pattern_and_has_a_limit() {
        let options = read(&[("grep", "x"), ("context_lines", "3"), ("after_context", "0")]).unwrap();
        assert_eq!(options.context, Context { before: 3, after: 0 });
        assert!(read(&[("grep", "x"), ("before_context", "101")]).is_err());
        assert!(read(&[("context_lines", "1")]).is_err());
    }

    #[test]
    fn instances_have_short_labels() {
        let uuid = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let ids = ["shop_web.", "web.example.", "shop_web.instance-"].map(|app| format!("{app}{uuid}"));
        for id in ids.into_iter().chain([format!("shop_web.instance-{uuid}._app.1")]) {
            assert_eq!(label(&id), "2c2ab1f6 | ");
        }
        assert_eq!(label(&format!("shop_web.instance-{uuid}.server")), "2c2ab1f6 server | ");
        assert_eq!(label("website-00c0ffee"), "website-00c0ffee | ");
    }
}
