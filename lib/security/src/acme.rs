//! Pending ACME challenges, which gateways pass to each other through the leading master.

use serde::{Deserialize, Serialize};

/// The master's route: `POST` of one [`Challenge`], or `GET` of the recent ones, oldest first. With `?after=TOKEN` the response
/// waits while that is the newest one.
pub const CHALLENGES_PATH: &str = "/acme/challenges";

/// The answer to a challenge. It is not secret: the gateways show it to everyone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The host name that the ACME server checks.
    pub name: String,
    /// The key authorization: token, dot, and the thumbprint of the account's key (RFC 8555, 8.1).
    pub response: String,
    /// Whether it is tls-alpn-01 instead of http-01.
    pub is_alpn: bool,
}

impl Challenge {
    pub fn token(&self) -> &str {
        self.response.split('.').next().unwrap_or_default()
    }

    /// Whether name and response have 1 to 255 letters, digits, dots, hyphens and underscores.
    pub fn is_valid(&self) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        [&self.name, &self.response]
            .iter()
            .all(|text| (1..256).contains(&text.len()) && text.bytes().all(is_plain))
    }
}
