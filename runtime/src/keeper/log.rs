//! The keeper's log: warnings and errors, one line each, by a single write to its file.
//!
//! A container's first process writes to it too, until it has executed the init, so there is no buffer and no lock
//! here.
use std::fmt::{Debug, Write};
use std::os::fd::OwnedFd;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// Longest line in bytes.
const MAX_LINE: usize = 4096;

struct Log(OwnedFd);

/// Sends this process' log events to `file`.
pub(crate) fn start(file: OwnedFd) {
    // Fails only when a subscriber is set already, which never happens in a keeper.
    let _ = tracing::subscriber::set_global_default(Log(file));
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // At each start libcontainer warns of what the keeper does in its place: seccomp, and reaping.
        let level = if metadata.target().starts_with("libcontainer") { Level::ERROR } else { Level::WARN };
        *metadata.level() <= level
    }

    fn max_level_hint(&self) -> Option<tracing::level_filters::LevelFilter> {
        Some(tracing::level_filters::LevelFilter::WARN)
    }

    // Spans are ignored, so all get the same id.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(format!("{} ", crate::keeper::unix_ms()));
        let _ = write!(line.0, "{} {}:", event.metadata().level(), event.metadata().target());
        event.record(&mut line);
        let end = line.0.floor_char_boundary(MAX_LINE);
        let mut text = line.0[..end].replace('\n', " ");
        text.push('\n');
        let _ = rustix::io::write(&self.0, text.as_bytes());
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
