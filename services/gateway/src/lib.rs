//! The gateway: a reverse proxy for operators, and the ingress for apps.
//!
//! ```text
//!   operators ──▶ operators (auth, Admin Router's routes, console) ───┐
//!                                                                     ├──▶ proxy ──▶ masters, schedulers, apps
//!   clients ────▶ ingress (apps by host name and path) ───────────────┘
//! ```
//!
//! Both learn about tasks from the live view in [`discovery`]. All connections are served by [`serving::server`], on threads
//! of their own ([`Workers`](serving::server::Workers)).

#![forbid(unsafe_code)]

mod config;
mod flags;
mod ingress;
mod metrics;
mod operators;
mod paths;
mod proxy;
mod service;
#[cfg(test)]
mod test_servers;

use http::header::LOCATION;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use serving::body::Body;

pub use config::Config;
pub use flags::Flags;
pub use ingress::ClusterStore;
pub use ingress::{IngressFlags, check_dns_hook, sockets};
pub use operators::ClusterServer;
pub use service::{Gateway, GatewayError};

/// Returns a function that completes the response to this request. hyper omits the body for HEAD only in HTTP/1.
fn omit_body_for_head<B>(request: &Request<B>) -> fn(Response<Body>) -> Response<Body> {
    if request.method() == Method::HEAD && request.version() == Version::HTTP_2 {
        return |response| response.map(|_| Body::from(bytes::Bytes::new()));
    }
    std::convert::identity
}

fn redirect(status: StatusCode, location: &str) -> Response<Body> {
    let mut response = serving::responses::empty(status);
    response
        .headers_mut()
        .extend(HeaderValue::from_bytes(location.as_bytes()).map(|location| (LOCATION, location)));
    response
}
