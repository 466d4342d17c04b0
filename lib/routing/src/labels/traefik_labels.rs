//! The Traefik labels of a task. Each notes whether it was used, so no option can be dropped without a word.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use super::traefik::PREFIX;
use super::{shortened, traefik_typos, with_prefix};

/// Labels that ask for what the ingress does anyway: the end of the key, and the value unless any will do.
const FULFILLED: [(&str, Option<&str>); 7] = [
    ("docker.network", None),
    (".passhostheader", Some("true")),
    (".redirectscheme.permanent", Some("true")),
    (".redirectscheme.port", Some("443")),
    (".sticky.cookie.httponly", Some("true")),
    (".sticky.cookie.samesite", Some("lax")),
    (".stripprefix.forceslash", Some("true")),
];

struct Label<'a> {
    /// As it is written.
    key: &'a str,
    value: &'a str,
    is_used: Cell<bool>,
}

/// Labels by their keys in lower case, since Traefik ignores the letter case, without `traefik.`.
pub(super) struct Labels<'a>(BTreeMap<String, Label<'a>>);

impl<'a> Labels<'a> {
    pub(super) fn new(labels: &'a BTreeMap<String, String>) -> Labels<'a> {
        let entries = with_prefix(labels, PREFIX).map(|(key, value)| {
            (key[PREFIX.len()..].to_ascii_lowercase(), Label { key, value, is_used: Cell::new(false) })
        });
        Labels(entries.collect())
    }

    /// The value of a label, which then counts as used.
    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.mark_used("", [key]);
        self.peek(key)
    }

    pub(super) fn peek(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(|label| label.value).filter(|value| !value.is_empty())
    }

    pub(super) fn mark_used<'k>(&self, prefix: &str, keys: impl IntoIterator<Item = &'k str>) {
        for label in keys.into_iter().filter_map(|key| self.0.get(&format!("{prefix}{key}"))) {
            label.is_used.set(true);
        }
    }

    /// The labels with this prefix, with the prefix stripped from their keys. They don't count as used.
    pub(super) fn below(&self, prefix: &str) -> impl Iterator<Item = (&str, &'a str)> {
        let entries = self.0.range(prefix.to_owned()..);
        entries.map_while(move |(key, label)| Some((key.strip_prefix(prefix)?, label.value)))
    }

    /// The key segments that follow this prefix: `web` in `http.routers.web.rule`.
    pub(super) fn names(&self, prefix: &str) -> BTreeSet<&str> {
        self.below(prefix).filter_map(|(rest, _)| rest.split_once('.')).map(|(name, _)| name).collect()
    }

    /// Names the labels that had no effect. Only the `listed` middlewares count, since other services may use the rest.
    pub(super) fn describe_unused(&self, listed: &BTreeSet<String>) -> Option<String> {
        let mut unused = Vec::new();
        for (key, label) in self.0.iter().filter(|(_, label)| !label.is_used.get()) {
            let middleware = key.strip_prefix("http.middlewares.").and_then(|rest| rest.split_once('.'));
            let is_fulfilled = FULFILLED.iter().any(|&(end, value)| {
                key.ends_with(end) && value.is_none_or(|value| label.value.eq_ignore_ascii_case(value))
            });
            if !is_fulfilled && middleware.is_none_or(|(name, _)| listed.contains(name)) {
                unused.push(shortened(&format!(
                    "{}{}",
                    label.key.escape_default(),
                    traefik_typos::hint(key)
                )));
            }
        }
        (!unused.is_empty()).then(|| format!("the ingress ignores {}", unused.join(", ")))
    }
}
