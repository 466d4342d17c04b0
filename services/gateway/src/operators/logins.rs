//! Authenticates requests by token, cookie or basic credentials, and issues tokens.
//!
//! With a credentials file, the gateway verifies users itself, and calls masters and schedulers with its own
//! credentials as long as no RBAC grant restricts anything. Without one, the leading master verifies users,
//! and each request is forwarded with its user's credentials.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::{AUTHORIZATION, HeaderValue};
use http::{HeaderMap, StatusCode};
use model::error_chain;
use sdk::http::{HttpClient, HttpRequest};
use security::access::Subject;
use security::authenticator::split_login;
use security::credentials::{Credential, SecretError};
use security::{AuthHeader, RequestGuard, TokenKey, TokenLogin, cookies};
use serving::responses::bad_request;
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, audit};
use sso::SignInClient;

use super::logouts::Logouts;
use super::servers::Master;
use crate::proxy::TrustedProxies;

/// A master endpoint that requires write credentials, but changes nothing on GET.
const PROTECTED_PATH: &str = "/api/v1";
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies users.
#[derive(Debug)]
pub(super) struct Logins {
    pub guard: Arc<RequestGuard>,
    pub tokens: TokenKey,
    pub token_lifetime: Duration,
    pub logouts: Logouts,
    pub answers: super::revocation::MasterAnswers,
    pub trusted_proxies: TrustedProxies,
    /// The gateway's own credentials for masters and schedulers.
    pub gateway_login: Option<AuthHeader>,
    /// Whether all requests must be authenticated.
    pub is_required: bool,
    /// Whether the gateway's port uses TLS.
    pub is_encrypted: bool,
    pub master: Master,
    /// Client for the master, without credentials.
    pub client: HttpClient,
    /// Redeems invitations; none outside of `tepui server`.
    pub cluster_service: Option<coordination::HostPort>,
}

/// The user of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct User {
    /// Anonymous if the gateway requires no authentication and didn't recognize any credentials.
    pub subject: Subject,
    /// Whether masters and schedulers get the user's credentials instead of the gateway's.
    pub has_own_login: bool,
    /// Value of `Authorization` for masters and schedulers.
    login: Option<HeaderValue>,
    /// Whether the request's own header `Authorization` was for the gateway.
    has_used_header: bool,
}

impl User {
    pub(super) fn login_for_master(&self) -> Option<&str> {
        self.login.as_ref()?.to_str().ok()
    }

    /// Replaces the credentials for the gateway with those for masters and schedulers.
    pub(super) fn sign(&self, headers: &mut HeaderMap) {
        self.hide_from_apps(headers);
        if let Some(login) = &self.login {
            headers.insert(AUTHORIZATION, login.clone());
        }
    }

    /// Removes the credentials for the gateway, with which an app could impersonate the user.
    pub(super) fn hide_from_apps(&self, headers: &mut HeaderMap) {
        if self.has_used_header {
            headers.remove(AUTHORIZATION);
        }
        cookies::remove_sessions(headers);
    }
}

impl Logins {
    /// Whether the gateway has a credentials file.
    pub(super) fn has_file(&self) -> bool {
        self.guard.authenticator().has_logins()
    }

    /// Authenticates a request from this address. Returns `None` without valid credentials. DC/OS: the header
    /// takes precedence over the cookie. With `may_use_own_login`, the gateway's credentials stand in for the
    /// users in its file.
    pub(super) fn identify(
        &self,
        headers: &HeaderMap,
        client: IpAddr,
        may_use_own_login: bool,
    ) -> Option<User> {
        let authorization = headers.get(AUTHORIZATION);
        let header = authorization.map(|header| header.to_str().unwrap_or_default().trim());
        let token = match header {
            Some(header) => token_in(header),
            None => self.session(headers, client),
        };
        let login = token.and_then(|token| self.open(token, client));

        let has_used_header = header.is_some();
        let user = |subject: Subject, login: &str| {
            let mut login = HeaderValue::try_from(login).ok()?;
            login.set_sensitive(true);
            Some(User { subject, has_own_login: true, login: Some(login), has_used_header })
        };

        // The credentials inside the gateway's own token, or else the header itself. A JWT of the cluster is tried first.
        let presented = login.as_ref().map(|login| login.header.as_str()).or(header);
        if let Some(bearer) = presented.and_then(token_in).map(|token| format!("Bearer {token}"))
            && let Some(subject) = self.subject_of_token(&bearer)
        {
            return user(subject, &bearer);
        }

        if self.has_file() {
            // Removing a user from the file also invalidates their tokens.
            let subject = Subject::named(&self.guard.authenticator().login(presented?)?);
            if !may_use_own_login {
                return user(subject, presented?);
            }
            let login = self.gateway_login.as_ref().map(AuthHeader::header);
            return Some(User { subject, has_own_login: false, login, has_used_header });
        }

        match &login {
            Some(login) => user(Subject::named(&login.name), &login.header),
            // Masters and schedulers verify other credentials themselves.
            None if !self.is_required => Some(User::default()),
            None => {
                let header = header.filter(|header| self.is_verified(header))?;
                user(Subject::named(&basic_name(header)?), header)
            }
        }
    }

    /// The address to which a request's cookie is bound. That of a load balancer would be the same for apps.
    pub(super) fn client_address(&self, connection: &ConnectionHandle, headers: &HeaderMap) -> IpAddr {
        self.trusted_proxies.identify(connection.into(), headers).address
    }

    /// Opens a token that is neither expired nor logged out.
    fn open(&self, token: &str, client: IpAddr) -> Option<TokenLogin> {
        self.tokens.open(token, client, now()).ok().filter(|login| !self.logouts.contains(&login.name, token))
    }

    /// The valid token in a request's cookies.
    pub(super) fn session<'a>(&self, headers: &'a HeaderMap, client: IpAddr) -> Option<&'a str> {
        // Apps on other ports and subdomains are the same site, so browsers send the cookie with their pages' requests.
        let is_foreign =
            headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none");
        if is_foreign && headers.get("sec-fetch-dest").is_some_and(|kind| kind != "document") {
            return None;
        }
        // Those apps' scripts can add cookies of this name too, but none that is bound to the client. So prefer a bound one.
        let tokens = cookies::values(headers, cookies::GATEWAY);
        let sessions = tokens.filter_map(|token| Some((token, self.open(token, client)?)));
        sessions.min_by_key(|(_, login)| login.client.is_none()).map(|(token, _)| token)
    }

    /// Invalidates the tokens that a request presents.
    pub(super) fn log_out(&self, headers: &HeaderMap, client: IpAddr) {
        let header = headers.get(AUTHORIZATION).and_then(|header| token_in(header.to_str().ok()?.trim()));
        for token in header.into_iter().chain(self.session(headers, client)) {
            if let Some(login) = self.open(token, client) {
                audit::set_sign_out(&login.name);
                self.logouts.add(&login.name, token);
            }
        }
    }

    /// Whether an `Authorization` that didn't identify the user is valid in the cluster, so that no app may see it.
    pub(super) async fn is_of_cluster(&self, header: &HeaderValue, client: IpAddr) -> bool {
        let Ok(header) = header.to_str().map(str::trim) else { return false };
        let is_token = |token| {
            self.tokens.open(token, client, now()).is_ok()
                || self.subject_of_token(&format!("Bearer {token}")).is_some()
        };
        if token_in(header).is_some_and(is_token) || self.guard.authenticator().accepts(header) {
            return true;
        }
        // Only a gateway that requires no authentication lets the masters' credentials through.
        !self.is_required
            && self.master_accepts(Some(header)).await.unwrap_or(true)
            && !self.is_open().await.unwrap_or(false)
    }

    /// The subject of a header with a valid token of the cluster (`--jwt_secret_key`).
    fn subject_of_token(&self, header: &str) -> Option<Subject> {
        let bearer = HeaderValue::try_from(header).ok()?;
        let principal = self.guard.optional_principal(&HeaderMap::from_iter([(AUTHORIZATION, bearer)]))?;
        Some(Subject { name: Some(principal.value?), claimed: None, scope: principal.scope })
    }

    /// The SSO client. A gateway with a credentials file needs the cluster's token key for SSO.
    pub(super) fn sign_in_client(&self) -> Option<SignInClient> {
        if self.has_file() && self.guard.authenticator().token_key().is_none() {
            return None;
        }
        Some(SignInClient::new(&self.client, self.master.host_port().ok()?))
    }

    /// The token for the cookie of a client that has just got a JWT, from single sign-on or an invitation.
    pub(super) fn cookie_token(
        &self,
        name: &str,
        jwt: &str,
        valid_seconds: u64,
        client: IpAddr,
    ) -> Result<String, SecretError> {
        let login =
            TokenLogin { name: name.to_owned(), header: format!("Bearer {jwt}"), client: Some(client) };
        self.tokens.issue(&login, now() + self.token_lifetime.min(Duration::from_secs(valid_seconds)))
    }

    /// Verifies a password, or a token of the cluster in its place. Returns an API token, and a cookie token bound to
    /// this client.
    pub(super) async fn log_in(
        &self,
        name: &str,
        secret: &str,
        client: IpAddr,
    ) -> Result<[String; 2], ErrorResponse> {
        let (name, header) = match self.guard.authenticator().token_name(secret.trim()) {
            Some(name) => (name, format!("Bearer {}", secret.trim())),
            None => (name.to_owned(), self.verify_password(name, secret).await?),
        };
        audit::set_sign_in(Some(&name), true);
        let expiry = HeaderValue::try_from(&header).ok().and_then(|header| {
            self.guard.authenticator().token_expiry(&HeaderMap::from_iter([(AUTHORIZATION, header)]))
        });
        let expiry = expiry.and_then(|expiry| Duration::try_from_secs_f64(expiry).ok());
        let expires_at = (now() + self.token_lifetime).min(expiry.unwrap_or(Duration::MAX));
        let token = |client| {
            let login = TokenLogin { name: name.clone(), header: header.clone(), client };
            let failed =
                |why: SecretError| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &error_chain(&why));
            self.tokens.issue(&login, expires_at).map_err(failed)
        };
        Ok([token(None)?, token(Some(client))?])
    }

    /// Checks a password against the credentials file or the master, and returns it as an `Authorization` header.
    async fn verify_password(&self, name: &str, secret: &str) -> Result<String, ErrorResponse> {
        audit::set_sign_in(Some(name), false);
        if name.is_empty() && secret.trim().starts_with("tepui-") {
            let why = "This token doesn't sign in here. Use a whole invitation, or the output of `tepui context token`";
            return Err(ErrorResponse::new(StatusCode::UNAUTHORIZED, why));
        }
        if name.is_empty() {
            let why = "This token is not valid, or has expired. To use a password, also enter a name";
            return Err(ErrorResponse::new(StatusCode::UNAUTHORIZED, why));
        }
        let header = Credential::new(name, secret).map_err(bad_request)?.basic();
        let is_known = if self.has_file() {
            self.guard.authenticator().login(&header).is_some()
        } else {
            self.is_known_to_master(&header).await?
        };
        if !is_known {
            return Err(ErrorResponse::new(StatusCode::UNAUTHORIZED, "Incorrect name or password"));
        }
        Ok(header)
    }

    /// Whether the masters accept these credentials. If they accept everyone, a gateway that must protect
    /// them can't rely on that.
    pub(super) async fn is_known_to_master(&self, header: &str) -> Result<bool, ErrorResponse> {
        if self.is_required && self.is_open().await? {
            let why = "The masters don't require authentication, so they can't check your credentials. Start them with --authenticate_http_readwrite, \
                       or this gateway with --credentials";
            return Err(ErrorResponse::new(StatusCode::FORBIDDEN, why));
        }
        self.master_accepts(Some(header)).await
    }

    /// Whether the leading master accepts unauthenticated requests.
    pub(super) async fn is_open(&self) -> Result<bool, ErrorResponse> {
        self.master_accepts(None).await
    }

    /// Whether the leading master answers this `Authorization` header, or none at all, with anything but 401.
    pub(super) async fn master_accepts(&self, header: Option<&str>) -> Result<bool, ErrorResponse> {
        let mut request = HttpRequest { timeout: LOGIN_TIMEOUT, ..HttpRequest::get(PROTECTED_PATH) };
        if let Some(header) = header {
            request = request.header(AUTHORIZATION, header);
        }
        let answer = self.client.forward(&self.master.host_port()?, &request).await;
        let answer = answer.map_err(|why| ErrorResponse::new(StatusCode::BAD_GATEWAY, &error_chain(&why)))?;
        Ok(answer.status != StatusCode::UNAUTHORIZED)
    }

    /// `Set-Cookie` with a token; it removes the cookie without one.
    pub(super) fn cookie(&self, token: Option<&str>) -> Option<HeaderValue> {
        let seconds = token.map_or(0, |_| self.token_lifetime.as_secs());
        let secure = if self.is_encrypted { "; Secure" } else { "" };
        let name = cookies::GATEWAY;
        let token = token.unwrap_or_default();
        let cookie = format!("{name}={token}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        let mut value = HeaderValue::try_from(cookie).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

/// The token in a header `Authorization`. DC/OS: `token=…`, or `Bearer …`.
fn token_in(header: &str) -> Option<&str> {
    if let Some(token) = header.strip_prefix("token=") {
        return Some(token);
    }
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

/// The user name in a header with basic credentials.
pub(super) fn basic_name(header: &str) -> Option<String> {
    let (scheme, login) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    split_login(login.trim_start()).map(|(name, _)| name)
}

/// Time since 1970.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use http::header::COOKIE;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn apps_get_only_their_own_cookies_and_credentials() {
        let mut sent =
            headers(&[("authorization", "token=a"), ("cookie", "a=1; dcos-acs-auth-cookie=x;b=2")]);
        sent.append(COOKIE, HeaderValue::from_static("dcos-acs-info-cookie=y; c=3"));
        let user = User { has_used_header: true, ..User::default() };
        user.hide_from_apps(&mut sent);
        assert_eq!(sent, headers(&[("cookie", "a=1; b=2; c=3")]));
        let mut only = headers(&[("cookie", "dcos-acs-auth-cookie=x"), ("authorization", "Basic app")]);
        User::default().hide_from_apps(&mut only);
        assert_eq!(only, headers(&[("authorization", "Basic app")]));
        let user = User { login: Some(HeaderValue::from_static("Basic own")), ..User::default() };
        user.sign(&mut only);
        assert_eq!(only, headers(&[("authorization", "Basic own")]));
    }

    #[test]
    fn both_forms_of_tokens_are_read() {
        assert_eq!(token_in("token=a.b"), Some("a.b"));
        assert_eq!(token_in("bearer  a.b"), Some("a.b"));
        assert_eq!((token_in("Basic x"), token_in("")), (None, None));
    }
}
