//! Finds out whether the holder of a key is running, before the key moves to another address.
//!
//! Agents may be behind NAT, and a connection can outlast its host. So every server ends its long polls for the view:
//! a running agent, of any version, sends its next one at once.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use background::JoinSet;
use sdk::http::HttpRequest;
use security::Caller;
use security::tls::Certificate;
use serving::{Json, audit};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Handle;
use super::handle::PROBE_TIMEOUT;
use crate::host::{exchange, json_request};
use crate::logic::{HolderProbe, KeyMove};
use crate::{ApiError, HostKind, host_port};

pub(super) const PATH: &str = "/internal/probe";
/// How long a server waits for an agent's next poll. It covers the agent's pauses after an outage.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// Rounds while a server doesn't respond. In that time its agents give up their polls, and turn to another one.
const MAX_ROUNDS: usize = 3;
/// The default port of an agent.
const AGENT_PORT: u16 = 5051;

/// A probe that waits for an agent's next poll.
#[derive(Debug)]
pub(super) struct AwaitedPoll {
    key_move: KeyMove,
    answer: mpsc::Sender<()>,
}

impl AwaitedPoll {
    pub(super) fn on_poll(&self, key_hash: Option<&str>, certificate: &Certificate, source: IpAddr) {
        let is_holder =
            key_hash == Some(self.key_move.key_hash.as_str()) && certificate.is_for(self.key_move.from);
        // An agent that has kept running while its host's address changed is the applicant itself.
        if is_holder && source.to_canonical() != self.key_move.to {
            // The probe may have ended, or have its answer.
            let _ = self.answer.try_send(());
        }
    }
}

/// Looks for the holder, and for any machine at its address.
pub(super) async fn probe(handle: &Handle, key_move: KeyMove) -> HolderProbe {
    // The holder's firewall may drop what goes to other ports.
    let port = if key_move.kind == HostKind::Server { handle.ports().cluster } else { AGENT_PORT };
    let (has_answered, is_address_in_use) =
        tokio::join!(ask_all(handle, &key_move), is_in_use(key_move.from, port));
    HolderProbe { key_move, has_answered, is_address_in_use }
}

/// Whether a machine has this address. Its kernel refuses the connection if nothing listens.
async fn is_in_use(address: IpAddr, port: u16) -> bool {
    match timeout(PROBE_TIMEOUT, TcpStream::connect((address, port))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

/// Whether any server reaches the holder.
async fn ask_all(handle: &Handle, key_move: &KeyMove) -> bool {
    for _ in 0..MAX_ROUNDS {
        let mut answers = JoinSet::new();
        for server in handle.0.view.current().addresses() {
            answers.spawn(ask(handle.clone(), server, key_move.clone()));
        }

        let mut is_complete = true;
        while let Some(answer) = answers.join_next().await {
            match answer {
                Ok(Some(true)) => return true,
                Ok(Some(false)) => {}
                _ => is_complete = false,
            }
        }
        if is_complete || key_move.kind == HostKind::Server {
            break;
        }
    }
    false
}

/// Whether a server reaches the holder; `None` if that server doesn't respond.
async fn ask(handle: Handle, server: IpAddr, key_move: KeyMove) -> Option<bool> {
    if server == handle.address() {
        return Some(is_reached(&handle, key_move).await);
    }

    let request = HttpRequest { timeout: POLL_TIMEOUT + PROBE_TIMEOUT, ..json_request(PATH, &key_move) };
    exchange(handle.client(), &host_port(server, handle.ports().cluster), &request).await.ok()
}

async fn is_reached(handle: &Handle, key_move: KeyMove) -> bool {
    if key_move.kind == HostKind::Server {
        return handle.is_reachable(key_move.from).await;
    }

    let (answer, mut answers) = mpsc::channel(1);
    handle.0.awaited_polls.send_modify(|polls| {
        polls.retain(|poll| !poll.answer.is_closed());
        polls.push(AwaitedPoll { key_move, answer });
    });
    timeout(POLL_TIMEOUT, answers.recv()).await.is_ok()
}

/// This server's part in the probe of another one.
pub(super) async fn respond(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Json(key_move): Json<KeyMove>,
) -> Result<Json<bool>, ApiError> {
    super::host_api::require_server(&caller)?;
    audit::set_is_change(false);
    Ok(Json(is_reached(&handle, key_move).await))
}
