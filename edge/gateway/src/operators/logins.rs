//! Identifies the users of requests by tokens, cookies or logins, and checks new logins.
//!
//! With a file of logins, the gateway checks them itself, and sends requests to masters and schedulers with its own login,
//! as long as no grant restricts anything. Without a file, the leading master checks them, and each request goes on with the login of its user.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::{AUTHORIZATION, HeaderValue};
use http::{HeaderMap, StatusCode};
use model::error_chain;
use sdk::http::{HttpClient, HttpRequest};
use security::access::Subject;
use security::credentials::{Credential, SecretError};
use security::{AuthHeader, RequestGuard, TokenKey, TokenLogin, cookies};
use serving::ErrorResponse;
use serving::responses::bad_request;
use sso::{SignInClient, SignedIn};

use super::servers::Master;

/// DC/OS: cookie with a token, and one with the user's name.
const COOKIES: [&str; 2] = ["dcos-acs-auth-cookie", "dcos-acs-info-cookie"];
/// An endpoint of masters that requires the login for changes, and changes nothing.
const PROTECTED_PATH: &str = "/api/v1";
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies users.
#[derive(Debug)]
pub(super) struct Logins {
    pub guard: Arc<RequestGuard>,
    pub tokens: TokenKey,
    pub token_lifetime: Duration,
    /// The gateway's own login at masters and schedulers.
    pub own: Option<AuthHeader>,
    /// Whether all requests need a login.
    pub is_required: bool,
    /// Whether the gateway's port uses TLS.
    pub is_encrypted: bool,
    pub master: Master,
    /// Client for the master, without a login.
    pub client: HttpClient,
}

/// The user of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct User {
    /// It has no name if the gateway needs no login, and got none that it knows.
    pub subject: Subject,
    /// Whether masters and schedulers get the user's login, not the gateway's.
    pub has_own_login: bool,
    /// Value of `Authorization` for masters and schedulers.
    login: Option<HeaderValue>,
    /// Whether the request's own header `Authorization` was for the gateway.
    has_used_header: bool,
}

impl User {
    /// Replaces the login for the gateway by the one for masters and schedulers.
    pub(super) fn sign(&self, headers: &mut HeaderMap) {
        self.hide_from_apps(headers);
        if let Some(login) = &self.login {
            headers.insert(AUTHORIZATION, login.clone());
        }
    }

    /// Removes the login for the gateway: an app could use it in the user's name.
    pub(super) fn hide_from_apps(&self, headers: &mut HeaderMap) {
        if self.has_used_header {
            headers.remove(AUTHORIZATION);
        }
        cookies::remove(headers, &COOKIES);
    }
}

impl Logins {
    /// Whether the gateway has a file of logins.
    pub(super) fn has_file(&self) -> bool {
        self.guard.authenticator().has_logins()
    }

    /// The user of a request from this address; none if a valid login is missing. DC/OS: the header wins over the cookie.
    /// With `may_use_own_login`, the gateway's login stands for those in its file.
    pub(super) fn identify(
        &self,
        headers: &HeaderMap,
        client: IpAddr,
        may_use_own_login: bool,
    ) -> Option<User> {
        let given = headers.get(AUTHORIZATION);
        let header = given.map(|header| header.to_str().unwrap_or_default().trim());
        let token = match header {
            Some(header) => token_in(header),
            None => cookies::values(headers, COOKIES[0]).next(),
        };
        let login = token.and_then(|token| self.tokens.open(token, client, now()).ok());
        let has_used_header = header.is_some();
        let user = |subject: Subject, login: &str| {
            let mut login = HeaderValue::try_from(login).ok()?;
            login.set_sensitive(true);
            Some(User { subject, has_own_login: true, login: Some(login), has_used_header })
        };
        let presented = login.as_ref().map(|login| login.header.as_str()).or(header);
        if let Some(bearer) = presented.and_then(token_in).map(|token| format!("Bearer {token}"))
            && let Some(subject) = self.subject_of_token(&bearer)
        {
            return user(subject, &bearer);
        }
        if self.has_file() {
            // A login that was removed from the file ends its tokens, too.
            let subject = Subject::named(&self.guard.authenticator().login(presented?)?);
            if !may_use_own_login {
                return user(subject, presented?);
            }
            let login = self.own.as_ref().map(AuthHeader::header);
            return Some(User { subject, has_own_login: false, login, has_used_header });
        }
        match &login {
            Some(login) => user(Subject::named(&login.name), &login.header),
            // Masters and schedulers check other logins themselves.
            None => (!self.is_required).then(User::default),
        }
    }

    /// The subject of a header with a valid token of the cluster (`--jwt_secret_key`).
    fn subject_of_token(&self, header: &str) -> Option<Subject> {
        let bearer = HeaderValue::try_from(header).ok()?;
        let principal = self.guard.optional_principal(&HeaderMap::from_iter([(AUTHORIZATION, bearer)]))?;
        Some(Subject { name: Some(principal.value?), claimed: None, scope: principal.scope })
    }

    /// The client for single sign-on. A gateway with a file of logins needs the key of the cluster's tokens for that.
    pub(super) fn sign_in_client(&self) -> Option<SignInClient> {
        let is_possible = !self.has_file() || self.guard.authenticator().token_key().is_some();
        Some(SignInClient::new(&self.client, self.master.host_port().ok().filter(|_| is_possible)?))
    }

    /// The token for the cookie of a client that has used single sign-on.
    pub(super) fn cookie_token(&self, signed_in: &SignedIn, client: IpAddr) -> Result<String, SecretError> {
        let login =
            TokenLogin { name: signed_in.name.clone(), header: signed_in.header(), client: Some(client) };
        self.tokens.issue(&login, now() + self.token_lifetime.min(Duration::from_secs(signed_in.expires_in)))
    }

    /// Checks a login, and returns a token for it and one for the cookie of this client.
    pub(super) async fn log_in(
        &self,
        name: &str,
        secret: &str,
        client: IpAddr,
    ) -> Result<[String; 2], ErrorResponse> {
        let credential = Credential::new(name, secret).map_err(bad_request)?;
        let header = credential.basic();
        let is_known = match self.has_file() {
            true => self.guard.authenticator().login(&header).is_some(),
            false => self.is_known_to_master(&header).await?,
        };
        if !is_known {
            return Err(ErrorResponse::new(StatusCode::UNAUTHORIZED, "This name and password are not known"));
        }
        let end = now() + self.token_lifetime;
        let token = |client| {
            let login = TokenLogin { name: name.to_owned(), header: header.clone(), client };
            let failed =
                |why: SecretError| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &error_chain(&why));
            self.tokens.issue(&login, end).map_err(failed)
        };
        Ok([token(None)?, token(Some(client))?])
    }

    /// Whether masters accept a login. If they accept everyone, a gateway that must protect them can't rely on that.
    async fn is_known_to_master(&self, header: &str) -> Result<bool, ErrorResponse> {
        if self.is_required && self.is_open().await? {
            let why = "The masters need no login, so they can't check yours. Start them with --authenticate_http_readwrite, \
                       or this gateway with --credentials";
            return Err(ErrorResponse::new(StatusCode::FORBIDDEN, why));
        }
        self.master_accepts(Some(header)).await
    }

    /// Whether the leading master accepts requests without a login.
    pub(super) async fn is_open(&self) -> Result<bool, ErrorResponse> {
        self.master_accepts(None).await
    }

    async fn master_accepts(&self, header: Option<&str>) -> Result<bool, ErrorResponse> {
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
        let (name, token) = (COOKIES[0], token.unwrap_or_default());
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
    fn apps_get_only_their_own_cookies_and_logins() {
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
