//! Paths and JSON bodies of the master's SSO endpoints.

use serde::{Deserialize, Serialize};

/// `GET`: [`ProviderName`].
pub const PROVIDER_PATH: &str = "/ui/oidc";
/// `POST` of [`StartRequest`]: [`Authorization`].
pub const START_PATH: &str = "/ui/oidc/start";
/// `POST`: [`DeviceCode`].
pub const DEVICE_PATH: &str = "/ui/oidc/device";
/// `POST` of [`Proof`]: [`SignedIn`], or 202 with [`Pending`].
pub const TOKEN_PATH: &str = "/ui/oidc/token";

#[derive(Serialize, Deserialize)]
pub struct ProviderName {
    /// Host name of the provider.
    pub provider: String,
}

#[derive(Serialize, Deserialize)]
pub struct StartRequest {
    /// The page to which the provider sends the browser back.
    pub redirect_uri: String,
}

/// The start of a sign-in in a browser.
#[derive(Serialize, Deserialize)]
pub struct Authorization {
    /// The provider's page.
    pub url: String,
    /// Secret that only this browser has (RFC 7636).
    pub verifier: String,
}

/// The start of a sign-in for a command (RFC 8628).
#[derive(Serialize, Deserialize)]
pub struct DeviceCode {
    /// Secret with which the command polls.
    pub device_code: String,
    /// The code that the user confirms at the provider.
    pub user_code: String,
    /// The provider's page. Google calls it `verification_url`.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The same page with the code filled in.
    pub verification_uri_complete: Option<String>,
    /// Seconds for which the codes are valid.
    pub expires_in: u64,
    /// Seconds between two polls.
    pub interval: Option<u64>,
}

/// Proof that a user has signed in at the provider.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Proof {
    Code { code: String, verifier: String, redirect_uri: String },
    Device { device_code: String },
}

/// The user hasn't confirmed the device code yet.
#[derive(Serialize, Deserialize)]
pub struct Pending {
    /// Whether the provider wants fewer polls.
    pub slow_down: bool,
}

/// The result of a sign-in.
#[derive(Serialize, Deserialize)]
pub struct SignedIn {
    /// Token of the cluster.
    pub token: String,
    /// The principal in the token.
    pub name: String,
    /// The user's groups at the provider.
    pub groups: Vec<String>,
    /// Seconds for which the token is valid.
    pub expires_in: u64,
}

impl SignedIn {
    /// The token as the value of the header `Authorization`.
    pub fn header(&self) -> String {
        format!("Bearer {}", self.token)
    }
}
