//! Selects apps by their labels: `env==prod,tier in (web, db)`. A comma means and.
//!
//! | text | labels |
//! |---|---|
//! | `key` | with this key |
//! | `key==value`, `key!=value` | with this value; with another one |
//! | `key in (a, b)`, `key notin (a, b)` | with one of these values; with another one |
//!
//! Other characters than letters, digits, `-`, `.` and `_` need a backslash before them.

use std::collections::BTreeMap;

/// Conditions that must all hold.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Selector(Vec<Condition>);

/// Marathon: an app without the key never matches, not even `!=`.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Condition {
    key: String,
    /// The values to compare with; `None` accepts any value.
    values: Option<Vec<String>>,
    negated: bool,
}

impl Selector {
    /// Reads a selector. An empty one selects everything.
    pub(super) fn parse(text: &str) -> Result<Selector, String> {
        let bad = |rest: &str| {
            format!(
                "Can not parse label selector {text}. Reason: expected key, key==value, key!=value, key in (a, b) or \
                 key notin (a, b) at '{rest}'"
            )
        };
        let mut conditions = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (condition, after) = condition(rest).ok_or_else(|| bad(rest))?;
            conditions.push(condition);
            rest = match after.strip_prefix(',') {
                Some(next) if !next.trim().is_empty() => next.trim_start(),
                None if after.is_empty() => after,
                _ => return Err(bad(after)),
            };
        }
        Ok(Selector(conditions))
    }

    pub(super) fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|condition| {
            labels.get(&condition.key).is_some_and(|value| match &condition.values {
                None => true,
                Some(values) => values.contains(value) != condition.negated,
            })
        })
    }
}

/// Parses a condition, and returns the remaining text.
fn condition(text: &str) -> Option<(Condition, &str)> {
    let (key, rest) = word(text)?;
    let negated = rest.starts_with("!=") || rest.starts_with("notin");
    let (values, rest) = if let Some(rest) = rest.strip_prefix("==").or(rest.strip_prefix("!=")) {
        let (value, rest) = word(rest.trim_start())?;
        (Some(vec![value]), rest)
    } else if let Some(rest) = rest.strip_prefix("notin").or(rest.strip_prefix("in")) {
        let (values, rest) = set(rest)?;
        (Some(values), rest)
    } else {
        (None, rest)
    };
    Some((Condition { key, values, negated }, rest.trim_start()))
}

/// Parses `(a, b)`, which may be empty.
fn set(text: &str) -> Option<(Vec<String>, &str)> {
    let mut rest = text.trim_start().strip_prefix('(')?;
    let mut values = Vec::new();
    if let Some(after) = rest.trim_start().strip_prefix(')') {
        return Some((values, after));
    }
    loop {
        let (value, after) = word(rest.trim_start())?;
        values.push(value);
        if let Some(after) = after.strip_prefix(')') {
            return Some((values, after));
        }
        rest = after.strip_prefix(',')?;
    }
}

/// Parses a word and removes its backslashes. Returns the remaining text without leading blanks.
fn word(text: &str) -> Option<(String, &str)> {
    let (mut word, mut is_escaped, mut end) = (String::new(), false, text.len());
    for (at, c) in text.char_indices() {
        if is_escaped || c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_') {
            word.push(c);
            is_escaped = false;
        } else if c == '\\' {
            is_escaped = true;
        } else {
            end = at;
            break;
        }
    }
    (!word.is_empty() && !is_escaped).then(|| (word, text[end..].trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_labels() {
        let labels = [("env", "prod"), ("tier", "web"), ("path", "/a")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let matches = |text: &str| Selector::parse(text).unwrap().matches(&labels);
        for yes in [
            "",
            "env",
            "env==prod",
            " env == prod , tier ",
            "tier!=db",
            "tier in (db, web)",
            "env notin(test)",
            r"path==\/a",
            "env notin ()",
        ] {
            assert!(matches(yes), "{yes}");
        }
        for no in [
            "other",
            "other!=x",
            "env==test",
            "env,tier==db",
            "tier notin (db,web)",
            "tier in (db)",
            "tier in ( )",
        ] {
            assert!(!matches(no), "{no}");
        }
    }

    #[test]
    fn invalid_selectors_are_rejected() {
        for bad in
            ["env=prod", "env==", "env,", "tier in web", "tier in (web", "tier in (,)", "==x", "a b", "a\\"]
        {
            let why = Selector::parse(bad).unwrap_err();
            assert!(why.contains("label selector"), "{bad}: {why}");
        }
    }
}
