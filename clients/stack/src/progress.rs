//! What a deploy or a restore has to say before its result.
//!
//! Nearly every read can fail with a warning, so the observer is found as with `tracing`, and not passed down: it is
//! that of the [current future](observe), or else that of the [process](set_default).

use std::fmt::Display;
use std::sync::OnceLock;

use client::text::visible;

/// One message. Texts from outside have no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A step, a wait, or a remark.
    Note(String),
    Warning(String),
    /// Lines of the result, such as the plan or an app's address.
    Result(String),
    /// Another command holds the stack's lease, and this one waits for it.
    Waiting {
        reason: String,
    },
    /// How much of a volume has been copied. Each replaces the one before.
    Copying {
        volume: String,
        amount: String,
    },
    CopyEnded,
    /// A restore has kept the former data as the copies with these ids, which commas separate.
    Replaced {
        ids: String,
    },
    /// The last lines that a failed task has written to a file.
    Output {
        workload: String,
        file: &'static str,
        lines: Vec<String>,
    },
}

type Observer = Box<dyn Fn(Progress) + Send>;

static DEFAULT: OnceLock<fn(Progress)> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Observer;
}

/// Sets the observer of all work outside of [`observe`]. Only the first call counts.
pub fn set_default(observer: fn(Progress)) {
    DEFAULT.get_or_init(|| observer);
}

/// Runs `work`, and gives its progress to `observer` alone.
pub async fn observe<T>(observer: impl Fn(Progress) + Send + 'static, work: impl Future<Output = T>) -> T {
    CURRENT.scope(Box::new(observer), work).await
}

pub(crate) fn report(progress: Progress) {
    if CURRENT.try_with(|_| ()).is_ok() {
        CURRENT.with(|observer| observer(progress));
    } else if let Some(observer) = DEFAULT.get() {
        observer(progress);
    }
}

pub fn note(text: impl Display) {
    report(Progress::Note(text.to_string()));
}

pub(crate) fn result(text: impl Display) {
    report(Progress::Result(text.to_string()));
}

pub fn warn(text: impl Display) {
    report(Progress::Warning(visible(&text.to_string())));
}

/// The value of a read, or else a warning that `subject`, a plural, is unknown.
pub fn warn_if_unknown<T>(subject: &str, result: Result<T, impl Into<anyhow::Error>>) -> Option<T> {
    result.map_err(|error| warn_unknown(subject, &error.into())).ok()
}

fn warn_unknown(subject: &str, error: &anyhow::Error) {
    note(visible(&format!("warning: {subject} are unknown: {error:#}")));
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    async fn run_observed(name: &str) -> Vec<Progress> {
        let (sender, receiver) = mpsc::channel();
        let work = async {
            note(name);
            tokio::task::yield_now().await;
            warn(format_args!("{name}\x1b"));
        };
        observe(move |progress| sender.send(progress).unwrap(), work).await;
        receiver.try_iter().collect()
    }

    #[tokio::test]
    async fn concurrent_deploys_have_their_own_observers() {
        let (shop, blog) = tokio::join!(run_observed("shop"), run_observed("blog"));

        assert_eq!(shop, [Progress::Note("shop".into()), Progress::Warning("shop\\u{1b}".into())]);
        assert_eq!(blog, [Progress::Note("blog".into()), Progress::Warning("blog\\u{1b}".into())]);
    }
}
