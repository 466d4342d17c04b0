//! Parses the JSON of an image policy, and finds the rule for an image. Does no I/O.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::printable;
use crate::reference::{ImageName, canonical_registry, is_host, is_repository};

/// Limit of the key files of one rule; each start may have to try all of them.
const MAX_KEY_FILES: usize = 16;
const EXPECTED_RULE: &str = r#""accept", "reject" or {"keys": ["FILE"]}"#;

/// The content of a policy file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = r#"an object with "default" and "images""#)]
pub(super) struct Rules {
    default: Rule,
    #[serde(default)]
    images: Prefixes,
}

/// What the policy requires of an image.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Accept,
    Reject,
    /// A signature by a key in one of these files.
    Keys(Vec<String>),
}

/// Rules by canonical prefix.
#[derive(Debug, Default)]
struct Prefixes(BTreeMap<String, Rule>);

impl Rules {
    pub(super) fn parse(text: &str) -> serde_json::Result<Rules> {
        serde_json::from_str(text)
    }

    /// The rule with the longest matching prefix, and that prefix; none for the default.
    pub(super) fn find(&self, name: &ImageName) -> (Option<&str>, &Rule) {
        let ImageName::Registry(reference) = name else { return (None, &self.default) };
        let full_name = format!("{}/{}", canonical_host(&reference.registry), reference.repository);
        let mut candidate = full_name.as_str();
        loop {
            if let Some((prefix, rule)) = self.images.0.get_key_value(candidate) {
                return (Some(prefix), rule);
            }
            let Some((parent, _)) = candidate.rsplit_once('/') else { return (None, &self.default) };
            candidate = parent;
        }
    }

    pub(super) fn key_files(&self) -> impl Iterator<Item = &String> {
        self.images.0.values().chain([&self.default]).flat_map(|rule| match rule {
            Rule::Keys(files) => files.as_slice(),
            Rule::Accept | Rule::Reject => &[],
        })
    }
}

/// Gives a registry one spelling, so that `host:443` or `host:05000` can't evade its rule.
fn canonical_host(registry: &str) -> String {
    let host_and_port =
        registry.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    match host_and_port {
        Some((host, 443)) => canonical_registry(host),
        Some((host, port)) => format!("{host}:{port}"),
        None => canonical_registry(registry),
    }
}

/// Normalizes `registry[/path]`; `None` if the text doesn't have that form.
fn canonical_prefix(text: &str) -> Option<String> {
    let text = text.trim().trim_end_matches('/').to_ascii_lowercase();
    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    // Docker's rule: any other first component is a part of the repository.
    let is_registry = is_host(host) && (host.contains(['.', ':']) || host == "localhost");
    (is_registry && path.strip_prefix('/').is_none_or(is_repository)).then(|| canonical_host(host) + path)
}

// The visitors are written by hand to refuse repeated keys: otherwise the last would silently replace a stricter rule.

impl<'de> Deserialize<'de> for Prefixes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Prefixes::default())
    }
}

impl<'de> Visitor<'de> for Prefixes {
    type Value = Prefixes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with a rule for each prefix")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Prefixes, A::Error> {
        while let Some(text) = map.next_key::<String>()? {
            let refuse =
                |why: &str| A::Error::custom(format!("the prefix {:?} {why}", printable(&text, 200)));
            let prefix = canonical_prefix(&text).ok_or_else(|| {
                refuse("is not a registry with an optional path, such as docker.io/library (no tag, no wildcard)")
            })?;
            if self.0.insert(prefix, map.next_value()?).is_some() {
                return Err(refuse("has two rules"));
            }
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Rule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RuleVisitor)
    }
}

struct RuleVisitor;

impl<'de> Visitor<'de> for RuleVisitor {
    type Value = Rule;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED_RULE)
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Rule, E> {
        match text.trim().to_ascii_lowercase().as_str() {
            "accept" => Ok(Rule::Accept),
            "reject" => Ok(Rule::Reject),
            _ => Err(E::custom(format!("expected {EXPECTED_RULE}"))),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Rule, A::Error> {
        let refuse = || A::Error::custom(format!("expected {EXPECTED_RULE}"));
        map.next_key::<String>()?.filter(|key| key == "keys").ok_or_else(refuse)?;
        let files: Vec<String> = map.next_value()?;
        if map.next_key::<String>()?.is_some() {
            return Err(refuse());
        }
        if files.len() > MAX_KEY_FILES {
            return Err(A::Error::custom(format!("a rule has more than {MAX_KEY_FILES} key files")));
        }
        // Removing the last key must not make the file invalid: the old rules, with that key, would stay in force.
        if files.is_empty() {
            return Ok(Rule::Reject);
        }
        Ok(Rule::Keys(files.iter().map(|file| file.trim().to_owned()).collect()))
    }
}
