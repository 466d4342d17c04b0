//! Reads the `Cookie` headers of a request, and keeps the cookies of operators' sessions away from apps.
//!
//! It works on bytes: browsers send all cookies of a host in one header, and other programs of the domain may have set
//! values that aren't ASCII.

use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};

/// DC/OS: the gateway's cookie with a token.
pub const GATEWAY: &str = "dcos-acs-auth-cookie";
/// DC/OS: the cookie with the user's name.
const GATEWAY_INFO: &str = "dcos-acs-info-cookie";
/// The cookie of a single sign-on in progress.
pub const SIGN_IN: &str = "tepui-sign-in";
/// The session cookie of a console has this prefix and the server's port as its name.
pub(crate) const CONSOLE_PREFIX: &str = "tepui-";

/// The values of all cookies with this name. Values that aren't UTF-8 are skipped.
pub fn values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    pairs(headers).filter_map(move |pair| str::from_utf8(value_of(pair, name)?).ok())
}

/// Whether a request has a session cookie of a gateway or console.
pub fn has_session(request: &HeaderMap) -> bool {
    pairs(request).any(is_session)
}

/// Removes the session cookies of gateways and consoles from a request, and keeps the others byte for byte. Browsers
/// send cookies to every port of a host.
pub fn remove_sessions(request: &mut HeaderMap) {
    if !has_session(request) {
        return;
    }
    let others: Vec<&[u8]> = pairs(request).filter(|pair| !is_session(pair)).collect();
    match HeaderValue::from_bytes(&others.join(&b"; "[..])) {
        Ok(others) if !others.is_empty() => request.insert(COOKIE, others),
        _ => request.remove(COOKIE),
    };
}

/// Removes each `Set-Cookie` from an app's response that would replace or shadow a session cookie.
pub fn protect_sessions(response: &mut HeaderMap) {
    let cookies = response.get_all(SET_COOKIE);
    if !cookies.iter().any(|cookie| is_session(cookie.as_bytes())) {
        return;
    }
    let others: Vec<HeaderValue> =
        cookies.iter().filter(|cookie| !is_session(cookie.as_bytes())).cloned().collect();
    response.remove(SET_COOKIE);
    for cookie in others {
        response.append(SET_COOKIE, cookie);
    }
}

/// Whether a `name=value` pair or a `Set-Cookie` value names a session cookie of a gateway or a console (`tepui-PORT`).
fn is_session(cookie: &[u8]) -> bool {
    // Browsers send `=name=value`, which has an empty name, back as `name=value`.
    let mut names = cookie.split(|byte| matches!(byte, b'=' | b';')).map(<[u8]>::trim_ascii);
    let Some(name) = names.find(|name| !name.is_empty()) else { return false };
    let port = name.strip_prefix(CONSOLE_PREFIX.as_bytes()).filter(|port| !port.is_empty());
    port.is_some_and(|port| port.iter().all(u8::is_ascii_digit))
        || [GATEWAY, GATEWAY_INFO, SIGN_IN].iter().any(|session_name| session_name.as_bytes() == name)
}

/// All cookies as `name=value`.
fn pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let cookies =
        headers.get_all(COOKIE).iter().flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    cookies.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty())
}

fn value_of<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_ascii_cookies_are_preserved_and_do_not_hide_others() {
        let sent = [&b"city=Z\xc3\xbcrich; id=1;idle=2; old=\xfc"[..], b"id=\xff; id=a=b;"];
        let mut headers = HeaderMap::new();
        for header in sent {
            headers.append(COOKIE, HeaderValue::from_bytes(header).unwrap());
        }
        assert_eq!(values(&headers, "id").collect::<Vec<_>>(), ["1", "a=b"]);
        headers
            .append(COOKIE, HeaderValue::from_static("tepui-5050=x; tepui-theme=y; dcos-acs-auth-cookie=z"));
        remove_sessions(&mut headers);
        let kept: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        assert_eq!(kept, [b"city=Z\xc3\xbcrich; id=1; idle=2; old=\xfc; id=\xff; id=a=b; tepui-theme=y"]);
    }

    #[test]
    fn apps_cannot_set_session_cookies() {
        let mut headers = HeaderMap::new();
        for cookie in [
            "own=tepui-5050",
            "dcos-acs-auth-cookie=x; Path=/ui",
            "dcos-acs-auth-cookie\t=x",
            " = dcos-acs-auth-cookie=x",
            "tepui-8080=; Max-Age=0",
            "tepui-sign-in=x",
            "other=1",
        ] {
            headers.append(SET_COOKIE, HeaderValue::from_static(cookie));
        }
        protect_sessions(&mut headers);
        assert_eq!(headers.get_all(SET_COOKIE).iter().collect::<Vec<_>>(), ["own=tepui-5050", "other=1"]);
    }
}
