//! `/cluster/tokens`: join tokens. Those for hosts need an admin of the cluster, and invitations an admin of their path.

use std::sync::Arc;

use authority::messages::TOKEN_USES_PATH;
use authority::now;
use axum::extract::{Path as UrlPath, State};
use axum::routing::{delete, get};
use axum::{Extension, Router};
use http::{HeaderMap, StatusCode};
use security::access::{AccessRecord, Action, Grant, Lapse, Maker, Object, Path, Role};
use security::{Caller, RequestGuard};
use serde_json::{Value, json};
use serving::{ErrorResponse, Json, audit};

use super::Handle;
use crate::logic::Call;
use crate::{ApiError, CreatedToken, NewToken, Reason, Refusal, TokenInfo, User};

/// Maximum number of open invitations that the admins of a team can create.
const MAX_TEAM_INVITATIONS: usize = 50;
/// Further tokens are reserved for admins of the cluster.
const MAX_DELEGATED_TOKENS: usize = 750;

type Response<T> = Result<Json<T>, ApiError>;

pub(super) fn routes() -> Router<Handle> {
    Router::new()
        .route("/cluster/tokens", get(list).post(create))
        .route(TOKEN_USES_PATH, get(super::token_uses::list))
        .route("/cluster/tokens/{id}", delete(revoke).post(adopt))
}

fn lapsed(lapse: &Lapse) -> Refusal {
    Reason::Denied.because(format!("the join token is no longer valid: {lapse}; ask for a new one"))
}

/// The path whose admins manage a token.
fn path_of(user: Option<&User>) -> Path {
    user.map_or_else(Path::root, |user| user.path.clone())
}

/// Checks that the grants still back a token: its invitation, or for a host's token its maker's rights.
fn check(record: &AccessRecord, token: &TokenInfo) -> Result<(), Lapse> {
    match &token.user {
        Some(user) => record.check_invitation(&user.invitation(token.origin.clone()), now()).map(drop),
        None => record.check_maker(&token.origin, &Path::root(), now()),
    }
}

/// Refuses a host's token whose maker is no longer an admin.
pub(super) async fn require_maker(handle: &Handle, id: &str) -> Result<(), ApiError> {
    let tokens: Vec<TokenInfo> = handle.call(Call::Tokens).await?;
    if let Some(token) = tokens.iter().find(|token| token.id == id && token.origin.maker.is_some()) {
        check(&handle.policy().await?.grants, token).map_err(|lapse| lapsed(&lapse))?;
    }
    Ok(())
}

async fn require_admin(handle: &Handle, caller: &Caller, path: Path) -> Result<(), ApiError> {
    let attempt = "create or take over this token";
    if path.is_root() || caller.subject().is_server() {
        return Ok(handle.require_admin(caller, attempt).await?);
    }
    let allowed = handle.policy().await?.require(&caller.subject(), Action::ChangeGrants, &Object::at(path));
    Ok(allowed.map_err(|denied| ErrorResponse::from(denied.attempting(attempt)))?)
}

/// The unused tokens that a client manages.
async fn managed(handle: &Handle, caller: &Caller) -> Result<Vec<TokenInfo>, ApiError> {
    let mut paths = vec![Path::root()];
    if let Err(refusal) = handle.require(caller, Action::ManageServers).await {
        let roles = handle.policy().await?.rights(caller.subject()).roles();
        paths = roles.into_iter().filter(|(role, _)| *role == Role::Admin).map(|(_, path)| path).collect();
        if paths.is_empty() {
            return Err(refusal.into());
        }
    }
    let mut tokens: Vec<TokenInfo> = handle.call(Call::Tokens).await?;
    let policy = handle.current_policy();
    tokens.retain(|token| {
        // An invitation without a role stands for all rights of its name.
        let user = token.user.as_ref().filter(|user| user.role.is_none()).zip(policy.as_ref());
        paths.iter().any(|path| path.covers(&path_of(token.user.as_ref())))
            || user.is_some_and(|(user, policy)| policy.manages_name(&caller.subject(), &user.name, now()))
    });
    Ok(tokens)
}

/// Requires that the caller manages the token. Returns a path whose admins may create that token.
async fn require_managed(handle: &Handle, caller: &Caller, id: &str) -> Result<Path, ApiError> {
    if handle.require(caller, Action::ManageServers).await.is_ok() {
        return Ok(Path::root());
    }
    if let Some(token) = managed(handle, caller).await?.iter().find(|token| token.id == id) {
        return Ok(path_of(token.user.as_ref()));
    }
    Err(Reason::NotFound
        .because("no token that you manage has this id; `tepui token list` shows the ids")
        .into())
}

/// The user on whose rights a new token depends. `None` if the caller is a server.
async fn maker(
    handle: &Handle,
    caller: &Caller,
    guard: &RequestGuard,
    headers: &HeaderMap,
) -> Result<Option<Maker>, Refusal> {
    if caller.subject().is_server() {
        return Ok(None);
    }
    Ok(handle.policy().await?.grants.maker(&caller.subject(), guard.authenticator().token_id(headers)))
}

async fn list(State(handle): State<Handle>, Extension(caller): Extension<Caller>) -> Response<Vec<Value>> {
    let tokens = managed(&handle, &caller).await?;
    let policy = handle.0.grants.current_access_policy().ok();
    let row = |token: TokenInfo| {
        let state = match policy.as_ref().map(|policy| check(&policy.grants, &token)) {
            None | Some(Ok(())) => "valid",
            Some(Err(Lapse::Maker(_) | Lapse::ForeignName(_) | Lapse::ProgramName(_))) => "suspended",
            Some(Err(Lapse::TeamDeleted(_) | Lapse::UserRemoved(_))) => return None,
        };
        let mut row = json!(token);
        row["maker"] = json!(token.origin.maker.map(|maker| maker.name));
        row["state"] = state.into();
        Some(row)
    };
    Ok(Json(tokens.into_iter().filter_map(row).collect()))
}

async fn create(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Extension(guard): Extension<Arc<RequestGuard>>,
    headers: HeaderMap,
    Json(request): Json<NewToken>,
) -> Response<CreatedToken> {
    let path = path_of(request.user.as_ref());
    let user = request.user.as_ref().map(|user| format!(" for {user}")).unwrap_or_default();
    audit::add_paths([path.clone()]);
    audit::set_summary(format!("create {} token{user}", request.kind));

    require_admin(&handle, &caller, path.clone()).await?;
    let maker = maker(&handle, &caller, &guard, &headers).await?;

    // Root on a server can also create invitations while there is no master.
    if let Some(user) = &request.user
        && let Ok(policy) = handle.policy().await
    {
        let invitation = user.invitation(policy.grants.origin(maker.clone(), &path, now()));
        let limit = policy.grants.check_invitation(&invitation, now());
        if limit.map_err(|why| Reason::Conflict.because(why.to_string()))?.is_some() {
            check_room(&handle, &policy.grants, &path.top_level()).await?;
        }
        if let Some(grant) = invitation.grant().filter(|grant| policy.grants.needs_policy(grant, true)) {
            check_grant(&handle, &grant).await?;
        }
    }

    let token = handle.create_token_of(maker, request).await?;
    audit::set_target([format!("{} token {}{user}", token.kind, token.id())]);
    tracing::info!(id = token.id(), kind = %token.kind, by = caller.name, "created a join token");
    Ok(Json(CreatedToken { id: token.id(), token: token.reveal() }))
}

/// Refuses an invitation that its recipient couldn't accept. Without the master's answer, the login checks that.
async fn check_grant(handle: &Handle, grant: &Grant) -> Result<(), Refusal> {
    match super::login::update_tokens(handle, &json!({ "check_grant": grant })).await {
        Ok(response) if response.status == StatusCode::CONFLICT => {
            Err(Reason::Conflict.because(response.message()))
        }
        _ => Ok(()),
    }
}

/// Keeps the admins of a team from using up the cluster's tokens. Also revokes the void invitations that it finds.
async fn check_room(handle: &Handle, record: &AccessRecord, team: &Path) -> Result<(), ApiError> {
    let tokens: Vec<TokenInfo> = handle.call(Call::Tokens).await?;
    let mut open_invitations = 0;
    for token in &tokens {
        // Void invitations aren't listed, so nobody else would revoke them.
        if matches!(check(record, token), Err(Lapse::TeamDeleted(_) | Lapse::UserRemoved(_))) {
            handle.call::<TokenInfo>(Call::RevokeToken { id: token.id.clone() }).await?;
        } else if team.covers(&path_of(token.user.as_ref())) {
            open_invitations += 1;
        }
    }
    if open_invitations >= MAX_TEAM_INVITATIONS || tokens.len() >= MAX_DELEGATED_TOKENS {
        let why =
            format!("{team} has too many open invitations; revoke some, or ask an admin of the cluster");
        return Err(Reason::Conflict.because(why).into());
    }
    Ok(())
}

async fn revoke(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    UrlPath(id): UrlPath<String>,
) -> Response<TokenInfo> {
    audit::set_summary(format!("revoke token {id}"));
    audit::set_default_path(require_managed(&handle, &caller, &id).await?);
    let token: TokenInfo = handle.call(Call::RevokeToken { id }).await?;
    audit::add_paths([path_of(token.user.as_ref())]);
    if let Some(user) = &token.user {
        audit::set_summary(format!("revoke token {} for {user}", token.id));
    }
    tracing::info!(id = token.id, by = caller.name, "revoked a join token");
    Ok(Json(token))
}

/// Makes the caller the token's maker, so that it depends on the caller's rights from now on.
async fn adopt(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Extension(guard): Extension<Arc<RequestGuard>>,
    UrlPath(id): UrlPath<String>,
    headers: HeaderMap,
) -> Response<TokenInfo> {
    audit::set_summary(format!("take over token {id}"));
    let path = require_managed(&handle, &caller, &id).await?;
    audit::set_target([&path]);
    audit::set_default_path(path.clone());
    require_admin(&handle, &caller, path).await?;
    let maker = maker(&handle, &caller, &guard, &headers).await?;
    let token: TokenInfo = handle.call(Call::AdoptToken { id, maker }).await?;
    audit::add_paths([path_of(token.user.as_ref())]);
    Ok(Json(token))
}
