//! Traefik's `redirectregex` middleware: its limits, and the address to which it sends a URL.
//!
//! Every component that reads labels parses the pattern, so all agree on whether the route is open. Only the gateway
//! compiles it, for the first request.

use std::sync::OnceLock;

use percent_encoding::percent_encode;
use plain_text::ESCAPED_IN_URL;
use regex::bytes::{Captures, Regex, RegexBuilder};
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::{Hir, HirKind, Look};

use super::{go_pattern, is_true};

/// Maximum bytes of a pattern, and of a replacement.
pub(super) const MAX_PATTERN_BYTES: usize = 1 << 10;
/// Maximum size of a pattern with its repetitions written out, which bounds the work for each byte of a URL.
const MAX_PATTERN_SIZE: usize = 2000;
/// Maximum capture groups. Each adds to the work for each byte.
const MAX_GROUPS: usize = 32;
/// Maximum bytes of the address of a redirect, as for all headers together.
const MAX_LOCATION: usize = 64 << 10;
/// Memory of a pattern's lazy DFA on each thread.
const DFA_BYTES: usize = 64 << 10;

/// Redirects the requests whose URL matches a pattern.
#[derive(Debug)]
pub struct Redirect {
    pub is_permanent: bool,
    /// In the syntax of `regex`.
    pattern: String,
    replacement: String,
    size: usize,
    compiled: OnceLock<Option<Regex>>,
}

impl PartialEq for Redirect {
    fn eq(&self, other: &Redirect) -> bool {
        self.is_permanent == other.is_permanent
            && self.pattern == other.pattern
            && self.replacement == other.replacement
    }
}

impl Eq for Redirect {}

/// A URL takes more work than the caller allows, or gives too long an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooExpensive;

impl Redirect {
    /// Reads the fields of the middleware, whose keys are in lower case.
    pub(super) fn read_traefik(fields: &[(&str, &str)]) -> Result<Redirect, String> {
        if let Some((key, _)) =
            fields.iter().find(|(key, _)| !["regex", "replacement", "permanent"].contains(key))
        {
            return Err(format!(
                "redirectregex needs regex and replacement, and has no option '{}'",
                key.escape_default()
            ));
        }

        let get = |name: &str| fields.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| *value);
        for name in ["regex", "replacement"] {
            if get(name).is_empty() {
                return Err(format!("redirectregex needs a {name}"));
            }
            if get(name).len() > MAX_PATTERN_BYTES || get(name).contains(char::is_control) {
                return Err(format!(
                    "redirectregex.{name} may have {MAX_PATTERN_BYTES} bytes, and no control characters"
                ));
            }
        }

        let invalid = |why: String| format!("redirectregex.regex: {why}");
        let pattern = go_pattern::translate(get("regex")).map_err(invalid)?;
        Ok(Redirect {
            is_permanent: is_true(get("permanent")),
            size: checked_size(&pattern).map_err(invalid)?,
            pattern,
            replacement: get("replacement").to_owned(),
            compiled: OnceLock::new(),
        })
    }

    /// Describes a probable mistake that Traefik accepts too.
    pub(super) fn find_mistake(&self) -> Option<String> {
        let pattern = parse(&self.pattern).ok()?;
        if !may_match_url(&pattern) {
            return Some("its regex never matches, since URLs begin with http:// or https://".to_owned());
        }
        if self.replacement.split('\\').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit())) {
            return Some("its replacement has a backslash before a digit; write a group as ${1}".to_owned());
        }
        let mut rest = self.replacement.as_str();
        while let Some((_, reference)) = rest.split_once('$') {
            let Some((name, after)) = split_name(reference) else {
                rest = reference.strip_prefix('$').unwrap_or(reference);
                continue;
            };
            if name != "0" && !has_group(&pattern, name) {
                return Some(format!("its replacement has ${{{name}}}, but its regex has no such group"));
            }
            rest = after;
        }
        None
    }

    /// The address to which a URL is redirected. Traefik: every match is replaced, and a URL that stays the same is not
    /// redirected. `max_work` limits the pattern's size times the bytes that may be searched.
    pub fn location(&self, url: &str, max_work: usize) -> Result<Option<String>, TooExpensive> {
        let regex = self.compiled.get_or_init(|| compile(&self.pattern)).as_ref().ok_or(TooExpensive)?;

        let url = url.as_bytes();
        let mut matches = regex.captures_iter(url);
        let mut location = Vec::new();
        let mut position = 0;
        let mut work_left = max_work;
        loop {
            // Each search may read the whole rest of the URL.
            work_left = work_left.checked_sub(self.size * (url.len() - position + 1)).ok_or(TooExpensive)?;
            let Some(groups) = matches.next() else { break };
            let Some(whole) = groups.get(0) else { break };
            location.extend_from_slice(&url[position..whole.start()]);
            self.expand(&groups, &mut location)?;
            position = whole.end();
        }
        location.extend_from_slice(&url[position..]);

        if location == url {
            return Ok(None);
        }

        let query_start = location.iter().position(|byte| *byte == b'?').unwrap_or(location.len());
        let (address, query) = location.split_at(query_start);
        Ok(Some(format!("{}{}", percent_encode(address, ESCAPED_IN_URL), String::from_utf8_lossy(query))))
    }

    /// Appends the replacement. Go: `$$` is a dollar sign, and so is a `$` without a name. Unknown groups are empty.
    fn expand(&self, groups: &Captures<'_>, location: &mut Vec<u8>) -> Result<(), TooExpensive> {
        let mut rest = self.replacement.as_str();
        while let Some((text, reference)) = rest.split_once('$') {
            location.extend_from_slice(text.as_bytes());
            if let Some((name, after)) = split_name(reference) {
                let group = match name.parse::<usize>() {
                    Ok(index) if name == "0" || !name.starts_with('0') => groups.get(index),
                    _ => groups.name(name),
                };
                location.extend_from_slice(group.map(|group| group.as_bytes()).unwrap_or_default());
                rest = after;
            } else {
                location.push(b'$');
                rest = reference.strip_prefix('$').unwrap_or(reference);
            }
            if location.len() > MAX_LOCATION {
                return Err(TooExpensive);
            }
        }
        location.extend_from_slice(rest.as_bytes());
        if location.len() > MAX_LOCATION { Err(TooExpensive) } else { Ok(()) }
    }
}

/// Splits the text after a `$` into a group's name and the rest. Go: the name is as long as possible, so `$1x` is `${1x}`.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('{').unwrap_or(text);
    let (name, rest) =
        inner.split_at(inner.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(inner.len()));
    if name.is_empty() {
        return None;
    }
    Some((name, if text.starts_with('{') { rest.strip_prefix('}')? } else { rest }))
}

/// False if the pattern is anchored, and can only begin with something other than a URL's scheme.
fn may_match_url(pattern: &Hir) -> bool {
    if !pattern.properties().look_set_prefix().contains(Look::Start) {
        return true;
    }
    let prefixes = Extractor::new().extract(pattern);
    let fits = |prefix: &[u8]| {
        ["http://", "https://"]
            .iter()
            .any(|scheme| scheme.bytes().zip(prefix).all(|(byte, other)| byte == *other))
    };
    prefixes.literals().is_none_or(|prefixes| prefixes.iter().any(|prefix| fits(prefix.as_bytes())))
}

/// Whether a pattern has a group with this name or number.
fn has_group(pattern: &Hir, name: &str) -> bool {
    if let HirKind::Capture(group) = pattern.kind()
        && (group.name.as_deref() == Some(name)
            || (!name.starts_with('0') && name.parse::<u32>() == Ok(group.index)))
    {
        return true;
    }
    pattern.kind().subs().iter().any(|part| has_group(part, name))
}

pub(super) fn compile(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(pattern).unicode(false).dfa_size_limit(DFA_BYTES).build().ok()
}

/// Parses a pattern. As in Go, `\w`, `\d` and `\b` know only ASCII.
fn parse(pattern: &str) -> Result<Hir, String> {
    let parsed = regex_syntax::ParserBuilder::new().unicode(false).utf8(false).build().parse(pattern);
    parsed.map_err(|error| match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        _ => "it is not valid".to_owned(),
    })
}

/// The size of a pattern that is valid and within the limits.
pub(super) fn checked_size(pattern: &str) -> Result<usize, String> {
    let parsed = parse(pattern)?;
    let size = size(&parsed);
    if size > MAX_PATTERN_SIZE || parsed.properties().explicit_captures_len() > MAX_GROUPS {
        return Err(format!(
            "it may have {MAX_GROUPS} groups, and {MAX_PATTERN_SIZE} elements with its repetitions written out; \
             replace large counts with * or +"
        ));
    }
    Ok(size)
}

/// The approximate number of states of a pattern's automaton.
fn size(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => size(&group.sub).saturating_add(2),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            size(&repetition.sub).saturating_mul(copies as usize).saturating_add(1)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(size).fold(1, usize::saturating_add)
        }
    }
}
