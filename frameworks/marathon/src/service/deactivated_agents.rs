//! Asks the master which agents are deactivated, while an app on all agents waits. No event tells a scheduler that.

use std::time::Duration;

use model::AgentId;
use scheduling::{LoopHandle, MasterClient, TermEnd};
use serde_json::Value;

use crate::logic::{CheckEvent, Count, Event, State, View};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Polls until the term ends. While the master doesn't answer, the apps go on waiting.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if has_waiting_app(&event_loop.view())
            && let Some(response) = master.get("/slaves", REQUEST_TIMEOUT).await
        {
            event_loop.send_event(Event::Check(CheckEvent::Deactivated(read(&response)))).await;
        }
    }
}

fn has_waiting_app(view: &View) -> bool {
    let waiting = view.apps.values().filter(|app| app.missing.is_some());
    waiting.filter_map(|app| app.record.active.as_ref()).any(|goal| goal.count == Count::All)
}

/// The deactivated agents in the master's `/slaves`, and those that its `--whitelist` lacks.
fn read(response: &Value) -> Vec<AgentId> {
    let agents = response["slaves"].as_array().into_iter().flatten();
    let deactivated =
        agents.filter(|agent| agent["deactivated"] == true || agent["outside_whitelist"] == true);
    deactivated.filter_map(|agent| agent["id"].as_str()).map(AgentId::new).collect()
}
