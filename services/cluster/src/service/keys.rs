//! Key rotation on a server: its routes, and the task that writes each phase into the key files. All components
//! reload those files, so nothing restarts.

use std::sync::Arc;
use std::time::Duration;

use authority::rotation::{
    KEY_CLAIM, KEYS_PATH, KeyInfo, KeyRequest, Phase, RENEW_LOGIN_PATH, RotatedKey, Rotation,
};
use authority::{files, now};
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::HeaderMap;
use model::error_chain;
use model::problems::{Problem, ProblemKind, Subject};
use security::access::{Action, IssuedKind};
use security::{Caller, RequestGuard, TokenKey, jwt};
use serde_json::json;
use serving::{Json, audit};

use super::Handle;
use super::login::update_tokens;
use crate::host::write_server_certificate;
use crate::logic::{Call, KeyCall};
use crate::{ApiError, ClusterError, ClusterView, KeyFile, Keys, Membership, Reason};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const RECORD_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Time in which all components notice a changed file.
const RELOAD_TIME: Duration = Duration::from_secs(3);
/// Seconds after which a phase that lacks confirmations is a problem.
const STALL_TIME: u64 = 30;
const SEAL_CONTEXT: &str = "key rotation";

pub(super) fn routes() -> Router<Handle> {
    Router::new().route(KEYS_PATH, get(list).post(change)).route(RENEW_LOGIN_PATH, post(renew_login))
}

fn token_key(handle: &Handle) -> Result<jwt::Key, ClusterError> {
    Ok(jwt::Key::read("jwt_secret_key", &handle.layout().key(KeyFile::Jwt))?)
}

/// Encrypts new keys in the store, which may be a ZooKeeper that others operate.
fn sealing_key(handle: &Handle) -> Result<TokenKey, ClusterError> {
    let key = TokenKey::of_file("token_key", &handle.layout().key(KeyFile::Gateway));
    key.map_err(|error| ClusterError::Server(error.into()))
}

fn awaited_addresses(rotation: &Rotation, view: &ClusterView) -> Vec<String> {
    rotation.awaited(view).iter().map(|server| server.address.to_string()).collect()
}

fn infos(handle: &Handle) -> Result<Vec<KeyInfo>, ClusterError> {
    let view = handle.0.view.current();
    let info = |key, id| {
        let rotation = view.keys.rotation(key).cloned();
        let waiting_for = rotation.iter().flat_map(|rotation| awaited_addresses(rotation, &view)).collect();
        KeyInfo { key, id, rotation, waiting_for }
    };
    Ok(vec![
        info(RotatedKey::Token, token_key(handle)?.id()),
        info(RotatedKey::Ca, handle.0.member.fingerprint()?),
    ])
}

async fn list(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<KeyInfo>>, ApiError> {
    handle.require(&caller, Action::ViewServers).await?;
    Ok(Json(infos(&handle)?))
}

/// Starts the rotation of a key, or cuts its overlap short. Responds with the state of both keys.
async fn change(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<KeyRequest>,
) -> Result<Json<Vec<KeyInfo>>, ApiError> {
    audit::set_summary(match request {
        KeyRequest::Rotate { key, .. } => format!("rotate {key} key"),
        KeyRequest::Finish { key } => format!("retire old {key} key"),
    });
    handle.require_admin(&caller, "rotate keys").await?;
    let call = match request {
        KeyRequest::Rotate { key, overlap_seconds } => {
            Call::Rotate(key, generate(&handle, key, overlap_seconds)?)
        }
        KeyRequest::Finish { key } => Call::Rotate(key, KeyCall::Finish),
    };
    handle.0.view.accept(handle.call(call).await?).await?;
    Ok(Json(infos(&handle)?))
}

/// Generates a new key, and returns the call that starts its rotation with the key encrypted.
fn generate(handle: &Handle, key: RotatedKey, overlap: u64) -> Result<KeyCall, ClusterError> {
    let (id, secret, authorities) = match key {
        RotatedKey::Token => {
            let secret = authority::random_secret()?;
            (jwt::Key::new(secret.as_bytes()).map(|key| key.id()), secret, None)
        }
        RotatedKey::Ca => {
            let keys = Keys::read(handle.layout())?;
            let new_ca = keys.signer()?.successor(now())?;
            let current = keys.get(KeyFile::CaCertificate).to_owned();
            (authority::fingerprint(&new_ca.certificate), new_ca.key, Some([current, new_ca.certificate]))
        }
    };
    let sealed = sealing_key(handle)?.seal(SEAL_CONTEXT, &secret);
    let sealed = sealed.map_err(|error| ClusterError::Server(error.into()))?;
    Ok(KeyCall::Start { id: id.expect("a generated key is valid"), sealed, overlap, authorities })
}

/// Re-signs a login with the current key. The claims stay, so the result has the same rights and expiry, and is revoked
/// together with the original.
async fn renew_login(
    State(handle): State<Handle>,
    Extension(guard): Extension<Arc<RequestGuard>>,
    headers: HeaderMap,
) -> Result<Json<String>, ApiError> {
    audit::set_summary("renew own login");
    let record = handle.policy().await?.grants;
    let id = guard.authenticator().token_id(&headers);
    let token = id.as_ref().and_then(|id| record.tokens.get(id));
    let is_ci = token.is_some_and(|token| token.kind == IssuedKind::Ci);
    let claims = if is_ci { None } else { guard.authenticator().token_claims(&headers) };
    let mut claims = claims.ok_or_else(|| Reason::Invalid.because("only a login can be renewed"))?;
    let key = token_key(&handle)?;
    claims.insert(KEY_CLAIM.to_owned(), key.id().into());
    if token.is_some_and(|token| token.key != Some(key.id())) {
        // Only the list of tokens needs this, so the client doesn't wait for a master.
        let update = json!({ "renew": { "id": id, "key": key.id() } });
        background::spawn(async move { drop(update_tokens(&handle, &update).await) });
    }
    Ok(Json(key.sign(&claims)))
}

/// Records each retirement of a token key with the grants, of which the agents have copies that outlive a restore. Never
/// returns.
pub(super) async fn record_retirements(handle: Handle) -> ClusterError {
    loop {
        let retired_at = handle.0.view.current().keys.token_retired;
        if handle.current_policy().is_some_and(|policy| policy.grants.tokens.key_retired() < retired_at) {
            let response = update_tokens(&handle, &json!({ "retire_key": { "time": retired_at } })).await;
            if !response.is_ok_and(|response| response.status.is_success()) {
                tokio::time::sleep(RECORD_RETRY_PAUSE).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Applies and confirms the phases of rotations; never returns. `names` are those in this server's certificate.
pub(super) async fn follow_rotations(handle: Handle, names: Vec<String>) -> ClusterError {
    loop {
        let view = handle.0.view.current();
        serving::problems::set(
            "key rotation",
            view.keys
                .rotations
                .iter()
                .filter_map(|rotation| stall(rotation, &view).or_else(|| outdated_tokens(&handle, rotation))),
        );
        for Rotation { key, .. } in view.keys.rotations {
            if let Err(error) = Box::pin(step(&handle, &names, key)).await {
                tracing::warn!("failed to rotate the {key} key, will retry: {}", error_chain(&error));
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The CI tokens that will stop working at the end of an overlap.
fn outdated_tokens(handle: &Handle, rotation: &Rotation) -> Option<Problem> {
    let end = rotation.overlap_end()?;
    let record = handle.0.grants.current_access_policy().ok()?.grants;
    let tokens = record.tokens.current(end).map(|(_, token)| token);
    let accepted_key_ids = token_key(handle).ok()?.accepted_ids();
    let tokens = tokens.filter(|token| token.key.as_ref().is_none_or(|key| accepted_key_ids.contains(key)));
    let count =
        tokens.filter(|token| token.kind == IssuedKind::Ci && token.created() < rotation.since).count();
    (count > 0).then(|| {
        Problem::warning(
            ProblemKind::TokensOutdated,
            Subject::new("key", rotation.key),
            format!("CI tokens that stop working when its overlap ends: {count}"),
            "replace and revoke those that `tepui token list` shows as old-key or old-ca",
        )
    })
}

/// A problem if some servers have not confirmed the rotation's phase within `STALL_TIME`.
fn stall(rotation: &Rotation, view: &ClusterView) -> Option<Problem> {
    let awaited = awaited_addresses(rotation, view);
    (!awaited.is_empty() && now() > rotation.since + STALL_TIME).then(|| {
        Problem::warning(
            ProblemKind::KeyRotationStalled,
            Subject::new("key", rotation.key),
            format!("its rotation waits for {}, so the old key stays valid", awaited.join(", ")),
            "start these servers, or remove them with `tepui servers remove`",
        )
    })
}

/// Writes the current phase of a rotation to this server's key files, and confirms it to the leader. Once the phase is
/// over, it confirms again, which advances the rotation.
async fn step(handle: &Handle, names: &[String], key: RotatedKey) -> Result<(), ClusterError> {
    let view = handle.0.view.current();
    let Some((rotation, server)) = view.keys.rotation(key).zip(view.server(handle.address())) else {
        return Ok(());
    };

    if !rotation.confirmed.contains(&server.number) {
        let sealed: String =
            handle.call(Call::Rotate(key, KeyCall::Fetch { id: rotation.id.clone() })).await?;
        let secret = sealing_key(handle)?.unseal(SEAL_CONTEXT, &sealed);
        let secret = secret.ok_or_else(|| ClusterError::Damaged(format!("key/{key}")))?;

        let member = Membership { view: view.clone(), ..handle.0.member.clone() };
        let names = names.to_vec();
        let phase = rotation.phase;
        let written = background::spawn_blocking(move || match key {
            RotatedKey::Token => Keys::rotate_token_key(&member.layout, &secret, phase),
            RotatedKey::Ca => write_authority(&member, &names, &secret, phase),
        });
        written.await.unwrap_or(Err(ClusterError::Ended))?;
        tracing::info!(?phase, "rotating the {key} key");
        tokio::time::sleep(RELOAD_TIME).await;
    } else if !rotation.is_phase_over(&view, now()) {
        return Ok(());
    }

    let confirm = KeyCall::Confirm { id: rotation.id.clone(), phase: rotation.phase, server: server.number };
    handle.0.view.accept(handle.call(Call::Rotate(key, confirm)).await?).await
}

/// Writes the trusted CAs. After the distribution phase it also switches to the new CA and re-signs this server's certificate.
fn write_authority(
    member: &Membership,
    names: &[String],
    new_ca_key: &str,
    phase: Phase,
) -> Result<(), ClusterError> {
    member.write_authorities()?;
    if phase == Phase::Distributing {
        return Ok(());
    }
    let Some(certificate) = member.view.keys.authorities.first() else {
        return Ok(());
    };
    Keys::replace_ca_key(&member.layout, new_ca_key)?;
    files::replace(&member.layout.key(KeyFile::CaCertificate), certificate, files::PRIVATE)?;
    write_server_certificate(&member.layout, member.address, names)
}
