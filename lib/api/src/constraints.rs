//! The rule of a placement constraint for a single agent. Schedulers and clients all decide by it.

use regex::{Regex, RegexBuilder};
use wire::InvalidInput;

/// Memory limit of an expression in bytes: a short text such as `(\w{99}){99}` can need a lot.
const MAX_EXPRESSION_SIZE: usize = 1 << 20;
/// Backtracking limit of one comparison, after which the value doesn't match: `(a+)+(?!b)` could take forever.
const MAX_STEPS: usize = 10_000;

/// What a constraint requires of an agent's value for its field.
#[derive(Clone, Debug)]
pub enum Rule {
    /// Any value. The constraint spreads instances, which only a scheduler can decide.
    Present,
    Is(String),
    Like(Expression),
    Unlike(Expression),
}

impl Rule {
    /// Reads an operator of Marathon or Chronos in any letter case, with its value or an empty text.
    pub fn parse(operator: &str, value: &str) -> Result<Rule, InvalidInput> {
        Ok(match operator.trim().to_ascii_uppercase().as_str() {
            "IS" | "EQUALS" => Rule::Is(number_text(value)),
            "CLUSTER" if !value.is_empty() => Rule::Is(value.to_owned()),
            "LIKE" => Rule::Like(Expression::new(value)?),
            "UNLIKE" => Rule::Unlike(Expression::new(value)?),
            _ => Rule::Present,
        })
    }

    /// Marathon and Chronos: an agent without the attribute meets only UNLIKE.
    pub fn allows(&self, value: Option<&str>) -> bool {
        let Some(value) = value else { return matches!(self, Rule::Unlike(_)) };
        match self {
            Rule::Present => true,
            Rule::Is(required) => value == required,
            Rule::Like(expression) => expression.is_match(value),
            Rule::Unlike(expression) => !expression.is_match(value),
        }
    }
}

/// Whether the field of a constraint is the agent's host name.
pub fn is_hostname(field: &str) -> bool {
    matches!(field, "hostname" | "@hostname")
}

/// Whether a constraint allows only one host, which it names.
pub fn is_host_pin(field: &str, operator: &str, value: &str) -> bool {
    is_hostname(field)
        && ["IS", "EQUALS", "CLUSTER", "LIKE"].contains(&operator)
        && !value.is_empty()
        && value.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
}

/// The host to which constraints pin their workload.
pub fn pinned_host(constraints: &[Vec<String>]) -> Option<&str> {
    constraints.iter().rev().find_map(|constraint| match &constraint[..] {
        [field, operator, value] if is_host_pin(field, operator, value) => Some(value.as_str()),
        _ => None,
    })
}

/// A regular expression in Java's syntax that must match a whole value.
#[derive(Clone, Debug)]
pub struct Expression(Engine);

#[derive(Clone, Debug)]
enum Engine {
    /// Matches in linear time.
    Linear(Regex),
    /// For features that only Java has: look-around, backreferences, possessive quantifiers.
    Backtracking(Box<fancy_regex::Regex>),
}

impl Expression {
    pub fn new(text: &str) -> Result<Expression, InvalidInput> {
        let text = without_quotations(text);
        let refused = |why: regex::Error| {
            let why = why.to_string();
            why.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        };

        let anchored = format!("^(?:{text})$");
        let linear = |text: &str| RegexBuilder::new(text).size_limit(MAX_EXPRESSION_SIZE).build();
        let backtracking = |text: &str| {
            let mut builder = fancy_regex::RegexBuilder::new(text);
            builder
                .backtrack_limit(MAX_STEPS)
                .delegate_size_limit(MAX_EXPRESSION_SIZE)
                .max_prog_size(MAX_EXPRESSION_SIZE);
            builder.build()
        };

        // The expression is compiled by itself first: `a)|(b` must not become valid by the group around it.
        match linear(&text).and_then(|_| linear(&anchored)) {
            Ok(expression) => Ok(Expression(Engine::Linear(expression))),
            Err(why @ regex::Error::CompiledTooBig(_)) => Err(refused(why).into()),
            Err(why) => match backtracking(&text).and_then(|_| backtracking(&anchored)) {
                Ok(expression) => Ok(Expression(Engine::Backtracking(Box::new(expression)))),
                Err(_) => Err(refused(why).into()),
            },
        }
    }

    /// Whether the whole value matches.
    pub fn is_match(&self, value: &str) -> bool {
        match &self.0 {
            Engine::Linear(expression) => expression.is_match(value),
            Engine::Backtracking(expression) => expression.is_match(value).unwrap_or(false),
        }
    }
}

/// Replaces Java's `\Q…\E`, whose content is literal, by the escaped content.
fn without_quotations(text: &str) -> String {
    let mut parts = text.split(r"\Q");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (quoted, rest) = part.split_once(r"\E").unwrap_or((part, ""));
        plain.push_str(&regex::escape(quoted));
        plain.push_str(rest);
    }
    plain
}

/// Normalizes a number for comparisons: at most three decimals. Other texts stay as they are.
pub fn number_text(text: &str) -> String {
    let starts_as_number = text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.'));
    if !starts_as_number {
        return text.to_owned();
    }
    let number = text.parse::<f64>().ok().and_then(model::Milli::from_f64);
    number.map_or_else(|| text.to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regexes_use_java_syntax() {
        for (text, matching, others) in [
            ("web[0-9]+", &["web12"][..], &["web", "my-web1", "web1\n"][..]),
            ("(?!db).*", &["web1", ""], &["db1"]),
            ("(?!(a|b)[.]example).*", &["c.example"], &["a.example"]),
            ("web(?=1).*", &["web1"], &["web2"]),
            (".*(?<!-old)", &["web"], &["web-old"]),
            (r"(\w+)-\1", &["a-a"], &["a-b"]),
            ("a*+b", &["aab"], &["aa"]),
            (r"\Qa.b(\E[0-9]", &["a.b(1"], &["aab(1"]),
        ] {
            let expression = Expression::new(text).unwrap();
            assert!(matching.iter().all(|value| expression.is_match(value)), "{text}");
            assert!(!others.iter().any(|value| expression.is_match(value)), "{text}");
        }
        for text in ["(", "a)|(b", "(?!a", r"(\w{99}){99}", "*"] {
            assert!(Expression::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn regex_matching_time_is_bounded() {
        let expression = Expression::new("((?!b)a+)+c").unwrap();
        // Unlimited backtracking would take 2^200 steps.
        assert!(!expression.is_match(&"a".repeat(200)));
    }
}
