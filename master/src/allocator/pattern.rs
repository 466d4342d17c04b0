//! Regular expressions of offer constraints. Mesos uses RE2, so these have its syntax, its limit and its error
//! messages.

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, ClassSet, ClassSetItem, ErrorKind, RepetitionKind, RepetitionRange};

/// Maximum length of a pattern, in bytes.
const MAX_LENGTH: usize = 4096;
/// Maximum memory of a compiled pattern.
const MAX_COMPILED_BYTES: usize = 256 << 10;
/// RE2: the largest count of a repetition.
const MAX_REPETITIONS: u32 = 1000;
/// RE2: instructions of an empty program, and of a choice among all characters beyond ASCII.
const EMPTY_SIZE: usize = 4;
const NON_ASCII_SIZE: usize = 6;

/// Compiles a pattern that must match a whole string. `max_size` limits the number of RE2's instructions.
pub(super) fn compile(pattern: &str, max_size: usize) -> Result<Regex, String> {
    if pattern.len() > MAX_LENGTH {
        return Err(format!("A regex is longer than {MAX_LENGTH} bytes"));
    }
    let invalid = |why: &str| format!("Failed to construct regex from pattern '{pattern}': {why}");
    let unquoted = rewrite(pattern, |_| None);
    let parsed = ast::parse::Parser::new().parse(&unquoted).map_err(|error| invalid(&describe(&error)))?;
    let size = size_of(&parsed, &unquoted).map_err(|why| invalid(&why))?.saturating_add(EMPTY_SIZE);
    if size > max_size {
        return Err(format!(
            "Regex '{pattern}' is too complex: program size of {size} is larger than maximum of {max_size} allowed"
        ));
    }
    let anchored = format!(r"\A(?:{})\z", rewrite(pattern, ascii_class));
    RegexBuilder::new(&anchored).size_limit(MAX_COMPILED_BYTES).build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => invalid("pattern too large - compile failed"),
        error => invalid(error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ")),
    })
}

/// RE2: these escapes mean ASCII characters only.
fn ascii_class(letter: char) -> Option<&'static str> {
    Some(match letter {
        'd' => "[[:digit:]]",
        'D' => "[[:^digit:]]",
        'w' => "[[:word:]]",
        'W' => "[[:^word:]]",
        's' => "[[:space:]]",
        'S' => "[[:^space:]]",
        'b' => r"(?-u:\b)",
        _ => return None,
    })
}

/// Replaces `\Q…\E` by the escaped text, and other escapes as `replace` returns.
fn rewrite(pattern: &str, replace: fn(char) -> Option<&'static str>) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once('\\') {
        out += before;
        let letter = after.chars().next();
        rest = &after[letter.map_or(0, char::len_utf8)..];
        if letter == Some('Q') {
            let (text, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            out += &regex::escape(text);
            rest = after;
        } else if let Some(class) = letter.and_then(replace) {
            out += class;
        } else {
            out.push('\\');
            out.extend(letter);
        }
    }
    out + rest
}

/// Words a syntax error as RE2 does.
fn describe(error: &ast::Error) -> String {
    let pattern = error.pattern();
    let span = error.span();
    let from = pattern.get(span.start.offset..).unwrap_or_default();
    let part = pattern.get(span.start.offset..span.end.offset).unwrap_or_default();
    match error.kind() {
        ErrorKind::GroupUnclosed => format!("missing ): {pattern}"),
        ErrorKind::GroupUnopened => format!("unexpected ): {pattern}"),
        ErrorKind::ClassUnclosed => format!("missing ]: {from}"),
        ErrorKind::ClassRangeInvalid => format!("invalid character class range: {part}"),
        ErrorKind::RepetitionMissing => {
            format!("no argument for repetition operator: {}", from.chars().next().unwrap_or_default())
        }
        ErrorKind::RepetitionCountInvalid => format!("invalid repetition size: {part}"),
        ErrorKind::EscapeUnexpectedEof => "trailing \\".to_owned(),
        ErrorKind::EscapeUnrecognized | ErrorKind::UnsupportedBackreference => {
            format!("invalid escape sequence: {part}")
        }
        ErrorKind::UnsupportedLookAround => format!("invalid perl operator: {part}"),
        other => other.to_string(),
    }
}

/// Estimates the number of RE2's instructions. It is exact for literals, simple classes, groups and fixed counts.
fn size_of(node: &Ast, pattern: &str) -> Result<usize, String> {
    let sum = |parts: &[Ast]| {
        parts.iter().try_fold(0usize, |sum, child| Ok(sum.saturating_add(size_of(child, pattern)?)))
    };

    match node {
        Ast::Empty(_) | Ast::Flags(_) | Ast::Assertion(_) => Ok(0),
        Ast::Literal(literal) => Ok(literal.c.len_utf8()),
        Ast::Dot(_) => Ok(2 + NON_ASCII_SIZE),
        Ast::ClassUnicode(_) => Ok(NON_ASCII_SIZE),
        Ast::ClassPerl(class) => Ok(perl_size(class)),
        Ast::ClassBracketed(class) => Ok(match &class.kind {
            ClassSet::Item(item) => item_size(item) + usize::from(class.negated) * (1 + NON_ASCII_SIZE),
            ClassSet::BinaryOp(_) => 1,
        }),
        Ast::Group(group) => {
            Ok(size_of(&group.ast, pattern)?.saturating_add(2 * usize::from(group.is_capturing())))
        }
        Ast::Alternation(list) => sum(&list.asts),
        Ast::Concat(list) => sum(&list.asts),
        Ast::Repetition(repetition) => {
            let operator = &repetition.op;
            let text_from = |start: usize| pattern.get(start..operator.span.end.offset).unwrap_or_default();
            if let Ast::Repetition(inner) = &*repetition.ast {
                return Err(format!("bad repetition operator: {}", text_from(inner.op.span.start.offset)));
            }

            let count = match operator.kind {
                RepetitionKind::Range(
                    RepetitionRange::Exactly(count)
                    | RepetitionRange::AtLeast(count)
                    | RepetitionRange::Bounded(_, count),
                ) => count.max(1),
                _ => 1,
            };
            if count > MAX_REPETITIONS {
                return Err(format!("invalid repetition size: {}", text_from(operator.span.start.offset)));
            }
            Ok(size_of(&repetition.ast, pattern)?.saturating_mul(count as usize))
        }
    }
}

/// Estimates RE2's instructions for `\d`, `\s`, `\w` or their negations.
fn perl_size(class: &ast::ClassPerl) -> usize {
    let ranges = if class.kind == ast::ClassPerlKind::Digit { 1 } else { 3 };
    ranges + usize::from(class.negated) * (1 + NON_ASCII_SIZE)
}

/// Estimates RE2's instructions for the content of a bracketed class.
fn item_size(item: &ClassSetItem) -> usize {
    match item {
        ClassSetItem::Perl(class) => perl_size(class),
        // Neighbouring items may be one range for RE2, so a class counts with three at most.
        ClassSetItem::Union(union_set) => union_set.items.iter().map(item_size).sum::<usize>().min(3),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_must_match_the_whole_string() {
        let matches = |pattern, text| compile(pattern, 100).unwrap().is_match(text);
        assert!(matches("a.c", "abc") && !matches("a", "abc") && !matches("a|b", "ab"));
        assert!(matches(r"rack[\d_]+\w", "rack1_x") && !matches(r"\w", "é") && matches(r"\\d", r"\d"));
        assert!(
            matches(r"\Qa.b\E.", "a.bc") && !matches(r"\Qa.b", "axb") && matches("a{96}", &"a".repeat(96))
        );
    }

    /// The texts are those of Mesos 1.11.
    #[test]
    fn invalid_patterns_are_refused() {
        for (pattern, why) in [
            ("(", "missing ): ("),
            ("a)", "unexpected ): a)"),
            ("[", "missing ]: ["),
            ("a**", "bad repetition operator: **"),
            ("*", "no argument for repetition operator: *"),
            ("a{1001}", "invalid repetition size: {1001}"),
            (r"\1", r"invalid escape sequence: \1"),
            ("(?=a)", "invalid perl operator: (?="),
            ("[z-a]", "invalid character class range: z-a"),
            ("\\", "trailing \\"),
            ("a{97}", "program size of 101 is"),
            ("[a-z]{200}", "program size of 204 is"),
            (".{20}", "program size of 164 is"),
            ("(abc|def){30}", "program size of 244 is"),
            (r"\w{50}", "program size of 154 is"),
        ] {
            let error = compile(pattern, 100).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
