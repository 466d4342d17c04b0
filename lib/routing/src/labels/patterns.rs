//! Patterns of host names and paths, and the choice of a task's port.

use std::cmp::Ordering;

use wire::InvalidInput;

/// Longest host name. DNS: 253.
const MAX_HOST: usize = 253;
/// Longest path in a label.
const MAX_PATH: usize = 2048;

/// The host names of a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostPattern {
    Exact(String),
    /// All names below a domain: `*.example.com`.
    Below(String),
    Any,
}

impl HostPattern {
    /// Parses a host name case-insensitively, ignoring a port or trailing dot.
    pub fn parse(text: &str) -> Result<HostPattern, InvalidInput> {
        let refused =
            || format!("'{}' is not a valid host name such as shop.example.com", text.escape_default());
        let without_port = match text.rsplit_once(':') {
            Some((host, port)) if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => host,
            _ => text,
        };
        let name = without_port.trim_end_matches('.').to_ascii_lowercase();
        if name == "*" {
            return Ok(HostPattern::Any);
        }
        let (domain, is_wildcard) =
            name.strip_prefix("*.").map_or((name.as_str(), false), |domain| (domain, true));
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        };
        if domain.len() > MAX_HOST || !domain.split('.').all(is_label) {
            return Err(refused().into());
        }
        let domain = domain.to_owned();
        Ok(if is_wildcard { HostPattern::Below(domain) } else { HostPattern::Exact(domain) })
    }
}

impl std::fmt::Display for HostPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HostPattern::Exact(name) => f.write_str(name),
            HostPattern::Below(domain) => write!(f, "*.{domain}"),
            HostPattern::Any => f.write_str("*"),
        }
    }
}

/// The paths of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPattern {
    /// A whole path or a prefix, in lower case if matching is case-insensitive.
    text: String,
    is_exact: bool,
    ignores_case: bool,
}

impl PathPattern {
    /// All paths that begin with `text`. marathon-lb and Traefik: `/api` matches `/apiary`, too.
    pub fn beginning(text: &str) -> Result<PathPattern, InvalidInput> {
        Ok(PathPattern::new(text, false)?)
    }

    /// Only this path.
    pub fn exact(text: &str) -> Result<PathPattern, InvalidInput> {
        Ok(PathPattern::new(text, true)?)
    }

    fn new(text: &str, is_exact: bool) -> Result<PathPattern, String> {
        let is_allowed =
            |c: char| !c.is_control() && !c.is_whitespace() && !matches!(c, '{' | '}' | '?' | '#');
        if text.len() > MAX_PATH || !text.chars().all(is_allowed) {
            return Err(format!("'{}' is not a valid path such as /api", text.escape_default()));
        }
        let slash = if text.starts_with('/') { "" } else { "/" };
        Ok(PathPattern { text: format!("{slash}{text}"), is_exact, ignores_case: false })
    }

    /// All paths.
    pub fn any() -> PathPattern {
        PathPattern { text: "/".to_owned(), is_exact: false, ignores_case: false }
    }

    #[must_use]
    pub fn in_any_case(self) -> PathPattern {
        PathPattern { text: self.text.to_ascii_lowercase(), ignores_case: true, ..self }
    }

    pub fn matches(&self, path: &str) -> bool {
        if self.is_exact && path.len() != self.text.len() {
            return false;
        }
        match path.as_bytes().get(..self.text.len()) {
            Some(start) if self.ignores_case => start.eq_ignore_ascii_case(self.text.as_bytes()),
            Some(start) => start == self.text.as_bytes(),
            None => false,
        }
    }

    pub fn text(&self) -> &str {
        &self.text
    }
}

/// The order in which patterns are tried: longest first, and exact matches before prefixes.
impl Ord for PathPattern {
    fn cmp(&self, other: &PathPattern) -> Ordering {
        let key =
            |path: &PathPattern| (std::cmp::Reverse(path.text.len()), !path.is_exact, path.ignores_case);
        key(self).cmp(&key(other)).then_with(|| self.text.cmp(&other.text))
    }
}

impl PartialOrd for PathPattern {
    fn partial_cmp(&self, other: &PathPattern) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The port of a task that gets the requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortChoice {
    /// Position among the ports of the app's definition.
    Index(usize),
    Number(u16),
    Name(String),
    /// For a route whose requests never reach the app.
    None,
}

impl PortChoice {
    /// Reads Traefik's form: `80`, `index:1` or `name:http`.
    pub fn parse(text: &str) -> Result<PortChoice, InvalidInput> {
        let refused =
            || format!("'{}' is not a valid port such as 80, index:0 or name:http", text.escape_default());
        if let Some(index) = text.strip_prefix("index:") {
            return Ok(index.trim().parse().map(PortChoice::Index).map_err(|_| refused())?);
        }
        if let Some(name) = text.strip_prefix("name:") {
            return Ok(PortChoice::Name(name.trim().to_owned()));
        }
        Ok(text.parse().map(PortChoice::Number).map_err(|_| refused())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_patterns_are_normalized() {
        let exact = |name: &str| Ok(HostPattern::Exact(name.to_owned()));
        assert_eq!(HostPattern::parse("Shop.Example.com."), exact("shop.example.com"));
        assert_eq!(HostPattern::parse("localhost:8081"), exact("localhost"));
        assert_eq!(HostPattern::parse("10.0.0.7"), exact("10.0.0.7"));
        assert_eq!(HostPattern::parse("*.example.com"), Ok(HostPattern::Below("example.com".to_owned())));
        assert_eq!(HostPattern::parse("*"), Ok(HostPattern::Any));
        for bad in ["", "a b", "http://a.b", "a..b", "a.*.b", "ä.example", "a/b", &"a".repeat(64)] {
            assert!(HostPattern::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn paths_match_by_prefix() {
        let api = PathPattern::beginning("/api").unwrap();
        assert!(api.matches("/api") && api.matches("/api/v1") && api.matches("/apiary"));
        assert!(!api.matches("/ap") && !api.matches("/API") && !api.matches("/x/api"));
        assert!(api.clone().in_any_case().matches("/Api/x"));
        let exact = PathPattern::exact("/api").unwrap();
        assert!(exact.matches("/api") && !exact.matches("/api/"));
        assert_eq!(PathPattern::beginning("api"), Ok(api.clone()));
        assert!(PathPattern::any().matches("/"));
        assert!(PathPattern::beginning("/{id:[0-9]+}").is_err() && PathPattern::beginning("/a b").is_err());
        let mut order =
            [PathPattern::any(), api.clone(), PathPattern::beginning("/api/v1").unwrap(), exact.clone()];
        order.sort();
        assert_eq!(order, [PathPattern::beginning("/api/v1").unwrap(), exact, api, PathPattern::any()]);
    }
}
