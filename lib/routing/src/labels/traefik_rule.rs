//! Reads Traefik's rules: ``Host(`a.b`) && PathPrefix(`/x`)``, and `Host:a.b;PathPrefix:/x` of its first version.

use super::patterns::{HostPattern, PathPattern};
use super::{MAX_ROUTES, parts};

/// Limits on nesting depth and on the number of alternatives in a rule.
const MAX_DEPTH: usize = 16;
const MAX_ALTERNATIVES: usize = 100;

/// One alternative of a rule. It matches the requests with one of the hosts and one of the paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Alternative {
    /// Empty for all hosts.
    pub(super) hosts: Vec<HostPattern>,
    /// Empty for all paths.
    pub(super) paths: Vec<PathPattern>,
    /// Path prefixes that are stripped before the request is forwarded.
    pub(super) stripped: Vec<String>,
}

impl Alternative {
    /// Adds a matcher, such as `Host`, with its values.
    fn add<'a>(&mut self, name: &str, values: impl Iterator<Item = &'a str> + Clone) -> Result<(), String> {
        if values.clone().count() > MAX_ROUTES {
            return Err(format!("a matcher has more than {MAX_ROUTES} values, the limit of an app's routes"));
        }

        let name = name.to_ascii_lowercase();
        let (is_exact, is_stripped) = match name.as_str() {
            "host" => {
                let hosts: Result<Vec<HostPattern>, _> = values.map(HostPattern::parse).collect();
                return put(&mut self.hosts, hosts?, "hosts");
            }
            "path" => (true, false),
            "pathstrip" => (true, true),
            "pathprefix" => (false, false),
            "pathprefixstrip" => (false, true),
            _ => {
                return Err(format!(
                    "{} is not supported, only Host, Path and PathPrefix",
                    name.escape_default()
                ));
            }
        };

        if is_stripped {
            self.stripped.extend(values.clone().map(str::to_owned));
        }
        let path = if is_exact { PathPattern::exact } else { PathPattern::beginning };
        let paths: Result<Vec<PathPattern>, _> = values.map(path).collect();
        put(&mut self.paths, paths?, "paths")
    }

    /// Combines two alternatives with `&&`. Fails if both have hosts, or both have paths.
    fn and(&self, other: &Alternative) -> Result<Alternative, String> {
        let mut both = self.clone();
        put(&mut both.hosts, other.hosts.clone(), "hosts")?;
        put(&mut both.paths, other.paths.clone(), "paths")?;
        both.stripped.extend(other.stripped.iter().cloned());
        Ok(both)
    }
}

/// Adds the hosts or paths of a matcher. Fails if an earlier matcher of the same alternative has already set them.
fn put<T>(list: &mut Vec<T>, values: Vec<T>, noun: &str) -> Result<(), String> {
    if !list.is_empty() && !values.is_empty() {
        return Err(format!("a request can't match two {noun} at a time; join them with ||"));
    }
    list.extend(values);
    Ok(())
}

/// Reads a rule of Traefik 1: matchers with a colon and comma-separated values, of which all must match.
pub(super) fn parse_first_version(text: &str) -> Result<Alternative, String> {
    let mut rule = Alternative::default();
    for matcher in text.split(';').map(str::trim).filter(|matcher| !matcher.is_empty()) {
        let refused =
            || format!("'{}' is not a valid matcher such as Host:shop.example", matcher.escape_default());
        let (name, values) = matcher.split_once(':').ok_or_else(refused)?;
        if parts(values).next().is_none() {
            return Err(refused());
        }
        rule.add(name.trim(), parts(values))?;
    }
    Ok(rule)
}

/// Reads a rule of Traefik 2 and 3.
pub(super) fn parse(text: &str) -> Result<Vec<Alternative>, String> {
    let mut parser = Parser { rest: text.trim_start() };
    let alternatives = parser.any_of(0)?;
    match parser.rest {
        "" => Ok(alternatives),
        _ => Err(parser.unexpected()),
    }
}

/// Reads a rule from left to right. `rest` never begins with a space.
struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn unexpected(&self) -> String {
        let rest: String = self.rest.chars().take(40).collect();
        match rest.as_str() {
            "" => "the rule ends too early".to_owned(),
            rest => format!("unexpected '{}' in the rule", rest.escape_default()),
        }
    }

    /// Consumes a token, and returns whether it was there.
    fn skip(&mut self, token: &str) -> bool {
        let rest = self.rest.strip_prefix(token).map(str::trim_start);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Parses `a || b || …`. `depth` is the number of open parentheses.
    fn any_of(&mut self, depth: usize) -> Result<Vec<Alternative>, String> {
        let mut alternatives = self.all_of(depth)?;
        while self.skip("||") {
            alternatives.extend(self.all_of(depth)?);
            check_number(alternatives.len())?;
        }
        Ok(alternatives)
    }

    /// Parses `a && b && …`, and multiplies the operands out: `(a || b) && c` gives `a && c` and `b && c`.
    fn all_of(&mut self, depth: usize) -> Result<Vec<Alternative>, String> {
        let mut alternatives = self.operand(depth)?;
        while self.skip("&&") {
            let others = self.operand(depth)?;
            check_number(alternatives.len() * others.len())?;
            let pairs = alternatives
                .iter()
                .flat_map(|alternative| others.iter().map(move |other| alternative.and(other)));
            alternatives = pairs.collect::<Result<_, String>>()?;
        }
        Ok(alternatives)
    }

    /// Parses a rule in parentheses, or a matcher such as ``Host(`a`, `b`)``.
    fn operand(&mut self, depth: usize) -> Result<Vec<Alternative>, String> {
        if depth > MAX_DEPTH {
            return Err("the rule has too many parentheses".to_owned());
        }
        if self.skip("(") {
            let inner = self.any_of(depth + 1)?;
            return if self.skip(")") { Ok(inner) } else { Err(self.unexpected()) };
        }

        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        if name.is_empty() || !rest.starts_with('(') {
            return Err(self.unexpected());
        }

        self.rest = rest;
        self.skip("(");
        let mut values = vec![self.value()?];
        while self.skip(",") {
            values.push(self.value()?);
        }
        if !self.skip(")") {
            return Err(self.unexpected());
        }

        let mut alternative = Alternative::default();
        alternative.add(name, values.into_iter())?;
        Ok(vec![alternative])
    }

    /// Reads a value in backticks or quotes.
    fn value(&mut self) -> Result<&'a str, String> {
        let quote = self
            .rest
            .chars()
            .next()
            .filter(|c| matches!(c, '`' | '"' | '\''))
            .ok_or_else(|| self.unexpected())?;
        let value = self.rest.get(1..).and_then(|rest| rest.split_once(quote));
        let (value, rest) = value.ok_or_else(|| self.unexpected())?;
        self.rest = rest.trim_start();
        Ok(value)
    }
}

fn check_number(count: usize) -> Result<(), String> {
    if count > MAX_ALTERNATIVES {
        return Err(format!("the rule has more than {MAX_ALTERNATIVES} alternatives"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alternative(hosts: &[&str], paths: &[PathPattern]) -> Alternative {
        let hosts = hosts.iter().map(|host| HostPattern::parse(host).unwrap()).collect();
        Alternative { hosts, paths: paths.to_vec(), stripped: Vec::new() }
    }

    #[test]
    fn rules_are_read() {
        let beginning = |path: &str| PathPattern::beginning(path).unwrap();
        let shop = |path: &str| alternative(&["shop.example"], &[beginning(path)]);
        for (rule, expected) in [
            ("Host(`shop.example`)", vec![alternative(&["shop.example"], &[])]),
            ("Host(`shop.example`) && PathPrefix(`/x`)", vec![shop("/x")]),
            (
                "  Host( \"a.b\" , 'c.d' )&&Path(`/`) ",
                vec![alternative(&["a.b", "c.d"], &[PathPattern::exact("/").unwrap()])],
            ),
            ("Host(`a.b`) || Host(`c.d`)", vec![alternative(&["a.b"], &[]), alternative(&["c.d"], &[])]),
            ("Host(`shop.example`) && (PathPrefix(`/x`) || PathPrefix(`/y`))", vec![shop("/x"), shop("/y")]),
            ("(PathPrefix(`/x`))", vec![alternative(&[], &[beginning("/x")])]),
        ] {
            assert_eq!(parse(rule), Ok(expected), "{rule}");
        }
    }

    #[test]
    fn rules_that_would_match_too_much_are_refused() {
        let nested = format!("{}Host(`a.b`){}", "(".repeat(10_000), ")".repeat(10_000));
        let many = ["(Host(`a.b`) || Host(`c.d`))"; 2].join(" && ");
        let product =
            format!("({}) && ({})", vec!["Host(`a.b`)"; 50].join("||"), vec!["Path(`/x`)"; 50].join("||"));
        for rule in [
            "",
            "Host",
            "Host(",
            "Host()",
            "Host(`a.b)",
            "Host(`a.b`",
            "Host(`a.b`) PathPrefix(`/x`)",
            "Host(`a.b`) &&",
            "!Host(`a.b`)",
            "Host(`a.b`) && !PathPrefix(`/admin`)",
            "Host(`a.b`) && Headers(`X`, `y`)",
            "HostRegexp(`.+`)",
            "Host(`ä`)",
            &nested,
            &many,
            &product,
        ] {
            assert!(parse(rule).is_err(), "{rule}");
        }
    }

    #[test]
    fn traefik_v1_rules_are_parsed() {
        let rule = parse_first_version("Host:a.b, c.d ; PathPrefixStrip:/x").unwrap();
        let expected = alternative(&["a.b", "c.d"], &[PathPattern::beginning("/x").unwrap()]);
        assert_eq!(rule, Alternative { stripped: vec!["/x".to_owned()], ..expected });
        for bad in ["Host", "Host:", "Headers:X,y", "HostRegexp:{x:.*}.b", "Host:a.b;Host:c.d"] {
            assert!(parse_first_version(bad).is_err(), "{bad}");
        }
    }
}
