//! HTTP server library of all tepui servers: TLS, authentication, limits, compression, errors in JSON, server-sent
//! events, static files and graceful shutdown. It also has the pages and calls that masters and agents have in common
//! ([`process_api`]), and the JSON of their older pages ([`legacy_json`]).
//!
//! It corresponds to libprocess in Mesos, and knows nothing of tasks, agents or offers.
//!
//! A server needs a router and flags. Handlers are those of `axum`, but for [`Json`], whose errors are JSON, too:
//!
//! ```
//! use std::time::Duration;
//!
//! use axum::Router;
//! use axum::extract::{Path, State};
//! use axum::routing::get;
//! use http::StatusCode;
//! use serde_json::{Value, json};
//! use serving::server::ConnectionHandle;
//! use serving::{ErrorResponse, EventHub, HttpFlags, HttpServer, HttpSettings, Json, static_files};
//!
//! async fn app(Path(id): Path<String>) -> Result<Json<Value>, ErrorResponse> {
//!     match id.as_str() {
//!         "web" => Ok(Json(json!({ "id": id }))),
//!         _ => Err(ErrorResponse::new(StatusCode::NOT_FOUND, &format!("App '/{id}' does not exist"))),
//!     }
//! }
//!
//! async fn create(State(events): State<EventHub>, Json(app): Json<Value>) -> Json<Value> {
//!     events.send_as("apps", "api_post_event", &app.to_string());
//!     Json(app)
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut flags = HttpFlags::default();
//! flags.http_credentials.set("user:password");
//!
//! let router = Router::new()
//!     .route("/v2/apps", get(|| async { Json(json!({ "apps": [] })) }).post(create))
//!     .route("/v2/apps/{id}", get(app))
//!     .route(
//!         "/v2/events",
//!         get(|State(events): State<EventHub>, client: ConnectionHandle| async move { events.subscribe_to(&client, |_| true) }),
//!     )
//!     .merge(static_files(&[("/", b"<!doctype html><title>Apps</title>")]))
//!     .with_state(EventHub::new(Duration::from_secs(10)));
//!
//! let server = HttpServer::start(HttpSettings::from_flags(&flags, 0, "Apps")?, router)?;
//! println!("listening on {}", server.address());
//! // A real server waits for a signal here.
//! server.stop().await;
//! # Ok(()) }
//! ```
//!
//! Servers with another kind of routing, such as that of Mesos ([`routes`]), pass a request handler to
//! [`server::serve`], and its responses through [`responses::finish`].

#![forbid(unsafe_code)]

pub mod address;
pub mod audit;
pub mod body;
pub mod client_limits;
pub mod clock;
pub mod clusterd;
mod events;
pub mod files;
pub mod full_disk;
pub mod gzip;
mod handlers;
mod http_server;
pub mod jsonp;
pub mod large_body;
pub mod legacy_json;
pub mod level;
pub mod log_file;
pub mod logging;
pub mod metrics;
pub mod problems;
pub mod process_api;
pub mod refusals;
pub mod response_cache;
pub mod responses;
pub mod revocation;
pub mod routes;
pub mod server;
mod static_files;
pub mod system;
pub mod systemd;
pub mod token_uses;
pub mod version;

/// Pages of another crate that a server adds to its own routes, such as the web console.
pub type Pages = axum::Router;

pub use events::{EventHub, WeakEventHub};
pub use handlers::Json;
pub use http_server::{
    HostFlags, HttpAddressFlag, HttpFlags, HttpServer, HttpSettings, ServerError, answer_by,
};
pub use responses::ErrorResponse;
pub use revocation::Revocation;
/// Client of a request, which [`HttpServer`] adds to the request's extensions.
pub use security::Caller;
pub use static_files::static_files;
