//! Parses `WWW-Authenticate`, and decides whether a registry's token service may receive the credentials.

use std::collections::BTreeMap;

use reqwest::Url;
use reqwest::header::{HeaderMap, WWW_AUTHENTICATE};

use super::host::RegistryHost;

/// Registries whose token service is on another host; the operator can list more.
const KNOWN_REALMS: [(&str, &str); 2] =
    [("registry-1.docker.io", "auth.docker.io"), ("registry.gitlab.com", "gitlab.com")];

/// The authentication that a registry requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    Bearer { realm: String, service: Option<String> },
    Basic,
}

/// The strongest supported challenge: a token before a password.
pub(super) fn challenge(headers: &HeaderMap) -> Option<Challenge> {
    let lines = headers.get_all(WWW_AUTHENTICATE).iter().take(8).filter_map(|value| value.to_str().ok());
    let offered: Vec<_> = lines.filter(|line| line.len() <= 4096).flat_map(parse).collect();
    let bearer = offered.iter().find_map(|(scheme, parameters)| {
        if scheme != "bearer" {
            return None;
        }
        let realm = parameters.get("realm")?;
        Some(Challenge::Bearer { realm: realm.clone(), service: parameters.get("service").cloned() })
    });
    bearer.or_else(|| offered.iter().any(|(scheme, _)| scheme == "basic").then_some(Challenge::Basic))
}

/// Number of challenges in one header line; for fuzzing.
pub(crate) fn challenges(line: &str) -> usize {
    parse(line).len()
}

/// RFC 9110 allows these around `=`, too.
const BLANKS: [char; 2] = [' ', '\t'];

type Parameters = BTreeMap<String, String>;

/// Parses the challenges of one header line: `scheme key=value, key="quoted \" value", scheme …`
fn parse(line: &str) -> Vec<(String, Parameters)> {
    let mut challenges: Vec<(String, Parameters)> = Vec::new();
    let mut rest = line.trim_start_matches([' ', ',']);
    while !rest.is_empty() {
        let name_end = rest.find([' ', '\t', '=', ',']).unwrap_or(rest.len());
        let (name, after_name) = (rest[..name_end].to_ascii_lowercase(), &rest[name_end..]);
        // A name with `=` is a parameter of the latest challenge; a name without it starts the next challenge.
        match after_name.trim_start_matches(BLANKS).strip_prefix('=') {
            Some(value) => {
                let (value, after_value) = take_value(value.trim_start_matches(BLANKS));
                if let Some((_, parameters)) = challenges.last_mut() {
                    parameters.entry(name).or_insert(value);
                }
                rest = after_value;
            }
            None => {
                challenges.push((name, Parameters::new()));
                rest = after_name;
            }
        }
        rest = rest.trim_start_matches([' ', ',', '\t']);
    }
    challenges
}

/// Splits a token or a quoted string off the front; returns its unescaped value and the remaining text.
fn take_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find([',', ' ', '\t']).unwrap_or(text.len());
        return (text[..end].to_owned(), &text[end..]);
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices();
    while let Some((index, c)) = characters.next() {
        match c {
            '"' => return (value, &quoted[index + 1..]),
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => value.push(c),
        }
    }
    (value, "")
}

pub(super) fn has_known_token_service(peer: &RegistryHost) -> bool {
    KNOWN_REALMS.iter().any(|(registry, _)| peer.base.host_str() == Some(registry))
}

/// The URL of a registry's token service, and whether it may receive the credentials: only the registry's own host and
/// known or listed token services may (CVE-2020-15157 and similar). Others are requested without credentials.
pub(super) fn token_service(peer: &RegistryHost, realm: &str) -> Result<(Url, bool), &'static str> {
    let url = Url::parse(realm).map_err(|_| "it is not a valid URL")?;
    let Some(host) = url.host_str() else { return Err("it is not a valid URL") };
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL of its token service contains credentials");
    }
    let registry_host = peer.base.host_str();
    let is_known =
        KNOWN_REALMS.iter().any(|(registry, service)| registry_host == Some(*registry) && host == *service);
    let is_listed = peer.token_services.iter().any(|service| host == service.as_str());
    let is_trusted = registry_host == Some(host) || is_known || is_listed;
    match url.scheme() {
        "https" => Ok((url, is_trusted)),
        "http" if peer.allows_http => Ok((url, is_trusted)),
        _ => Err("its token service does not use HTTPS"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::host::TrustedHosts;
    use super::*;

    fn of(lines: &[&str]) -> Option<Challenge> {
        let mut headers = HeaderMap::new();
        lines.iter().for_each(|line| {
            headers.append(WWW_AUTHENTICATE, line.parse().unwrap());
        });
        challenge(&headers)
    }

    #[test]
    fn auth_challenges_are_parsed() {
        let bearer = |realm: &str, service: Option<&str>| {
            Some(Challenge::Bearer { realm: realm.into(), service: service.map(str::to_owned) })
        };
        assert_eq!(
            of(&[r#"Bearer realm="https://a/t",service="s, x",scope="repository:b:pull""#]),
            bearer("https://a/t", Some("s, x"))
        );
        assert_eq!(of(&[r#"bearer realm=https://a/t"#]), bearer("https://a/t", None));
        assert_eq!(of(&["Basic realm=\"r\"", r#"Bearer realm="u\"v""#]), bearer("u\"v", None));
        assert_eq!(of(&[r#"Basic realm="r", Bearer realm="x", service="y""#]), bearer("x", Some("y")));
        for blanks in [r#"Bearer realm = "x", service = "y""#, "Bearer\trealm\t=x\t, service= y"] {
            assert_eq!(of(&[blanks]), bearer("x", Some("y")), "{blanks}");
        }
        assert_eq!(of(&["Basic"]), Some(Challenge::Basic));
        assert_eq!(of(&["Bearer"]), None);
        assert_eq!(of(&["Negotiate abc=="]), None);
        for odd in ["", "=", "==", ",,,", "a=\"", "Bearer realm=\"", "Bearer realm=\"x\\", " = , ="] {
            of(&[odd]);
        }
    }

    #[test]
    fn credentials_go_only_to_trusted_token_realms() {
        let host = |name: &str| RegistryHost::new(name, &TrustedHosts::default()).unwrap();
        let (hub, private, plain) =
            (host("registry-1.docker.io"), host("r.example:5000"), host("127.0.0.1:5000"));
        let token_services = vec![("registry.own.example".to_owned(), "gitlab.own.example".to_owned())];
        let trust = TrustedHosts { token_services, ..TrustedHosts::default() };
        let listed = RegistryHost::new("registry.own.example", &trust).unwrap();
        let other = RegistryHost::new("other.example", &trust).unwrap();
        for (peer, realm, expected) in [
            (&hub, "https://auth.docker.io/token", Some(true)),
            (&private, "https://r.example/token", Some(true)),
            (&plain, "http://127.0.0.1:5001/token", Some(true)),
            (&host("registry.gitlab.com"), "https://gitlab.com/jwt/auth", Some(true)),
            (&listed, "https://gitlab.own.example/jwt/auth", Some(true)),
            // Any service may be requested, but without the credentials.
            (&other, "https://gitlab.own.example/jwt/auth", Some(false)),
            (&hub, "https://auth.docker.io.evil.example/token", Some(false)),
            (&private, "https://auth.docker.io/token", Some(false)),
            (&private, "https://evil.example/token", Some(false)),
            (&plain, "http://127.0.0.2:5000/token", Some(false)),
            (&listed, "http://gitlab.own.example/jwt/auth", None),
            (&hub, "http://auth.docker.io/token", None),
            (&private, "http://r.example:5000/token", None),
            (&private, "https://r.example@evil.example/", None),
            (&private, "ftp://r.example/", None),
            (&private, "/token", None),
        ] {
            assert_eq!(token_service(peer, realm).ok().map(|(_, trusted)| trusted), expected, "{realm}");
        }
    }
}
