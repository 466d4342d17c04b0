//! Rewrites the redirects of servers that don't know their path prefix at this gateway.

use http::HeaderMap;
use http::header::{HeaderValue, LOCATION};

/// How the paths of a server look from outside.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix<'a> {
    /// Prefix at this gateway, such as `/service/web`.
    pub outside: &'a str,
    /// Prefix at the server, which `outside` replaces; usually empty.
    pub inside: &'a str,
    /// Hosts whose URLs mean this server; none means all, for masters that redirect to their leader.
    pub hosts: Option<&'a [String]>,
}

/// Rewrites `Location`, so that browsers stay behind the gateway.
pub(super) fn rewrite(headers: &mut HeaderMap, prefix: &Prefix<'_>) {
    let new = headers.get(LOCATION).and_then(|old| adapted(old.to_str().ok()?, prefix));
    if let Some(Ok(new)) = new.map(|new| HeaderValue::from_bytes(new.as_bytes())) {
        headers.insert(LOCATION, new);
    }
}

/// The new location; none if the old one stays.
fn adapted(location: &str, prefix: &Prefix<'_>) -> Option<String> {
    let path = match location.split_once("//") {
        Some(("" | "http:" | "https:", rest)) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let is_own =
                |hosts: &[String]| hosts.iter().any(|server_host| server_host.eq_ignore_ascii_case(host));
            prefix.hosts.is_none_or(is_own).then_some(path)?
        }
        _ if location.starts_with('/') => location,
        _ => return None,
    };
    let is_below = |prefix: &str| {
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']))
    };
    // The server already knows its prefix at this gateway.
    if is_below(prefix.outside) {
        return Some(path.to_owned());
    }
    let path = if is_below(prefix.inside) { &path[prefix.inside.len()..] } else { path };
    Some(format!("{}{}{path}", prefix.outside, if path.starts_with('/') { "" } else { "/" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_rewritten_to_the_gateway() {
        let hosts = ["10.0.0.1:31000".to_owned(), "gw.example".to_owned()];
        let prefix = Prefix { outside: "/service/web", inside: "", hosts: Some(&hosts) };
        let of = |location: &str| {
            let mut headers = HeaderMap::from_iter([(LOCATION, HeaderValue::from_str(location).unwrap())]);
            rewrite(&mut headers, &prefix);
            headers[LOCATION].to_str().unwrap().to_owned()
        };
        assert_eq!(of("/login?next=//x"), "/service/web/login?next=//x");
        assert_eq!(of("/service/web/login"), "/service/web/login");
        assert_eq!(of("http://10.0.0.1:31000/a"), "/service/web/a");
        assert_eq!(of("https://GW.example"), "/service/web/");
        assert_eq!(of("//gw.example/service/web?a"), "/service/web?a");
        for other in ["https://elsewhere.example/a", "login", "", "ftp://gw.example/"] {
            assert_eq!(of(other), other);
        }
    }

    #[test]
    fn leader_redirects_go_through_the_gateway() {
        let prefix = Prefix { outside: "/mesos", inside: "", hosts: None };
        assert_eq!(adapted("//m2.example:5050/state", &prefix).as_deref(), Some("/mesos/state"));
        let page = Prefix { outside: "/service/kafka", inside: "/ui", hosts: None };
        assert_eq!(adapted("/ui/topics", &page).as_deref(), Some("/service/kafka/topics"));
        assert_eq!(adapted("/uix", &page).as_deref(), Some("/service/kafka/uix"));
    }
}
