//! The routes by which servers compare their announcements, and by which an administrator tests the receivers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::ensure;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use background::JoinSet;
use client::status::{NOTIFY_TEST_PATH, ReceiverTest, TestOutcome};
use cluster::Handle;
use coordination::HostPort;
use sdk::http::HttpRequest;
use security::Caller;
use security::access::Action;
use serde::de::DeserializeOwned;
use serving::{ErrorResponse, Json};

use super::receiver::DeliveryError;
use super::tracker::PeerState;
use super::{Notifier, message};

/// A GET returns the state of the server that answers, and a POST tests its receivers.
const NOTIFIER_PATH: &str = "/cluster/notifier";
const STATE_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than the timeout of a request to a receiver.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

pub fn routes(notifier: Notifier) -> Router {
    Router::new()
        .route(NOTIFIER_PATH, get(state).post(test_this_server))
        .route(NOTIFY_TEST_PATH, post(test_all_servers))
        .with_state(notifier)
}

async fn state(
    State(notifier): State<Notifier>,
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Option<PeerState>>, ErrorResponse> {
    handle.require(&caller, Action::ViewServers).await?;
    let state = notifier.0.state.borrow().clone();
    Ok(Json(state))
}

async fn require_admin(handle: &Handle, caller: &Caller) -> Result<(), ErrorResponse> {
    serving::audit::set_summary("send a test notification");
    handle.require_admin(caller, "send a test notification").await
}

async fn test_this_server(
    State(notifier): State<Notifier>,
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<ReceiverTest>>, ErrorResponse> {
    require_admin(&handle, &caller).await?;
    let server = server_name(&handle, handle.address());
    let webhook = async {
        let webhook = notifier.0.webhook.as_ref()?;
        Some(webhook.post(&message::test(&notifier.sender_name(&handle))).await)
    };
    let heartbeat = async { Some(notifier.0.heartbeat.as_ref()?.get().await) };
    let (webhook, heartbeat) = tokio::join!(webhook, heartbeat);
    Ok(Json(vec![result(&server, "notify_url", webhook), result(&server, "heartbeat_url", heartbeat)]))
}

/// Any server may become the sender, so each one is tested.
async fn test_all_servers(
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<ReceiverTest>>, ErrorResponse> {
    require_admin(&handle, &caller).await?;

    let mut tests = JoinSet::new();
    for address in handle.peers().into_iter().chain([handle.address()]) {
        let handle = handle.clone();
        tests.spawn(async move {
            let request = HttpRequest::post(NOTIFIER_PATH, wire::media::JSON, "{}".into());
            let results = ask(&handle, address, HttpRequest { timeout: TEST_TIMEOUT, ..request }).await;
            results.unwrap_or_else(|error| {
                vec![ReceiverTest {
                    server: server_name(&handle, address),
                    flag: "notify_url".to_owned(),
                    outcome: TestOutcome::Failed,
                    details: format!("not tested: {error:#}"),
                }]
            })
        });
    }

    let mut results: Vec<ReceiverTest> = tests.join_all().await.into_iter().flatten().collect();
    results.sort_by(|a, b| a.server.cmp(&b.server));
    Ok(Json(results))
}

/// The outcome of testing the receiver in `flag`. `response` is `None` if the flag is not set.
fn result(server: &str, flag: &str, response: Option<Result<String, DeliveryError>>) -> ReceiverTest {
    let (outcome, details) = match response {
        None => (TestOutcome::Unset, String::new()),
        Some(Ok(response)) => (TestOutcome::Delivered, response),
        Some(Err(DeliveryError::Refused { status, body })) => {
            (TestOutcome::Failed, format!("{status} {body}"))
        }
        Some(Err(DeliveryError::Unreachable(why))) => (TestOutcome::Failed, why),
    };
    ReceiverTest { server: server.to_owned(), flag: flag.to_owned(), outcome, details }
}

pub(super) fn server_name(handle: &Handle, address: IpAddr) -> String {
    let name = handle.view().borrow().server(address).map(|server| server.name.clone());
    name.unwrap_or_else(|| address.to_string())
}

/// The states of the other servers that have a webhook and answer.
pub(super) async fn fetch_peer_states(handle: &Handle) -> BTreeMap<IpAddr, PeerState> {
    let mut requests = JoinSet::new();
    for address in handle.peers() {
        let handle = handle.clone();
        requests.spawn(async move {
            let request = HttpRequest { timeout: STATE_TIMEOUT, ..HttpRequest::get(NOTIFIER_PATH) };
            let state: Option<PeerState> = ask(&handle, address, request).await.ok()?;
            Some((address, state?))
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Sends a request to another server's cluster service, and parses the JSON response.
async fn ask<T: DeserializeOwned>(
    handle: &Handle,
    server: IpAddr,
    request: HttpRequest,
) -> anyhow::Result<T> {
    let address = HostPort { host: server.to_string(), port: handle.ports().cluster };
    let response = handle.client().send_request(&address, &request).await?;
    ensure!(response.status.is_success(), "{} {}", response.status, response.message());
    Ok(serde_json::from_slice(&response.body)?)
}
