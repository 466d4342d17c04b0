//! Asks agents through the master whether they would launch new definitions, and returns the answers as events.

use std::collections::BTreeSet;
use std::time::Duration;

use api::admission::ROUTE;
use background::JoinSet;
use http::StatusCode;
use model::listeners::is_unavailable;
use scheduling::{LoopHandle, MasterClient, TermEnd};
use sdk::http::HttpRequest;
use serde_json::json;
use wire::query::encode;

use crate::logic::{CheckEvent, Event, LaunchCheck, State};

/// Minimum time between two requests with the same question.
const PAUSE: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the questions of each view, until the term ends.
pub(super) async fn run(event_loop: LoopHandle<State>, master: MasterClient) -> TermEnd {
    let mut views = event_loop.views();
    let mut asked = BTreeSet::new();
    let mut running = JoinSet::new();

    loop {
        let view = event_loop.view();
        let checks = view.launch_checks.clone();
        for question in view.open_launch_checks() {
            let key = (question.app.clone(), question.config, question.agent.clone());
            if asked.insert(key.clone()) {
                let event_loop = event_loop.clone();
                let master = master.clone();
                running.spawn(async move {
                    if let Some(answer) = ask(&master, question).await {
                        event_loop.send_event(Event::Check(answer)).await;
                    }
                    tokio::time::sleep(PAUSE).await;
                    key
                });
            }
        }
        drop(view);

        let change = async { views.wait_for(|view| !view.launch_checks.is_same(&checks)).await.is_ok() };
        tokio::select! {
            is_leading = change => {
                if !is_leading {
                    return TermEnd::Lost("the event loop has stopped".to_owned());
                }
            }
            Some(Ok(key)) = running.join_next() => {
                asked.remove(&key);
            }
        }
    }
}

/// Sends one request; `None` if it has to be repeated.
async fn ask(master: &MasterClient, question: LaunchCheck) -> Option<CheckEvent> {
    let path = format!("/agent/{}{ROUTE}", encode(question.agent.as_str()));
    let request = HttpRequest::post(&path, wire::media::JSON, json!(&*question.needs).to_string().into());
    let response = Box::pin(master.send(request, REQUEST_TIMEOUT)).await.ok()?;

    let status = response.status;
    let refusals = if status == StatusCode::OK {
        Some(serde_json::from_slice(&response.body).ok()?)
    } else if is_unavailable(status.as_u16(), &response.body) {
        tracing::warn!(app = %question.app, %status, "updating without the agent's check of the new definition");
        None
    } else {
        return None;
    };
    Some(CheckEvent::Launch(question.into(), refusals))
}
