//! Prints the progress of deploys and of copies of volumes.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use command_line::print;
use indicatif::{ProgressBar, ProgressStyle};
use stack::progress::Progress;

/// Longer lines of a task's output are cut.
const MAX_WIDTH: usize = 500;
/// Interval between lines about a copy without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

thread_local! {
    /// A command copies one volume at a time.
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
}

/// A progress bar on a terminal, and otherwise an occasional line.
struct Meter {
    bar: ProgressBar,
    printed: Instant,
}

impl Meter {
    fn new(volume: String) -> Meter {
        let style = ProgressStyle::with_template("{prefix}: {msg} ({elapsed})");
        let bar =
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        Meter { bar: bar.with_prefix(volume), printed: Instant::now() }
    }

    fn show(&mut self, amount: String) {
        if self.bar.is_hidden() && self.printed.elapsed() >= LINE_INTERVAL {
            self.printed = Instant::now();
            print::note(format_args!("{}: {amount}", self.bar.prefix()));
        }
        self.bar.set_message(amount);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Makes this process print all progress.
pub fn install() {
    stack::progress::set_default(show);
}

fn show(progress: Progress) {
    match progress {
        Progress::Note(text) => print::note(text),
        Progress::Warning(text) => print::note(format_args!("tepui: warning: {text}")),
        // A closed pipe must not end the command before its work is done.
        Progress::Result(text) => drop(print::line(&text)),
        Progress::Waiting { reason } => {
            print::note(format_args!(
                "{reason}; waiting for that command to finish (--force_unlock takes over)"
            ));
        }
        Progress::Copying { volume, amount } => {
            METER.with_borrow_mut(|meter| meter.get_or_insert_with(|| Meter::new(volume)).show(amount));
        }
        Progress::Replaced { ids } => {
            print::note(format_args!("the former data is kept; `tepui volume restore {ids}` brings it back"));
        }
        Progress::CopyEnded => METER.set(None),
        Progress::Output { workload, file, lines } => print::note(describe_output(&workload, file, &lines)),
    }
}

fn describe_output(workload: &str, file: &str, lines: &[String]) -> String {
    let lines: Vec<String> = lines.iter().map(|line| print::cut(line, MAX_WIDTH)).collect();
    format!("{workload}: the end of its {file}:\n    {}", lines.join("\n    "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_of_output_are_cut() {
        let text = describe_output("/web", "stderr", &["x".repeat(9000)]);

        assert_eq!(text, format!("/web: the end of its stderr:\n    {}…", "x".repeat(MAX_WIDTH - 1)));
    }
}
