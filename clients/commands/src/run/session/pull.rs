//! Shows the progress of the image pull that a task waits for.

use std::io::{IsTerminal as _, stderr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use background::AbortHandle;
use client::{AgentClient, decoration};
use command_line::print::{self, bytes};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Without a terminal, the time until the first line; the intervals grow.
const FIRST_LINE: Duration = Duration::from_secs(5);

/// Shows the progress as a bar or as lines until it is dropped.
pub(super) struct PullProgress {
    bar: Arc<OnceLock<ProgressBar>>,
    watching: AbortHandle,
}

impl PullProgress {
    pub(super) fn start(agent: AgentClient, task: String) -> PullProgress {
        let bar = Arc::new(OnceLock::new());
        let watching = background::spawn(watch(agent, task, bar.clone())).abort_handle();
        PullProgress { bar, watching }
    }

    /// Prints a text that the bar doesn't overwrite.
    pub(super) fn print_above(&self, text: &str) {
        match self.bar.get() {
            Some(bar) => bar.suspend(|| print::note(text)),
            None => print::note(text),
        }
    }
}

impl Drop for PullProgress {
    fn drop(&mut self) {
        self.watching.abort();
        if let Some(bar) = self.bar.get() {
            bar.finish_and_clear();
        }
    }
}

/// Polls the agent until aborted. Shows a bar on a terminal, and otherwise prints lines at doubling intervals.
async fn watch(agent: AgentClient, task: String, bar: Arc<OnceLock<ProgressBar>>) {
    let (began, mut next_line) = (Instant::now(), FIRST_LINE);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The task may start even if the agent doesn't report the progress.
        let Some(answer) = decoration(agent.pending_operations().await) else { continue };
        let Some(pull) = answer.pull_of(&task) else { continue };
        if stderr().is_terminal() {
            let bar = bar.get_or_init(|| bar_for(&pull.image));
            bar.set_length(pull.total);
            bar.set_position(pull.done);
        } else if began.elapsed() >= next_line {
            print::note(format_args!(
                "tepui: pulling {}: {} of {}",
                pull.image,
                bytes(pull.done),
                bytes(pull.total)
            ));
            next_line += next_line;
        }
    }
}

fn bar_for(image: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("tepui: pulling {prefix} [{bar:30}] {bytes}/{total_bytes}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(0).with_prefix(image.to_owned()).with_style(style)
}
