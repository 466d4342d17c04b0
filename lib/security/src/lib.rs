//! TLS, authentication and request checks for master, agent and clients. It corresponds to libprocess' SSL, HTTP
//! authenticators and firewall in Mesos.
//!
//! This crate knows nothing of tasks, agents or offers. Secrets never appear in errors, log lines or debug texts.
//!
//! # Checks of a connection
//!
//! 1. **TLS** (`tls/handshake.rs`). A connection that sends nothing costs only a socket; at most a thousand handshakes
//!    run at a time. The result says whether the client has a verified certificate, and for which names.
//! 2. **An agent's connection** (`master/src/service/links.rs`): certificate, then credentials. Until an agent has registered
//!    it can send little; larger registrations wait for their turn, eight at a time (`master/src/service/link_reader.rs`).
//!    The agent's verified identity is stored with its registration, and `master/src/logic/identity.rs` refuses others
//!    who reregister as this agent. In a closed cluster it needs the right of `master/src/logic/agent_right.rs`.
//! 3. **An HTTP request** ([`request_guard`]): disabled endpoints (403), requests from pages of other sites (403), then
//!    authentication (401). The routing tables name the realm of each route, so a new route must name one, too.
//!    The servers of `tepui server` authenticate to each other by certificate (`server_call.rs`).
//! 4. **A scheduler's call** carries its principal into `master/src/logic`, which checks that the framework belongs to
//!    it.
//! 5. **Permissions** ([`access`]) are checked last, for the client's principal.
//! 6. **Running requests** are checked again every second (`lib/serving/src/revocation.rs`), and the links of agents after
//!    each change (`master/src/service/link_watch.rs`).
//!
//! # Files and secrets
//!
//! Certificates, credentials and keys can change at any time (`hot_reload.rs`), so code must get the current ones for
//! each use. Only HMACs of secrets are kept, under a key of this process, and they are compared in constant time. The
//! tokens of a gateway carry the credentials of their user, encrypted (`login_token.rs`).

#![forbid(unsafe_code)]

pub mod access;
pub mod acme;
mod auth_header;
pub mod authenticator;
mod browser_sessions;
mod caller;
pub mod cookies;
pub mod cors;
pub mod credentials;
mod csrf;
pub mod expiry;
mod file;
pub mod firewall;
pub mod flags;
mod forwarded_client;
mod hot_reload;
mod image_ticket;
pub mod jwt;
mod login_token;
pub mod request_guard;
mod secrets_key;
mod server_call;
pub mod tls;

pub use auth_header::AuthHeader;
pub use browser_sessions::BrowserSessions;
pub use caller::{Caller, ClientRights};
pub use file::{BadFile, readable_secret};
pub use forwarded_client::{ForwardedClient, client_address, last_forwarded_for};
pub use hot_reload::{HotReload, await_optional};
pub use image_ticket::TicketScope;
pub use login_token::{TokenKey, TokenLogin};
pub use request_guard::{AccessError, GuardError, GuardFlags, GuardSettings, RequestGuard};
pub use secrets_key::{Sealed, SecretsKeys};
pub use tls::{Certificate, ClientTls, ServerTls, Stream, TlsError, TlsPeer, TlsSettings};
