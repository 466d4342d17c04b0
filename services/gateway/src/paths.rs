//! Request paths: the form that is forwarded, the form used for routing, and the other ways in which an app
//! may interpret them.

use std::borrow::Cow;

use http::Uri;
use http::uri::PathAndQuery;

/// Steps that some servers apply to a path and others don't, in their usual order. Some decode twice.
const STEPS: [fn(&str) -> String; 6] =
    [without_parameters, decoded, decoded, with_slashes, without_empty_segments, without_dot_segments];

/// Resolves `.` and `..` in a request's path, so that no server behind the gateway has to. The rest keeps its spelling,
/// since `%2F` and `//` have a meaning for some apps.
pub(crate) fn resolve(uri: &mut Uri) {
    if uri.path().split('/').any(|segment| dots(segment) > 0)
        && let Some(resolved) = with_path(uri, &without_dot_segments(uri.path()))
    {
        *uri = resolved;
    }
}

/// The path used for routing, as most apps read it: without percent-encoding, empty segments, `.` and `..`.
/// So `/x/../%61dmin` requires the credentials of `/admin`.
pub(crate) fn normalized(path: &str) -> Cow<'_, str> {
    if !path.contains('%') && !path.contains("//") && !path.contains("/.") {
        return Cow::Borrowed(path);
    }
    Cow::Owned(without_dot_segments(&without_empty_segments(&decoded(path))))
}

/// Whether servers may read a path in more than one way.
pub(crate) fn is_ambiguous(path: &str) -> bool {
    path.contains(['%', ';', '\\']) || path.contains("//") || path.split('/').any(|segment| dots(segment) > 0)
}

/// All ways in which a server may read a path; at most 64.
pub(crate) fn readings(path: &str) -> Vec<String> {
    let mut variants = vec![path.to_owned()];
    for step in STEPS {
        let changed: Vec<String> = variants.iter().map(|path| step(path)).collect();
        variants.extend(changed);
        variants.sort_unstable();
        variants.dedup();
    }
    variants
}

/// Whether a path has a segment `..` for some servers, as `/a/..;/b` and `/a/..%2Fb` do.
pub(crate) fn may_ascend(path: &str) -> bool {
    let loosest = with_slashes(&decoded(&decoded(path)));
    without_parameters(&loosest).split('/').any(|segment| dots(segment) == 2)
}

/// 1 for the segment `.` and 2 for `..`, also with `%2e` for a dot; 0 for others.
fn dots(segment: &str) -> usize {
    let is_one_of = |forms: &[&str]| forms.iter().any(|form| segment.eq_ignore_ascii_case(form));
    if is_one_of(&["..", ".%2e", "%2e.", "%2e%2e"]) { 2 } else { is_one_of(&[".", "%2e"]).into() }
}

/// Resolves `.` and `..` as in RFC 3986, 5.2.4. If the last segment is one of them, the result ends with a slash.
fn without_dot_segments(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let mut segments = path.strip_prefix('/').unwrap_or(path).split('/').peekable();
    while let Some(segment) = segments.next() {
        let dots = dots(segment);
        if dots == 2 {
            kept.pop();
        }
        if dots == 0 {
            kept.push(segment);
        } else if segments.peek().is_none() {
            kept.push("");
        }
    }
    format!("/{}", kept.join("/"))
}

/// Collapses each run of slashes into one.
fn without_empty_segments(path: &str) -> String {
    let mut previous = None;
    path.chars().filter(|character| previous.replace(*character) != Some('/') || *character != '/').collect()
}

/// Servlet containers: `;` begins the parameters of a segment.
fn without_parameters(path: &str) -> String {
    let segments = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    segments.collect::<Vec<_>>().join("/")
}

/// Windows servers and WHATWG URL parsers: a backslash is a slash.
fn with_slashes(path: &str) -> String {
    path.replace('\\', "/")
}

/// Decodes percent-encoding, leaving malformed sequences unchanged.
fn decoded(path: &str) -> String {
    percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// Removes the first of these prefixes that the path begins with, and returns it.
pub(crate) fn strip_prefix<'a>(uri: &mut Uri, prefixes: &'a [String]) -> Option<&'a str> {
    let prefix = prefixes.iter().find(|prefix| uri.path().starts_with(prefix.as_str()))?;
    let rest = &uri.path()[prefix.len()..];
    *uri = with_path(uri, &format!("/{}", rest.strip_prefix('/').unwrap_or(rest)))?;
    Some(prefix.as_str())
}

/// Replaces the path of a URI. Query and host stay.
pub(crate) fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{path}{query}")).ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routing_uses_the_same_path_as_the_app() {
        for (path, expected) in [
            ("/", "/"),
            ("/a/b.c", "/a/b.c"),
            ("/x/../%61dmin", "/admin"),
            ("//admin", "/admin"),
            ("/x/%2e%2E/admin/", "/admin/"),
            ("/../../admin", "/admin"),
            ("/a/..", "/"),
            ("/a/b/..", "/a/"),
            ("/a/./b/.", "/a/b/"),
            ("/.well-known/x", "/.well-known/x"),
            ("/100%", "/100%"),
            ("/%zz%4", "/%zz%4"),
            ("/%C3%A4/%ff", "/ä/\u{fffd}"),
            ("*", "*"),
        ] {
            assert_eq!(normalized(path), expected, "{path}");
        }
    }

    #[test]
    fn only_dot_segments_are_resolved_before_forwarding() {
        for (sent, expected) in [
            ("/admin/../users?a=/../b", "/users?a=/../b"),
            ("/a/.%2E/%2e/b/.", "/b/"),
            ("/a//b%2F..%2Fc/...;d\\e", "/a//b%2F..%2Fc/...;d\\e"),
            ("http://shop.example/a/../..", "http://shop.example/"),
            ("*", "*"),
        ] {
            let mut uri: Uri = sent.parse().unwrap();
            resolve(&mut uri);
            assert_eq!(uri.to_string(), expected);
        }
    }

    #[test]
    fn path_prefix_is_stripped() {
        let prefixes = ["/api/v2".to_owned(), "/api".to_owned()];
        let without = |uri: &str| {
            let mut uri = uri.parse().unwrap();
            strip_prefix(&mut uri, &prefixes).map(|_| uri.to_string())
        };
        assert_eq!(without("/api/x?y=/api").as_deref(), Some("/x?y=/api"));
        assert_eq!(without("/api").as_deref(), Some("/"));
        assert_eq!(without("/api/v2/").as_deref(), Some("/"));
        assert_eq!(without("http://shop.example/api?a").as_deref(), Some("http://shop.example/?a"));
        assert_eq!(without("/other"), None);
    }
}
