//! Logs to standard error, one line per event, as text or JSON.

use std::borrow::Cow;
use std::io::{self, Write};
use std::sync::{LazyLock, OnceLock};

use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::reload::Handle;
use tracing_subscriber::{EnvFilter, reload};

/// The default log level if `RUST_LOG` is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Master and agent: all activity.
    Service,
    /// Other commands: only warnings and errors.
    Command,
}

/// Installs the global logger. `format` is `text` or `json`; `RUST_LOG` overrides the level.
pub fn start(format: &str, level: Level) -> Result<(), String> {
    let default = match level {
        Level::Service => "info,h2=warn,hyper=warn,tonic=warn,zookeeper_client=warn",
        // The ZooKeeper client warns of each attempt that it repeats. A command reports the outcome itself.
        Level::Command => "warn,zookeeper_client=error",
    };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    let initial = filter.to_string();

    // Events that can't be written (disk full, reader closed) are dropped. The library would report that to standard
    // error as well, and panic there.
    let coloured = format == "text" && io::IsTerminal::is_terminal(&io::stderr());
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(coloured)
        .with_writer(OneLine { coloured, prefix: "" })
        .log_internal_errors(false);

    let started = match format {
        "text" => {
            let log = log.with_filter_reloading();
            install_level_switch(initial, log.reload_handle());
            log.try_init()
        }
        "json" => {
            let log = log.json().flatten_event(true).with_filter_reloading();
            install_level_switch(initial, log.reload_handle());
            log.try_init()
        }
        other => return Err(format!("--log_format={other}: expected text or json")),
    };
    started.map_err(|error| format!("failed to initialize logging: {error}"))
}

/// The prefix from which the journal takes a line's priority. Empty unless standard error is the journal.
fn priority_prefix(level: tracing::Level) -> &'static str {
    // Children inherit the variable even if their output is redirected.
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
        let stderr_id =
            rustix::fs::fstat(io::stderr()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
        stderr_id.is_ok_and(|id| std::env::var("JOURNAL_STREAM") == Ok(id))
    });
    match level {
        _ if !*IS_JOURNAL => "",
        tracing::Level::ERROR => "<3>",
        tracing::Level::WARN => "<4>",
        tracing::Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Prints the error with which the program exits.
pub fn print_fatal(error: impl std::fmt::Display) {
    crate::print::note(format_args!("{}tepui: {error}", priority_prefix(tracing::Level::ERROR)));
}

/// Writes each event as one line. Events contain names and messages from frameworks, tasks and agents, which must not be
/// able to forge log lines.
#[derive(Clone, Copy)]
struct OneLine {
    coloured: bool,
    prefix: &'static str,
}

impl MakeWriter<'_> for OneLine {
    type Writer = OneLine;

    fn make_writer(&self) -> OneLine {
        *self
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> OneLine {
        OneLine { prefix: priority_prefix(*event.level()), ..*self }
    }
}

impl Write for OneLine {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.write_all(event).map(|()| event.len())
    }

    /// The library writes each event in one call, including its newline.
    fn write_all(&mut self, event: &[u8]) -> io::Result<()> {
        io::stderr().write_all(&[self.prefix.as_bytes(), &*on_one_line(event, self.coloured)].concat())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Escapes the control characters in an event, except for tabs, the final newline and, if `coloured`, colour sequences.
fn on_one_line(event: &[u8], coloured: bool) -> Cow<'_, [u8]> {
    let (mut text, newline) = match event {
        [text @ .., b'\n'] => (text, &b"\n"[..]),
        text => (text, &b""[..]),
    };
    let is_plain = |byte: &u8| !byte.is_ascii_control() || *byte == b'\t';
    if text.iter().all(is_plain) {
        return Cow::Borrowed(event);
    }

    let mut line = Vec::with_capacity(event.len() + 16);
    while let [byte, rest @ ..] = text {
        if coloured && let Some(length) = colour(text) {
            let (colour, rest) = text.split_at(length);
            line.extend(colour);
            text = rest;
            continue;
        }

        if is_plain(byte) {
            line.push(*byte);
        } else {
            line.extend(byte.escape_ascii());
        }
        text = rest;
    }

    line.extend(newline);
    Cow::Owned(line)
}

/// The length of a colour sequence at the beginning of `text`, such as those that the library writes.
fn colour(text: &[u8]) -> Option<usize> {
    let inner = text.strip_prefix(b"\x1b[")?;
    let length = inner.iter().position(|byte| !byte.is_ascii_digit() && *byte != b';')?;
    // The 3 more bytes are `ESC [` and the final `m`.
    (inner[length] == b'm').then_some(length + 3)
}

type LevelSwitch = Box<dyn Fn(u32) -> Result<(), reload::Error> + Send + Sync>;

static LEVEL_SWITCH: OnceLock<LevelSwitch> = OnceLock::new();

/// Lets [`set_level`] replace the log's filter. `initial_filter` is restored for level 0.
fn install_level_switch<S: 'static>(initial_filter: String, log: Handle<EnvFilter, S>) {
    LEVEL_SWITCH.get_or_init(|| {
        Box::new(move |level| log.reload(EnvFilter::new(directives(level).unwrap_or(&initial_filter))))
    });
}

/// Changes the running log to a level of Mesos.
pub fn set_level(level: u32) -> Result<(), reload::Error> {
    LEVEL_SWITCH.get().map_or(Ok(()), |switch| switch(level))
}

/// The filter for a log level of Mesos; none for the level at the start.
fn directives(level: u32) -> Option<&'static str> {
    match level {
        0 => None,
        1 => Some("debug,h2=info,hyper=info,hyper_util=info,tonic=info,tower=info,rustls=info,reqwest=info"),
        _ => Some("trace,h2=debug,hyper=debug,hyper_util=debug,tonic=debug,tower=debug"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_event_is_always_one_line() {
        for (event, line, coloured) in [
            (
                "INFO a: framework added name=x\n",
                "INFO a: framework added name=x\n",
                "INFO a: framework added name=x\n",
            ),
            (
                "name=x\n2026 ERROR\r\u{7f}\0\tz\n",
                "name=x\\n2026 ERROR\\r\\x7f\\x00\tz\n",
                "name=x\\n2026 ERROR\\r\\x7f\\x00\tz\n",
            ),
            ("\x1b[2;1mü\x1b[0m\n", "\\x1b[2;1mü\\x1b[0m\n", "\x1b[2;1mü\x1b[0m\n"),
            ("\x1b]0;t\x07\x1b[2J\x1b[", "\\x1b]0;t\\x07\\x1b[2J\\x1b[", "\\x1b]0;t\\x07\\x1b[2J\\x1b["),
            ("\n\n", "\\n\n", "\\n\n"),
            ("", "", ""),
        ] {
            assert_eq!(on_one_line(event.as_bytes(), false), line.as_bytes(), "{event:?}");
            assert_eq!(on_one_line(event.as_bytes(), true), coloured.as_bytes(), "{event:?}");
        }
    }

    #[test]
    fn every_log_level_is_a_valid_filter() {
        assert_eq!(directives(0), None);
        for level in [1, 2, u32::MAX] {
            assert!(EnvFilter::try_new(directives(level).unwrap()).is_ok(), "{level}");
        }
    }
}
