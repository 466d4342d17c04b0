//! `/access/tokens`: lists (GET), creates (POST) and changes (PATCH) logins and CI tokens.

use std::time::Duration;

use http::{Method, StatusCode};
use security::Caller;
use security::access::{
    AccessChange, AccessPolicy, Action, Grant, IssuedKind, IssuedToken, Maker, Object, Path, Redemption,
    Role, Subject, TokenChange, Who,
};
use security::jwt::Key;
use serde::Deserialize;
use serde_json::{Value, json};
use serving::audit;
use serving::clock;

use super::{Api, ErrorResponse, HttpRequest, bad_request, is_read, not_allowed, operator, query_of};
use crate::logic::{GrantsRequest, OperatorAction};

/// Maximum lifetime of a token: ten years.
const MAX_VALID_SECS: u64 = 3650 * 24 * 3600;
/// Number of hexadecimal digits in the id of a token.
const ID_LENGTH: usize = 10;

/// Body of POST.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewToken {
    name: Who,
    role: Role,
    path: Path,
    valid_seconds: u64,
}

/// Body of PATCH.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Update {
    Revoke {
        id: String,
    },
    RevokeUser {
        name: String,
    },
    Adopt {
        id: String,
    },
    Restored {
        keep: bool,
    },
    /// Only for servers.
    Redeem(Box<Redemption>),
    /// Only for servers: whether an invitation with this grant could be redeemed.
    CheckGrant(Grant),
    /// Only for servers.
    Renew {
        id: String,
        key: String,
    },
    /// Only for servers.
    RetireKey {
        time: u64,
    },
}

/// A request with its client.
struct Call<'a> {
    api: &'a Api,
    caller: &'a Caller,
    subject: Subject,
    policy: AccessPolicy,
    /// The id in the client's own JWT.
    own_id: Option<String>,
    own_expiry: Option<f64>,
    now: u64,
}

/// The current time in seconds since 1970.
pub(super) fn now() -> u64 {
    u64::try_from(clock::now().wall.micros() / 1_000_000).unwrap_or_default()
}

fn conflict(why: &str) -> ErrorResponse {
    ErrorResponse::new(StatusCode::CONFLICT, why)
}

pub(super) async fn handle(api: &Api, request: HttpRequest, caller: &Caller) -> Result<Value, ErrorResponse> {
    let call = Call {
        api,
        caller,
        subject: caller.subject(),
        policy: api.policy(),
        own_id: api.guard.authenticator().token_id(request.headers()),
        own_expiry: api.guard.authenticator().token_expiry(request.headers()),
        now: now(),
    };

    let method = request.method().clone();
    // The body may arrive much later than the head, so the policy is read again.
    if method == Method::POST {
        let example = r#"{"name": "ci", "role": "edit", "path": "/shop", "valid_seconds": 86400}"#;
        let may_shorten = query_of(request.uri()).get("shorten") == Some("true");
        let new_token = api.read_json(request, example).await?;
        Call { policy: api.policy(), ..call }.create(new_token, may_shorten).await
    } else if method == Method::PATCH {
        let update = api.read_json(request, r#"{"revoke": {"id": "0123456789"}}"#).await?;
        Call { policy: api.policy(), ..call }.update(update).await
    } else if is_read(&method) {
        Ok(call.list())
    } else {
        Err(not_allowed(&method, "GET, POST, PATCH"))
    }
}

impl Call<'_> {
    fn require_admin(&self, path: Path) -> Result<(), ErrorResponse> {
        Ok(self.policy.require(&self.subject, Action::ChangeGrants, &Object::at(path))?)
    }

    fn is_admin(&self, path: Path) -> bool {
        self.policy.may(&self.subject, Action::ChangeGrants, &Object::at(path))
    }

    /// Whether the client may see and revoke a token.
    fn manages(&self, id: &str, token: &IssuedToken) -> bool {
        self.own_id.as_deref() == Some(id) || self.policy.manages_token(&self.subject, token)
    }

    fn require_server(&self) -> Result<(), ErrorResponse> {
        if self.subject.is_server() {
            return Ok(());
        }
        Err(ErrorResponse::new(StatusCode::FORBIDDEN, "Only servers redeem invitations and rotate keys"))
    }

    /// The client, as it is recorded in the tokens that it creates or adopts.
    fn maker(&self) -> Option<Maker> {
        self.policy.grants.maker(&self.subject, self.own_id.clone())
    }

    fn key(&self) -> Result<Key, ErrorResponse> {
        let missing = || conflict("This master has no key for tokens; start it with --jwt_secret_key");
        self.api.guard.authenticator().token_key().ok_or_else(missing)
    }

    /// Lists the tokens that the client manages, each with its state.
    fn list(&self) -> Value {
        let record = &self.policy.grants;
        let accepted_keys = self.key().map(|key| key.accepted_ids()).unwrap_or_default();
        let mut tokens: Vec<_> =
            record.tokens.listed(self.now).filter(|(id, token)| self.manages(id, token)).collect();
        tokens.sort_by_key(|(_, token)| token.serial);

        let rows = tokens.into_iter().map(|(id, token)| {
            // The first condition that applies names the state.
            let state = if token.until <= self.now {
                "expired"
            } else if record.tokens.has_retired_key(token, &accepted_keys) {
                "retired-key"
            } else if record.limits_of(token, self.now).is_some_and(|limits| limits.is_empty()) {
                "suspended"
            } else if record.lacks_role(token) {
                "no-role"
            } else if record.tokens.is_restored(token) {
                "restored"
            } else if token.kind == IssuedKind::Ci && token.key.as_ref() != accepted_keys.first() {
                "old-key"
            } else {
                "valid"
            };

            let role = token.limit.as_ref().map(|(role, _)| role);
            json!({
                "id": id, "kind": token.kind, "created": token.created(), "until": token.until, "state": state,
                "user": { "name": token.name, "role": role, "path": token.path() },
                "maker": token.maker.as_ref().map(|maker| &maker.name),
                "via": token.maker.as_ref().and_then(|maker| maker.via.as_ref()),
                "is_backed": record.is_backed(token, self.now),
                "is_current": self.own_id.as_ref() == Some(id),
            })
        });

        // The users that are visible to the client, but for whom the list may lack some tokens.
        let mut partial: Vec<_> =
            super::access::visible(&self.policy, self.caller).roles_by_name().into_keys().collect();
        partial.retain(|name| !self.policy.manages_name(&self.subject, name, self.now));
        json!({ "tokens": rows.collect::<Vec<_>>(), "partial": partial })
    }

    fn find(&self, id: &str) -> Result<&IssuedToken, ErrorResponse> {
        let why = "No token that you manage has this id; `tepui token list` shows the ids";
        let token = self.policy.grants.tokens.get(id).filter(|token| self.manages(id, token));
        token.ok_or_else(|| ErrorResponse::new(StatusCode::NOT_FOUND, why))
    }

    /// Passes a change of tokens to the event loop, and waits for the result.
    async fn apply(&self, change: TokenChange) -> Result<(), ErrorResponse> {
        let logins = self.api.guard.authenticator().principals();
        // Revoking a token also removes its grant. That is forced, so that a framework that uses the token can't block it.
        let force = change.grant().is_none();
        let request = GrantsRequest { change: change.at(self.now), logins, force, team: None };
        operator::operate(self.api, OperatorAction::Grants(request.into()), self.caller.clone())
            .await
            .map(drop)
    }

    async fn check_grant(&self, grant: Grant) -> Result<Value, ErrorResponse> {
        self.require_server()?;
        audit::set_summary(format!("check the grant '{grant}' of a new invitation"));
        let logins = self.api.guard.authenticator().principals();
        let request = GrantsRequest { change: AccessChange::Grant(grant), logins, force: false, team: None };
        operator::operate(self.api, OperatorAction::CheckGrants(request.into()), self.caller.clone()).await?;
        Ok(json!({}))
    }

    async fn update(&self, update: Update) -> Result<Value, ErrorResponse> {
        let change = match update {
            Update::Redeem(redemption) => return self.redeem(*redemption).await,
            Update::CheckGrant(grant) => return self.check_grant(grant).await,
            Update::Renew { id, key } => {
                self.require_server()?;
                audit::set_summary(format!("move login {id} to the token key {key}"));
                TokenChange::Renew { id, key }
            }
            Update::RetireKey { time } => {
                self.require_server()?;
                audit::set_summary("record the retirement of a token key".to_owned());
                TokenChange::RetireKey { time }
            }
            Update::Revoke { id } => {
                let token = self.find(&id)?;
                audit::set_target([token.path()]);
                audit::add_paths([token.path()]);
                audit::set_summary(format!("revoke token {id} of {}", token.name));
                TokenChange::Revoke { id }
            }
            Update::RevokeUser { name } => {
                audit::set_summary(format!("revoke all tokens of {name}"));
                self.require_admin(Path::root())?;
                TokenChange::RevokeUser { name }
            }
            Update::Adopt { id } => {
                let token = self.find(&id)?;
                audit::set_target([token.path()]);
                audit::add_paths([token.path()]);
                audit::set_summary(format!("take over token {id} of {}", token.name));
                self.require_admin(token.path())?;
                TokenChange::Adopt { id, maker: self.maker() }
            }
            Update::Restored { keep } => {
                audit::set_summary(if keep { "keep restored tokens" } else { "revoke restored tokens" });
                self.require_admin(Path::root())?;
                let except = self.own_id.clone();
                if keep { TokenChange::KeepRestored } else { TokenChange::RevokeRestored { except } }
            }
        };

        self.apply(change).await?;
        Ok(json!({}))
    }

    /// Redeems an invitation, and returns the JWT of the new login. A retry signs the token that is already stored.
    async fn redeem(&self, redemption: Redemption) -> Result<Value, ErrorResponse> {
        self.require_server()?;
        let key = self.key()?;
        let id = redemption.id.clone();
        let invitation = &redemption.invitation;
        let inviter = invitation.origin.maker.as_ref().map_or("root on a server", |maker| &maker.name);
        let grant = self.policy.grants.grant_of_invitation(invitation);
        audit::add_paths(grant.as_ref().map(|grant| grant.path.clone()));
        let invitee = grant.map_or_else(|| invitation.name.clone(), |grant| grant.to_string());
        audit::set_summary(format!("create login {id} for {invitee}, invited by {inviter}"));
        // The ACL file gives rights beyond a path.
        if self.has_acls(&invitation.name)
            && self.policy.grants.check_maker(&invitation.origin, &Path::root(), self.now).is_err()
        {
            return Err(conflict(
                "the ACL file names this user, so the invitation must come from a cluster admin",
            ));
        }
        if self.policy.grants.tokens.get(&id).is_none() {
            self.apply(TokenChange::Redeem(Redemption { key: Some(key.id()), ..redemption })).await?;
        }
        self.sign(&id, &key)
    }

    /// Whether the ACL file names this principal.
    fn has_acls(&self, name: &str) -> bool {
        self.policy.acls.as_ref().is_some_and(|acls| acls.has_principal(name))
    }

    /// The response with the JWT of a stored token.
    fn sign(&self, id: &str, key: &Key) -> Result<Value, ErrorResponse> {
        let policy = self.api.policy();
        let token =
            policy.grants.tokens.get(id).ok_or_else(|| conflict("The token was revoked meanwhile"))?;
        Ok(
            json!({ "id": id, "name": token.name, "token": key.sign(&token.claims(id)), "expires": token.until }),
        )
    }

    /// Grants a role to a name, and returns a token for the name that is limited to this role. With
    /// `may_shorten` it expires with the client's own token at the latest.
    async fn create(&self, request: NewToken, may_shorten: bool) -> Result<Value, ErrorResponse> {
        let NewToken { name: who, role, path, mut valid_seconds } = request;
        let random = crate::service::uuid().map_err(|why| conflict(&why.to_string()))?;
        let id: String = random.chars().filter(char::is_ascii_hexdigit).take(ID_LENGTH).collect();
        audit::set_target([format!("grant {who} {role} {path}")]);
        audit::add_paths([path.clone()]);
        audit::set_summary(format!("create CI token {id} for {who} {role} {path}"));

        self.require_admin(path.clone())?;
        let Who::Name(name) = &who else {
            return Err(bad_request("A token must belong to a single name, not to a team or everyone"));
        };
        if !(1..=MAX_VALID_SECS).contains(&valid_seconds) {
            return Err(bad_request("A token is valid for one second to 3650 days"));
        }
        let key = self.key()?;
        self.check_name(name)?;

        let caller_seconds_left = self.own_expiry.map(|expiry| {
            Duration::try_from_secs_f64(expiry)
                .map_or(u64::MAX, |expiry| expiry.as_secs())
                .saturating_sub(self.now)
        });
        if let Some(left) = caller_seconds_left.filter(|left| valid_seconds > *left) {
            if !may_shorten || left == 0 {
                let why = format!(
                    "A token can't outlive the token that creates it, which expires in {left} seconds. Give a \
                     shorter --valid, renew your login, or authenticate with --credential"
                );
                return Err(ErrorResponse::new(StatusCode::FORBIDDEN, &why));
            }
            valid_seconds = left;
        }

        let grant = Grant { who, role, path };
        let until = self.now + valid_seconds;
        self.apply(TokenChange::Create { id: id.clone(), grant, until, maker: self.maker(), key: key.id() })
            .await?;

        let mut created = self.sign(&id, &key)?;
        created["valid_seconds"] = valid_seconds.into();
        Ok(created)
    }

    /// A token must not act in the name of another person or framework.
    fn check_name(&self, name: &str) -> Result<(), ErrorResponse> {
        let record = &self.policy.grants;
        // Teams and the ACL file give rights beyond a path, and single sign-on names people by their address.
        let is_global = record.teams.values().any(|members| members.contains(name))
            || self.has_acls(name)
            || name.contains('@');
        // The client must be admin of every path at which the name already has rights.
        let mut paths = record.paths_of_name(name, self.now).into_iter().chain(is_global.then(Path::root));
        let has_password =
            self.api.guard.authenticator().principals().iter().any(|principal| principal == name);
        if has_password || !paths.all(|path| self.is_admin(path)) {
            return Err(conflict(&format!(
                "The name '{name}' is in use by others; give the token a name of its own"
            )));
        }
        Ok(())
    }
}
