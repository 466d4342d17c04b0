//! Collects the names of undone steps from the agent's log.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

static UNDONE_STEPS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Takes the names of the steps that were undone since the last call, in order.
pub fn take_undone_steps() -> Vec<String> {
    std::mem::take(&mut *UNDONE_STEPS.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Starts to collect.
pub fn listen() {
    tracing::subscriber::set_global_default(Listener).unwrap();
}

struct Listener;

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "agent::service::containerizer::steps"
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        if line.is_undone {
            UNDONE_STEPS.lock().unwrap_or_else(PoisonError::into_inner).push(line.step);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line {
    step: String,
    is_undone: bool,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "step" {
            value.clone_into(&mut self.step);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.is_undone |= field.name() == "message" && format!("{value:?}") == "undone";
    }
}
