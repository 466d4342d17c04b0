//! A service of a stack holds its routes while it has no task, for as long as Marathon is meant to run it. So a crash or
//! an update passes no requests to another app, whether that has the same route or a wider one.

use std::collections::{BTreeMap, BTreeSet};

use model::services::STACK_LABEL;
use routing::claims::CREATED_LABEL;
use security::access::PATH_LABEL;
use serde::{Deserialize, Serialize};

pub(super) type Labels = BTreeMap<String, String>;

/// The services of stacks that are meant to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::ingress) enum Wanted {
    /// Marathon hasn't answered yet, so all holds stay.
    #[default]
    Unknown,
    /// There is no Marathon, or it doesn't tell. Nothing is held, since nothing would end the hold.
    Unavailable,
    Paths(BTreeSet<String>),
}

impl Wanted {
    pub(super) fn allows_hold(&self, path: &str) -> bool {
        *self != Wanted::Unavailable && !self.is_stopped(path)
    }

    /// Whether the service of a stack at this path is known to be stopped or removed.
    pub(super) fn is_stopped(&self, path: &str) -> bool {
        matches!(self, Wanted::Paths(paths) if !paths.contains(path))
    }
}

/// An app that holds its routes, as it is saved for a restart of the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ingress) struct RouteHold {
    pub(super) framework: String,
    pub(super) name: String,
    pub(super) since: Option<String>,
    /// For the routes whose time is not `since`, by their claims.
    #[serde(default)]
    pub(super) route_times: BTreeMap<String, Option<String>>,
    pub(super) holders: BTreeSet<String>,
    /// Those of one of its tasks.
    pub(super) labels: Labels,
}

/// When the app of a task was created. The timestamps have a fixed width, so they sort as strings.
pub(super) fn created(labels: &Labels) -> Option<&String> {
    labels.get(CREATED_LABEL)
}

/// The path of a task that belongs to a stack.
pub(super) fn service_path(labels: &Labels) -> Option<&String> {
    if labels.contains_key(STACK_LABEL) { labels.get(PATH_LABEL) } else { None }
}

/// The command that makes these services give their routes up; `None` unless they are directly in one stack.
pub(super) fn stop_command(stack: &str, holders: &BTreeSet<String>) -> Option<String> {
    let mut services = Vec::new();
    for path in holders {
        services.push(path.strip_prefix(stack)?.strip_prefix('/')?);
    }
    if services.is_empty() {
        return None;
    }
    Some(format!("tepui compose -p {} stop {}", stack.trim_start_matches('/'), services.join(" ")))
}
