//! The two browser steps of SSO, for the console and the gateway: the redirect to the provider, and the
//! callback.
//!
//! In between, a cookie holds the PKCE verifier and the page that the user asked for.

use client::sso::messages::{Authorization, Proof, START_PATH, SignedIn, StartRequest, TOKEN_PATH};
use client::sso::{SignInClient, SignInError, read};
use http::header::HOST;
use http::{HeaderMap, HeaderValue, Uri};
use wire::query::{Query, decode, encode};

use crate::identity::Derived;

/// The page that starts a sign-in, and to which the provider sends the browser back.
pub const SIGN_IN_PATH: &str = "/ui/sign-in/oidc";
const COOKIE_NAME: &str = security::cookies::SIGN_IN;
/// Time allowed for signing in at the provider, in seconds.
const COOKIE_LIFETIME: u32 = 900;

/// A browser's request for [`SIGN_IN_PATH`].
pub struct BrowserSignIn<'a> {
    pub client: SignInClient,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
    /// Whether the server's port uses TLS.
    pub is_encrypted: bool,
}

/// Where the browser goes next.
pub enum Redirect {
    /// To the provider, with a `Set-Cookie`.
    Provider { url: String, cookie: HeaderValue },
    /// To the page that the user asked for. The caller must check that it is one of its own.
    Back { next: String, signed_in: SignedIn },
}

impl BrowserSignIn<'_> {
    /// Starts a sign-in, or completes it if the request is the provider's callback, which has a `state` parameter. The error is
    /// a message for the user.
    pub async fn step(&self) -> Result<Redirect, SignInError> {
        let query = Query::parse(self.uri.query().unwrap_or_default());
        let Some(state) = query.get("state") else {
            return self.start(query.get("next").unwrap_or_default()).await;
        };
        let (verifier, next) = self.started(state).ok_or(SignInError::UnknownAttempt)?;
        let Some(code) = query.get("code") else {
            let why = query.get("error_description").or(query.get("error")).unwrap_or("no reason given");
            return Err(SignInError::RefusedByProvider(why.to_owned()));
        };
        let proof = Proof::Code { code: code.to_owned(), verifier, redirect_uri: self.redirect_uri() };
        Ok(Redirect::Back { next, signed_in: read(&self.client.post(TOKEN_PATH, &proof).await?)? })
    }

    /// Redirects to the provider, and stores the PKCE verifier and the page to return to, `next`, in a cookie.
    async fn start(&self, next: &str) -> Result<Redirect, SignInError> {
        let request = StartRequest { redirect_uri: self.redirect_uri() };
        let response = self.client.post(START_PATH, &request).await?;
        let Authorization { url, verifier } = read(&response)?;
        let secure = if self.is_encrypted { "; Secure" } else { "" };
        let cookie = format!(
            "{COOKIE_NAME}={verifier}.{}; Path={SIGN_IN_PATH}; Max-Age={COOKIE_LIFETIME}; HttpOnly; SameSite=Lax{secure}",
            encode(next)
        );
        let mut cookie =
            HeaderValue::try_from(cookie).map_err(|_| SignInError::InvalidResponse(response.from.clone()))?;
        cookie.set_sensitive(true);
        Ok(Redirect::Provider { url, cookie })
    }

    /// The verifier and the next page, if this browser has started the sign-in with this state.
    fn started(&self, state: &str) -> Option<(String, String)> {
        security::cookies::values(self.headers, COOKIE_NAME).find_map(|cookie| {
            let (verifier, next) = cookie.split_once('.')?;
            (Derived::new(verifier).state == state).then_some((verifier.to_owned(), decode(next, false)?))
        })
    }

    /// This page's URL as the browser sees it. Forged headers are harmless, because the provider accepts only
    /// registered URLs.
    fn redirect_uri(&self) -> String {
        let header = |name: &str| Some(self.headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
        // HTTP/2 has the host in the address.
        let direct_host = header(HOST.as_str()).or(self.uri.authority().map(|host| host.as_str()));
        let host = header("x-forwarded-host").or(direct_host).unwrap_or_default();
        let is_encrypted = self.is_encrypted || header("x-forwarded-proto") == Some("https");
        format!("http{}://{host}{SIGN_IN_PATH}", if is_encrypted { "s" } else { "" })
    }
}
