//! Reads the quotas of roles from the master, to spread instances despite a limit and to explain why they wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::Milli;
use scheduling::{LoopHandle, MasterClient, TermEnd};
use serde_json::Value;
use tokio::time::Instant;

use crate::logic::{CheckEvent, Event, QuotaLimit, Quotas, State, View};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while no instance waits.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Polls until the term ends. No quotas are known while the master doesn't answer.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut next_idle_poll = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_due = Instant::now() >= next_idle_poll && has_role(&event_loop.view());
        if (!is_due && !has_waiting_role(&event_loop.view())) || master.leader().is_none() {
            continue;
        }
        next_idle_poll = Instant::now() + IDLE_POLL_INTERVAL;
        let quotas = read(&master.get("/roles", REQUEST_TIMEOUT).await.unwrap_or_default());
        if quotas != *event_loop.view().quotas {
            event_loop.send_event(Event::Check(CheckEvent::Quotas(Arc::new(quotas)))).await;
        }
    }
}

/// Whether this scheduler uses a role that can have a quota.
fn has_role(view: &View) -> bool {
    let mut goals = view.apps.values().filter_map(|app| app.record.active.as_ref());
    view.settings.role != "*"
        || view.groups.values().any(|group| group.enforce_role)
        || goals.any(|goal| view.settings.role_of(&goal.spec) != "*")
}

/// Whether any waiting instance has a role that can have a quota.
fn has_waiting_role(view: &View) -> bool {
    let waiting = view.apps.values().filter(|app| app.missing.is_some());
    waiting.filter_map(|app| app.record.active.as_ref()).any(|goal| view.settings.role_of(&goal.spec) != "*")
}

/// Reads the limits in the master's `/roles`.
pub(crate) fn read(response: &Value) -> Quotas {
    let amount = |value: &Value| value.as_f64().and_then(Milli::from_f64);
    let role = |role: &Value| {
        let quota = &role["quota"];
        let limits = quota["limit"].as_object()?.iter().filter_map(|(name, limit)| {
            let consumed = amount(&quota["consumed"][name]).unwrap_or_default();
            Some((name.clone(), QuotaLimit { limit: amount(limit)?, consumed }))
        });
        let limits: BTreeMap<String, QuotaLimit> = limits.collect();
        Some((role["name"].as_str()?.to_owned(), limits)).filter(|(_, limits)| !limits.is_empty())
    };
    response["roles"].as_array().into_iter().flatten().filter_map(role).collect()
}
