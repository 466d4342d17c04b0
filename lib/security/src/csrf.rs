//! Protection against cross-site requests (CSRF) and DNS rebinding. Any web page that a user opens can send requests to
//! a port that only the user's own machine can reach. It can't read the responses, unless its own host name is changed
//! to resolve to the address of that port.
//!
//! Mesos answers both kinds of requests.

use std::net::IpAddr;

use http::header::{AUTHORIZATION, HOST, ORIGIN, REFERER, SEC_WEBSOCKET_KEY, USER_AGENT};
use http::{HeaderMap, Method, Uri};
use plain_text::without_port;
use wire::query::Query;

/// Checks the host name of requests to a port on a loopback address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoopbackHostCheck {
    /// `--hostname`.
    pub(crate) hostname: Option<String>,
}

impl LoopbackHostCheck {
    /// The reason to refuse a request without authentication, because it may come from another site.
    pub(crate) fn refuses(&self, headers: &HeaderMap) -> Option<String> {
        // A page may run scripts of other sites, and `?jsonp=` turns any response into a script.
        let is_script = text(headers, "sec-fetch-dest") == Some("script");
        if is_script && text(headers, "sec-fetch-site") == Some("cross-site") && !self.has_page(headers) {
            return Some("Refused: a web page of another origin may not load this as a script".to_owned());
        }
        // An unknown name in `Host` indicates DNS rebinding. Any other request passes.
        let host = text(headers, HOST.as_str()).filter(|host| !self.is_known(host))?;
        let name = without_port(host);
        Some(format!(
            "Unknown host name '{name}': this port serves only its own machine. Use localhost, or start the process with \
             --hostname={name}"
        ))
    }

    /// Whether the page that sends the request comes from this host, perhaps under another of its names.
    fn has_page(&self, headers: &HeaderMap) -> bool {
        let page = text(headers, REFERER.as_str()).and_then(|page| page.parse::<Uri>().ok());
        page.as_ref().and_then(Uri::host).is_some_and(|host| match address(host) {
            Some(address) => address.is_loopback(),
            None => self.is_known(host),
        })
    }

    /// Whether a host name belongs to this host. Names without a dot are trusted: they are resolved locally, such as by
    /// /etc/hosts, whereas DNS rebinding needs a public domain.
    fn is_known(&self, host: &str) -> bool {
        let name = without_port(host);
        address(name).is_some()
            || !name.contains('.')
            || name.to_ascii_lowercase().ends_with(".localhost")
            || self.hostname.as_deref().is_some_and(|hostname| name.eq_ignore_ascii_case(hostname))
    }
}

fn address(name: &str) -> Option<IpAddr> {
    name.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// The reason to refuse a request that may change something, because a page of another site has sent it. Requests of
/// schedulers, commands and the server's own pages always pass.
pub(crate) fn refuses(method: &Method, headers: &HeaderMap) -> Option<String> {
    // Browsers let any page open a WebSocket, which begins with a GET.
    if method.is_safe() && !headers.contains_key(SEC_WEBSOCKET_KEY) {
        return None;
    }
    let origin = text(headers, ORIGIN.as_str()).unwrap_or("another site");
    let is_foreign = match text(headers, "sec-fetch-site") {
        Some(site) => !matches!(site, "same-origin" | "none"),
        // Older browsers don't send `Sec-Fetch-Site`, and no browser sends it to a server without TLS.
        None => headers.contains_key(ORIGIN) && !is_own(origin, headers),
    };
    is_foreign.then(|| {
        format!(
            "Refused: a web page from {origin} may not change anything here. If that is a proxy for this port, let it forward \
             Host or X-Forwarded-Host"
        )
    })
}

/// The reason to refuse `?jsonp=`, by which a page of another origin could read a response with the credentials that the
/// browser adds.
pub(crate) fn refuses_jsonp(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let query = uri.query()?;
    let is_foreign = match text(headers, "sec-fetch-site") {
        Some(site) => !matches!(site, "same-origin" | "none"),
        None => match text(headers, REFERER.as_str()) {
            Some(page) => !is_own(page, headers),
            // A page can suppress `Referer`, but can't change the `User-Agent` of a request for a script.
            None => text(headers, USER_AGENT.as_str()).is_some_and(|agent| agent.starts_with("Mozilla/")),
        },
    };
    let has_credentials = || headers.contains_key(AUTHORIZATION) || crate::cookies::has_session(headers);
    (is_foreign && has_credentials() && Query::parse(query).get("jsonp").is_some())
        .then(|| "Refused: a web page of another origin may not use ?jsonp= with your credentials".to_owned())
}

/// Whether an origin or URL belongs to this server, perhaps through a proxy.
fn is_own(url: &str, headers: &HeaderMap) -> bool {
    // The third part of `scheme://host:port/…` is the host with its port.
    let Some(host) = url.split('/').nth(2) else { return false };
    [HOST.as_str(), "x-forwarded-host"]
        .into_iter()
        .any(|name| text(headers, name).is_some_and(|value| value.eq_ignore_ascii_case(host)))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn foreign_host_names_are_refused() {
        let local = LoopbackHostCheck { hostname: Some("M1.example.com".to_owned()) };
        let refused = |host| local.refuses(&headers(&[("host", host)])).is_some();
        for host in [
            "localhost:5050",
            "localhost",
            "a.LocalHost:1",
            "127.0.0.1:5050",
            "[::1]:5050",
            "[::1]",
            "master:5050",
            "m1.example.com",
        ] {
            assert!(!refused(host), "{host}");
        }
        for foreign in
            ["evil.example:5050", "localhost.evil.example", "127.0.0.1.evil.example", "evil.:1", "[.]"]
        {
            assert!(refused(foreign), "{foreign}");
        }
        // Old clients send no host name.
        assert_eq!(local.refuses(&HeaderMap::new()), None);
    }

    #[test]
    fn cross_origin_pages_cannot_load_scripts() {
        let refused = |site, dest, page: &str| {
            let mut pairs =
                vec![("host", "127.0.0.1:5050"), ("sec-fetch-site", site), ("sec-fetch-dest", dest)];
            if !page.is_empty() {
                pairs.push(("referer", page));
            }
            LoopbackHostCheck { hostname: None }.refuses(&headers(&pairs)).is_some()
        };
        for page in
            ["", "http://evil.example/", "http://evil.example:5050/?localhost", "http://192.0.2.1/", "::"]
        {
            assert!(refused("cross-site", "script", page), "{page}");
        }
        // Pages of other ports or under another name, and links that a user follows.
        assert!(!refused("same-site", "script", ""));
        assert!(!refused("cross-site", "script", "http://localhost:5050/"));
        assert!(!refused("cross-site", "script", "http://[::1]:5050/"));
        assert!(!refused("cross-site", "document", "http://evil.example/"));
    }

    #[test]
    fn cross_origin_pages_cannot_read_authenticated_jsonp() {
        let refused = |uri: &str, pairs: &[_]| {
            let sent = headers(&[&[("host", "m1:5050"), ("user-agent", "Mozilla/5.0")], pairs].concat());
            refuses_jsonp(&uri.parse().unwrap(), &sent).is_some()
        };
        for login in [("authorization", "Basic x"), ("cookie", "dcos-acs-auth-cookie=x")] {
            assert!(refused("/state?%6asonp=f", &[login]));
            assert!(refused("/state?jsonp=f", &[login, ("referer", "http://m1/")]));
            assert!(refused("/state?jsonp=f", &[login, ("sec-fetch-site", "same-site")]));
            assert!(!refused("/state?jsonp=f", &[login, ("referer", "http://m1:5050/ui/")]));
            assert!(!refused("/state?limit=1", &[login]));
        }
        assert!(!refused("/state?jsonp=f", &[("cookie", "theme=dark")]));
    }

    #[test]
    fn cross_origin_writes_are_rejected() {
        let refused = |method: Method, pairs: &[_]| refuses(&method, &headers(pairs)).is_some();
        let (host, evil) = (("host", "m1:5050"), ("origin", "http://evil.example"));
        assert!(refused(Method::POST, &[host, evil]));
        assert!(refused(Method::POST, &[host, ("origin", "null")]));
        assert!(refused(Method::POST, &[host, ("origin", "http://m1:80")]));
        assert!(refused(Method::PUT, &[host, ("sec-fetch-site", "cross-site")]));
        assert!(refused(
            Method::POST,
            &[host, ("sec-fetch-site", "same-site"), ("origin", "http://m1:5050")]
        ));
        assert!(!refused(Method::GET, &[host, evil]));
        assert!(refused(Method::GET, &[host, evil, ("sec-websocket-key", "a")]));
        assert!(!refused(Method::GET, &[host, ("origin", "http://m1:5050"), ("sec-websocket-key", "a")]));
        assert!(!refused(Method::POST, &[host]));
        assert!(!refused(Method::POST, &[host, ("origin", "http://M1:5050")]));
        assert!(!refused(
            Method::POST,
            &[host, ("sec-fetch-site", "same-origin"), ("origin", "https://proxy")]
        ));
        assert!(!refused(Method::POST, &[host, ("x-forwarded-host", "proxy"), ("origin", "https://proxy")]));
    }
}
