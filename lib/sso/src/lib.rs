//! Single sign-on (SSO) with OpenID Connect.
//!
//! ```text
//!   console, gateway, tepui login ──client──▶ master (routes) ──provider──▶ identity provider
//! ```
//!
//! Only masters talk to the provider. They exchange its proof of a user's identity for a cluster token, which every
//! server with `--jwt_secret_key` accepts. Browsers use the authorization code flow with PKCE, and the CLI uses the
//! device flow. Masters keep no state between the steps, so each step may reach a different master.

#![forbid(unsafe_code)]

mod browser;
mod groups;
mod identity;
mod provider;
mod routes;
mod settings;
#[cfg(test)]
mod tests;

pub use browser::{BrowserSignIn, Redirect, SIGN_IN_PATH};
pub use client::sso::messages::{DeviceCode, SignedIn};
pub use client::sso::{DevicePoll, SignInClient, SignInError};
pub use routes::routes;
pub use settings::{Flags, Settings};
