//! Sticky sessions: cookies that route a client back to the same instance.

use http::HeaderMap;
use http::header::{CACHE_CONTROL, HeaderValue, SET_COOKIE};

/// marathon-lb: the name of its cookie. Each app has one of its own, since several may share a host.
fn name(app: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, app.as_bytes());
    let id = hex::encode(&hash.as_ref()[..4]);
    format!("mesosphere_server_id_{id}")
}

/// The values of an app's cookies in a request.
pub(super) fn instances(app: &str, request: &HeaderMap) -> Vec<String> {
    security::cookies::values(request, &name(app)).map(str::to_owned).collect()
}

/// Sets the cookie for an instance. HAProxy: such a response must not be stored by shared caches.
pub(super) fn remember(app: &str, instance: &str, response: &mut HeaderMap) {
    let cookie = format!("{}={instance}; Path=/; HttpOnly; SameSite=Lax", name(app));
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        response.append(SET_COOKIE, cookie);
        response.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("private"));
    }
}

#[cfg(test)]
mod tests {
    use http::header::COOKIE;

    use super::*;

    #[test]
    fn sticky_cookies_round_trip() {
        let mut response = HeaderMap::new();
        remember("web", "0123", &mut response);
        remember("api", "4567", &mut response);
        let mut request = HeaderMap::new();
        let cookies = response.get_all(SET_COOKIE).iter().map(|cookie| cookie.to_str().unwrap());
        let cookies: Vec<&str> = cookies.map(|cookie| cookie.split(';').next().unwrap()).collect();
        request
            .append(COOKIE, format!("city=Zürich; {}", cookies.join("; ")).into_bytes().try_into().unwrap());
        assert_eq!(instances("web", &request), ["0123"]);
        assert_eq!(instances("api", &request), ["4567"]);
        assert!(instances("other", &request).is_empty());
        assert_eq!(response[CACHE_CONTROL], "private");
    }
}
