//! Routes for hosts and logins. They take no JWT: each checks a token, a signature or a client certificate itself,
//! except for the calls between servers, which the HTTP server authenticates.

use std::net::IpAddr;

use authority::install::{BINARY_PATH, SCRIPT_PATH};
use authority::rotation::RotatedKey;
use authority::{
    Claim, HostIdentity, Issued, JoinRequest, Names, RENEW_PATH, REVOKED_PATH, RenewRequest, Subject, files,
    now,
};
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Extension, Router};
use coordination::LeaderDetector as _;
use http::{StatusCode, Uri};
use security::access::SERVER_PRINCIPAL;
use security::{Caller, TlsPeer};
use serde_json::Value;
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, Json, audit};
use wire::query::Query;

use super::{Handle, holder_probe};
use crate::host::{STOPPED_PATH, json_request, stopped_message};
use crate::logic::{Accepted, Call, JoinReply};
use crate::messages::{
    Admission, Announcement, Applicant, CA_PATH, CALL_PATH, FENCE_PATH, JOIN_PATH, LOGIN_PATH, LONG_POLL,
    TIME_HEADER, VIEW_PATH,
};
use crate::{ApiError, CERTIFICATE_LIFETIME, ClusterError, HostKind, KeyFile, Keys, Reason, Refusal, token};

/// The paths that need no JWT. `/hosts/v2/*` are the image registry's routes for agents.
pub(super) const PATHS: &[&str] = &[
    CA_PATH,
    SCRIPT_PATH,
    BINARY_PATH,
    LOGIN_PATH,
    JOIN_PATH,
    RENEW_PATH,
    REVOKED_PATH,
    VIEW_PATH,
    FENCE_PATH,
    STOPPED_PATH,
    authority::encryption::REPORT_PATH,
    "/hosts/v2/*",
];

pub(super) fn routes() -> Router<Handle> {
    Router::new()
        .route(CA_PATH, get(ca_certificate))
        .route(LOGIN_PATH, post(super::login::login))
        .route(JOIN_PATH, post(join))
        .route(RENEW_PATH, post(renew))
        .route(REVOKED_PATH, get(revoked))
        .route(VIEW_PATH, get(view))
        .route(FENCE_PATH, post(super::former_servers::fence))
        .route(STOPPED_PATH, post(stopped))
        .route(CALL_PATH, post(call))
        .route(holder_probe::PATH, post(holder_probe::respond))
}

/// During a rotation `fingerprint` selects the CA. A client that sends none gets the old one.
async fn ca_certificate(State(handle): State<Handle>, uri: Uri) -> Result<impl IntoResponse, ApiError> {
    let query = Query::parse(uri.query().unwrap_or_default());
    let keys = handle.0.view.current().keys;
    let new_fingerprint = keys.rotation(RotatedKey::Ca).map(|rotation| rotation.id.as_str());
    // Prefer the requested CA, and otherwise the one that is not new: tuples compare in order, and `true` is greater.
    let best = keys.authorities.iter().max_by_key(|pem| {
        let fingerprint = authority::fingerprint(pem);
        (fingerprint.as_deref() == query.get("fingerprint"), fingerprint.as_deref() != new_fingerprint)
    });
    let pem = match best {
        Some(pem) => pem.clone(),
        None => files::read(&handle.layout().key(KeyFile::CaCertificate)).map_err(ClusterError::from)?,
    };
    Ok(([(TIME_HEADER, now().to_string())], pem))
}

async fn revoked(State(handle): State<Handle>) -> Result<Json<Vec<String>>, ApiError> {
    let keys = handle.0.revoked.borrow().clone();
    let keys =
        keys.ok_or_else(|| Reason::Unavailable.because("this server has not reached the leader yet"))?;
    Ok(Json(keys.to_vec()))
}

async fn join(
    State(handle): State<Handle>,
    client: ConnectionHandle,
    Json(request): Json<JoinRequest>,
) -> Result<Json<Admission>, ApiError> {
    // A failure is returned only below, after the audit entry has its target.
    let verified = request.verify();
    let JoinRequest { secret, claim: Claim::Host(host), .. } = request else {
        return Err(Reason::Invalid
            .because("this is `tepui server`; join it with `tepui agent --join`")
            .into());
    };

    let address = host.address;
    let kind = host.kind;
    let hash = token::hash(&secret);
    let id = token::id_of(&hash).to_owned();
    audit::set_target([format!("{address} with token {id}")]);
    verified?;
    super::token_api::require_maker(&handle, &id).await?;

    let peer = client.peer();
    let accepted = Box::pin(request_join(&handle, &hash, &host)).await;
    let accepted =
        accepted.inspect_err(|error| tracing::warn!(%address, %peer, id, "refused a host: {error}"))?;
    tracing::info!(%address, ?kind, %peer, id, "a host has joined");

    let keys = Keys::read(handle.layout())?;
    let admission = admit(&handle, &keys, address, accepted).await?;
    Ok(Json(Admission { keys: (kind == HostKind::Server).then_some(keys), ..admission }))
}

/// Has the leader decide on a join, and gives it the facts about other hosts that it needs.
async fn request_join(handle: &Handle, token: &str, host: &Applicant) -> Result<Accepted, ClusterError> {
    // A joining server may take over the address of a server that no longer answers.
    let mut dead_server = handle.0.view.current().server(host.address).map(|server| server.number);
    if dead_server.is_some() && (host.kind != HostKind::Server || handle.is_reachable(host.address).await) {
        dead_server = None;
    }

    // A second probe is needed only if the key has moved during the first.
    let mut probe = None;
    loop {
        let call = Call::Join { token: token.to_owned(), host: host.clone(), dead_server, probe };
        match handle.call::<JoinReply>(call).await? {
            JoinReply::Accepted(accepted) => return Ok(*accepted),
            JoinReply::NeedsProbe(key_move) => probe = Some(holder_probe::probe(handle, key_move).await),
        }
    }
}

async fn renew(
    State(handle): State<Handle>,
    Json(request): Json<RenewRequest>,
) -> Result<Json<Admission>, ApiError> {
    let address =
        request.name.parse().map_err(|_| Reason::Invalid.because("the name is not an IP address"))?;
    audit::set_target([address]);
    let keys = Keys::read(handle.layout())?;
    let ca = keys.get(KeyFile::CaCertificate);
    let validity = request.certificate.as_deref().and_then(authority::validity);
    // The certificate's time of issue, or 0 if the host has sent none.
    let issued = validity.map_or(0, |validity| validity.until.saturating_sub(CERTIFICATE_LIFETIME));
    let certified = request.certificate.and_then(|pem| authority::certified_key(ca, &pem, address, now()));
    let accepted =
        handle.call(Call::Renew { address, signature: request.signature, certified, issued }).await?;
    Ok(Json(admit(&handle, &keys, address, accepted).await?))
}

/// Signs a certificate for the host's address and identity. It never has the server marker: servers sign their own.
async fn admit(
    handle: &Handle,
    keys: &Keys,
    address: IpAddr,
    accepted: Accepted,
) -> Result<Admission, ClusterError> {
    let Accepted { key, first_address, view } = accepted;
    handle.0.view.accept(view.clone()).await?;
    let names = Names::from(address);
    let subject = Subject { names: &names, key: &key, is_server: false };
    let identity = HostIdentity { id: key.hash(), first_address: first_address.unwrap_or(address) };
    let certificate =
        keys.signer()?.issue_with_identity(&subject, Some(&identity), now(), CERTIFICATE_LIFETIME)?;
    Ok(Admission { issued: Issued { names, certificate }, view, keys: None })
}

/// Returns this server's announcement. If the query's `after` is the current tag, it first waits for a change. The
/// query's `key` lets an agent learn of its removal on a connection that was opened earlier.
async fn view(
    State(handle): State<Handle>,
    client: ConnectionHandle,
    uri: Uri,
) -> Result<Json<Announcement>, ApiError> {
    let TlsPeer::Certified(certificate) = client.tls_peer() else {
        return Err(ErrorResponse::new(StatusCode::UNAUTHORIZED, "A host certificate is required").into());
    };

    let query = Query::parse(uri.query().unwrap_or_default());
    let mut awaited_polls = handle.0.awaited_polls.subscribe();
    for awaited in &*awaited_polls.borrow_and_update() {
        awaited.on_poll(query.get("key"), certificate, client.peer().ip());
    }

    let mut view = handle.view();
    let mut master = handle.0.master.leader();
    if query.get("after") == Some(&handle.announcement().tag()) {
        tokio::select! {
            _ = view.changed() => {}
            _ = master.changed() => {}
            _ = awaited_polls.changed() => {}
            () = client.server_ends() => {}
            () = tokio::time::sleep(LONG_POLL) => {}
        }
    }

    let revoked = handle.0.revoked.borrow().clone().unwrap_or_default();
    if query.get("key").is_some_and(|key| revoked.binary_search(&key.to_owned()).is_ok()) {
        return Err(Reason::NotMember.because("this host was removed").into());
    }
    Ok(Json(handle.announcement()))
}

/// Tells the leading master that a removed host has stopped its tasks. Its revoked certificate still proves the address.
async fn stopped(
    State(handle): State<Handle>,
    Json(report): Json<RenewRequest>,
) -> Result<Json<Value>, ApiError> {
    let address =
        report.name.parse().map_err(|_| Reason::Invalid.because("the name is not an IP address"))?;
    audit::set_target([address]);

    let keys = Keys::read(handle.layout())?;
    let ca = keys.get(KeyFile::CaCertificate);
    let key = report.certificate.and_then(|pem| authority::certified_key(ca, &pem, address, now()));
    if !key.is_some_and(|key| key.has_signed(&stopped_message(address), &report.signature)) {
        return Err(
            ErrorResponse::new(StatusCode::UNAUTHORIZED, "The signature of that host is required").into()
        );
    }

    let leader = handle.0.master.leader().borrow().clone();
    let leader = leader.ok_or_else(|| Reason::Unavailable.because("there is no leading master"))?;
    let request = json_request("/volumes", &serde_json::json!({"host_stopped": address}));
    let response = handle.client().send_request(&leader.address, &request).await;
    let status =
        response.map_err(|_| Reason::Unavailable.because("the leading master doesn't answer"))?.status;
    if !status.is_success() {
        return Err(Reason::Unavailable.because(format!("the leading master responds with {status}")).into());
    }
    Ok(Json(Value::Null))
}

pub(super) fn require_server(caller: &Caller) -> Result<(), ErrorResponse> {
    if caller.principal.as_deref() != Some(SERVER_PRINCIPAL) {
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, "Only servers may make this call"));
    }
    Ok(())
}

/// A call of another server. It is not passed on, so calls can't loop.
async fn call(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Json(call): Json<Call>,
) -> Result<Json<Result<Value, Refusal>>, ApiError> {
    require_server(&caller)?;
    // The server that has received the request audits it.
    audit::set_is_change(false);
    let result = handle.call_locally(call).await;
    Ok(Json(result.ok_or_else(|| Reason::Unavailable.because("this server is not the leader"))?))
}
