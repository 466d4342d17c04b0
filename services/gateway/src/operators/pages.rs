//! The gateway's own endpoints: version, metadata, CA certificates, health and metrics.

use http::{Response, StatusCode};
use serde_json::json;
use serving::ErrorResponse;
use serving::body::Body;
use serving::metrics::PROMETHEUS;
use serving::responses::{blocking, empty, with_type};
use wire::media::JSON;

use super::routes::Route;
use super::{Operators, sign_in, unavailable};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
/// Start page without a console.
const HOME: &str = "<!DOCTYPE html><html lang=\"en\"><meta charset=\"utf-8\"><title>tepui gateway</title><h1>tepui gateway</h1>\
    <p><a href=\"/mesos/\">Master</a>, <a href=\"/marathon/\">Marathon</a>, <a href=\"/metrics/snapshot\">metrics</a>.</p></html>\n";

impl Operators {
    /// Answers a request for one of these pages.
    pub(super) async fn page(&self, route: Route<'_>) -> Result<Response<Body>, ErrorResponse> {
        let json = |value: serde_json::Value| Ok(with_type(StatusCode::OK, JSON, value.to_string().into()));
        match route {
            Route::Home if self.console.is_some() => Ok(sign_in::go_to("/ui/")),
            Route::Home => Ok(with_type(StatusCode::OK, "text/html; charset=utf-8", HOME.into())),
            Route::Providers => Ok(sign_in::providers()),
            // DC/OS: its own version, and a commit. dcoscli shows both.
            Route::Version => json(json!({ "version": env!("CARGO_PKG_VERSION"), "dcos-variant": "tepui" })),
            // dcoscli reads logs as files of sandboxes then.
            Route::UiConfig => {
                let mesos = json!({ "enabled": true, "logging-strategy": "logrotate" });
                json(json!({ "uiConfiguration": { "plugins": { "mesos": mesos } } }))
            }
            Route::Metadata => {
                json(json!({ "PUBLIC_IPV4": self.address, "CLUSTER_ID": self.logins.tokens.id() }))
            }
            Route::BuildInfo => json(json!({})),
            Route::Authorities => self.authorities().await,
            Route::Health => Ok(empty(StatusCode::OK)),
            Route::Metrics => {
                let metrics = self.metrics.snapshot(self.can_check_roles());
                Ok(with_type(StatusCode::OK, JSON, metrics.json().into()))
            }
            Route::Prometheus => {
                let text = self.metrics.prometheus(self.can_check_roles());
                Ok(with_type(StatusCode::OK, PROMETHEUS, text.into()))
            }
            Route::Unavailable(why) => Err(unavailable(why)),
            _ => {
                let why = "There is nothing at this path. The console is at /ui/. Servers are at /mesos/, /marathon/, /service/NAME/ and /agent/ID/";
                Err(ErrorResponse::new(StatusCode::NOT_FOUND, why))
            }
        }
    }

    /// The cluster's CA certificates, with which dcoscli verifies this gateway; 404 without TLS.
    async fn authorities(&self) -> Result<Response<Body>, ErrorResponse> {
        let missing = || ErrorResponse::new(StatusCode::NOT_FOUND, "This gateway has no --ssl_ca_file");
        let file = self.authorities.clone().ok_or_else(missing)?;
        let text = blocking(move || std::fs::read_to_string(file)).await?.map_err(|_| missing())?;
        Ok(with_type(StatusCode::OK, "application/x-x509-ca-cert", certificates(&text).into()))
    }
}

/// Only the certificates of a PEM file, which may have a key, too.
fn certificates(pem: &str) -> String {
    let blocks = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    blocks.map(|(block, _)| format!("{BEGIN}{block}{END}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_not_shown() {
        let pem = format!(
            "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----\n{BEGIN}\na\n{END}\nb\n{BEGIN}\nc\n{END}"
        );
        assert_eq!(certificates(&pem), format!("{BEGIN}\na\n{END}\n{BEGIN}\nc\n{END}\n"));
        assert_eq!(certificates("hush"), "");
    }
}
