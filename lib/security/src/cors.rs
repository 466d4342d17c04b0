//! Cross-origin resource sharing (CORS) for the origins in `--http_cors_allowed_origins`, a flag of the Mesos fork
//! clusterd. Pages of these origins may use the API with the user's credentials.

use std::str::FromStr;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Request, Uri};

/// The origins that an operator trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedOrigins(Vec<String>);

/// Error: an entry of the flag is not an origin.
#[derive(Debug, thiserror::Error)]
#[error("'{0}' is not an origin such as https://ui.example.com:5050; wildcards and paths are not allowed")]
pub struct InvalidOrigin(String);

impl FromStr for AllowedOrigins {
    type Err = InvalidOrigin;

    /// Parses a comma-separated list.
    fn from_str(list: &str) -> Result<AllowedOrigins, InvalidOrigin> {
        let origin = |text: &str| {
            let origin = text.trim_end_matches('/').to_ascii_lowercase();
            let uri = origin.parse::<Uri>().unwrap_or_default();
            let has_path = uri.path_and_query().is_some_and(|rest| rest != "/");
            if has_path || origin.contains(['*', '@']) {
                return Err(InvalidOrigin(text.to_owned()));
            }
            // Browsers omit the default port.
            let default_port = match uri.scheme_str() {
                Some("http") => Some(":80"),
                Some("https") => Some(":443"),
                _ => None,
            };
            let default_port = default_port.ok_or_else(|| InvalidOrigin(text.to_owned()))?;
            Ok(origin.strip_suffix(default_port).unwrap_or(&origin).to_owned())
        };
        let entries = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        entries.map(origin).collect::<Result<_, _>>().map(AllowedOrigins)
    }
}

impl AllowedOrigins {
    /// The grant for a request, if it comes from an allowed origin.
    pub fn grant<B>(&self, request: &Request<B>) -> Option<CorsGrant> {
        let headers = request.headers();
        let origin = headers.get(ORIGIN).filter(|origin| self.0.iter().any(|allowed| *origin == allowed))?;
        let is_preflight =
            request.method() == Method::OPTIONS && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        Some(CorsGrant { origin: origin.clone(), is_preflight })
    }
}

/// Permission for a page to read a response.
#[derive(Debug)]
pub struct CorsGrant {
    origin: HeaderValue,
    /// Whether the request is a preflight. That has no credentials, and needs only an empty response.
    pub is_preflight: bool,
}

impl CorsGrant {
    /// Adds the grant to the headers of a response.
    pub fn add_to(self, headers: &mut HeaderMap) {
        let text = HeaderValue::from_static;
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.origin);
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, text("true"));
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, text("Mesos-Stream-Id"));
        headers.append(VARY, text("Origin"));
        if self.is_preflight {
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, text("GET, POST, OPTIONS"));
            headers.insert(
                ACCESS_CONTROL_ALLOW_HEADERS,
                text("Authorization, Content-Type, Accept, Mesos-Stream-Id"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_origins_are_granted() {
        let allowed: AllowedOrigins = " https://UI.example:443/ ,http://m1:5050,".parse().unwrap();
        let is_granted =
            |origin| allowed.grant(&Request::get("/").header(ORIGIN, origin).body(()).unwrap()).is_some();
        assert!(is_granted("https://ui.example") && is_granted("http://m1:5050"));
        assert!(!is_granted("http://ui.example") && !is_granted("http://m1") && !is_granted("null"));
        for invalid in ["*", "null", "ui.example", "https://*.example", "https://ui.example/path"] {
            assert!(invalid.parse::<AllowedOrigins>().is_err(), "{invalid}");
        }
    }
}
