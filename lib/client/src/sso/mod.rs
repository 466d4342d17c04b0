//! Client for a master's SSO endpoints.

pub mod messages;

use std::time::Duration;

use coordination::HostPort;
use http::StatusCode;
use http_client::{HttpClient, HttpRequest, HttpResponse};
use model::error_chain;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::messages::{
    DEVICE_PATH, DeviceCode, PROVIDER_PATH, Pending, Proof, ProviderName, SignedIn, TOKEN_PATH,
};
use crate::reads::decoration;

/// How long a sign-in page waits for the name of the provider.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a sign-in failed, worded for the user.
#[derive(Debug, thiserror::Error)]
pub enum SignInError {
    #[error("The master doesn't answer: {0}")]
    Unreachable(String),
    #[error("The answer of the master at {0} can't be read")]
    InvalidResponse(HostPort),
    #[error("The master at {0} has no single sign-on; start it with --oidc_issuer")]
    NotConfigured(HostPort),
    #[error("This sign-in wasn't started in this browser, or it took too long; try again")]
    UnknownAttempt,
    #[error("The provider has refused the sign-in: {0}")]
    RefusedByProvider(String),
    #[error("{0}")]
    Failed(String),
}

#[derive(Clone, Debug)]
pub struct SignInClient {
    client: HttpClient,
    master: HostPort,
}

/// The state of a sign-in with a device code.
pub enum DevicePoll {
    /// The user hasn't confirmed it yet.
    Pending {
        /// Whether the provider wants fewer polls.
        slow_down: bool,
    },
    Done(SignedIn),
}

impl SignInClient {
    /// A client for this master. The credentials of `client` are not sent.
    pub fn new(client: &HttpClient, master: HostPort) -> SignInClient {
        SignInClient { client: client.without_login(), master }
    }

    /// The host name of the provider; none if the master has none, or doesn't answer.
    pub async fn provider(&self) -> Option<String> {
        let request = HttpRequest { timeout: NAME_TIMEOUT, ..HttpRequest::get(PROVIDER_PATH) };
        let response = decoration(self.client.send_request(&self.master, &request).await)?;
        read(&response).ok().map(|name: ProviderName| name.provider)
    }

    /// Starts a sign-in for a command.
    pub async fn device_code(&self) -> Result<DeviceCode, SignInError> {
        read(&self.post(DEVICE_PATH, &()).await?)
    }

    pub async fn poll(&self, code: &DeviceCode) -> Result<DevicePoll, SignInError> {
        let response =
            self.post(TOKEN_PATH, &Proof::Device { device_code: code.device_code.clone() }).await?;
        match response.status {
            StatusCode::ACCEPTED => {
                read(&response).map(|Pending { slow_down }| DevicePoll::Pending { slow_down })
            }
            _ => read(&response).map(DevicePoll::Done),
        }
    }

    pub async fn post(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<HttpResponse, SignInError> {
        let body = serde_json::to_vec(body).expect("the bodies contain only strings");
        let request = HttpRequest::post(path, wire::media::JSON, body.into());
        let response = self.client.send_request(&self.master, &request).await;
        response.map_err(|why| SignInError::Unreachable(error_chain(&why)))
    }
}

/// Parses the JSON response of an SSO endpoint, or turns its status into an error.
pub fn read<T: DeserializeOwned>(response: &HttpResponse) -> Result<T, SignInError> {
    let master = &response.from;
    match response.status {
        status if status.is_success() => {
            serde_json::from_slice(&response.body).map_err(|_| SignInError::InvalidResponse(master.clone()))
        }
        // The console has all other paths below /ui.
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::UNAUTHORIZED => {
            Err(SignInError::NotConfigured(master.clone()))
        }
        _ => Err(SignInError::Failed(response.message())),
    }
}
