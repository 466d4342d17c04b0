//! Authentication at a registry to which another one redirects, as a vendor's name does for a public registry.
//!
//! The image's name chooses the credentials, and it doesn't name the target. So the target's challenge is answered
//! anonymously, and the token is sent only to the target.

use reqwest::{Response, StatusCode, Url};

use super::auth;
use super::endpoint::Endpoint;
use super::error::RegistryError;
use super::host::RegistryHost;
use super::http::HttpRequest;
use super::retries::Retries;
use super::token::AuthRequest;
use crate::reference::RegistryRef;

/// Challenges that are answered for one request: a cached token may be refused, or the target may redirect again.
const MAX_CHALLENGES: usize = 2;

/// Repeats a request at the redirect target that asks for a token. Any other response is returned as it is.
pub(super) async fn authenticate(
    endpoint: &Endpoint,
    request: &HttpRequest,
    mut response: Response,
    retries: &mut Retries,
) -> Result<Response, RegistryError> {
    let mut token = None;
    for _ in 0..MAX_CHALLENGES {
        let url = response.url().clone();
        if response.status() != StatusCode::UNAUTHORIZED || url.origin() == request.url.origin() {
            break;
        }
        let Some(challenge) = auth::challenge(response.headers()) else { break };
        let Some(repository) = repository_of(&url) else { break };

        let peer = endpoint.peer.redirected_to(&url);
        let registry = url.origin().ascii_serialization();
        let target = RegistryRef { registry, repository: repository.to_owned(), tag: None, digest: None };
        let auth_request = AuthRequest {
            http: &endpoint.http,
            peer: &peer,
            of: &target,
            refused: token.as_deref(),
            challenge: &challenge,
            waiting: &request.waiting,
        };
        token = endpoint.tokens.authorize_anonymously(auth_request, retries).await?;
        if token.is_none() {
            break;
        }

        let repeated = HttpRequest { url, authorization: token.clone(), ..request.clone() };
        response = endpoint.http.send(&peer, &repeated, retries).await?;
    }
    Ok(response)
}

/// The repository in a URL such as `/v2/REPOSITORY/manifests/TAG`. A redirect may change it.
fn repository_of(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    path.rsplitn(3, '/').nth(2)
}

/// Advice for a user, if it is a redirect target that has refused a request for lack of credentials.
pub(super) fn hint(peer: &RegistryHost, response: &Response) -> Option<String> {
    let target = response.url().authority();
    let is_redirected = response.url().host() != peer.base.host()
        || response.url().port().is_some_and(|port| Some(port) != peer.base.port_or_known_default());
    (is_redirected && response.status() == StatusCode::UNAUTHORIZED).then(|| {
        format!(
            "it redirects to {target}, which is contacted without credentials; if the image exists and is private, use \
             its name in that registry"
        )
    })
}
