//! The habits of plain Rust that clippy doesn't check, or not in tests.

use super::*;

fn is_pronoun(name: &str) -> bool {
    name == "own" || name == "one" || name.starts_with("of_")
}

fn names_in(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// The patterns of a line's `let`, `for` and closures.
fn patterns(code: &str) -> Vec<&str> {
    let mut patterns = Vec::new();
    for (start, end) in
        [("let ", " ="), ("for ", " in "), ("(|", "|"), ("= |", "|"), (", |", "|"), ("move |", "|")]
    {
        patterns.extend(code.split(start).skip(1).filter_map(|rest| Some(rest.split_once(end)?.0)));
    }
    patterns
}

/// Whether the argument of an `extend` is `CONDITION.then(…)` or `CONDITION.then_some(…)`.
fn extends_conditionally(code: &str) -> bool {
    let Some((_, argument)) = code.split_once(".extend(") else { return false };
    let mut depth = 0;
    for (position, character) in argument.char_indices() {
        match character {
            '(' => depth += 1,
            ')' if depth == 0 => break,
            ')' => depth -= 1,
            '.' if depth == 0 && argument[position..].starts_with(".then") => return true,
            _ => {}
        }
    }
    false
}

fn better_form(line: &str) -> Option<&'static str> {
    let outside_strings: String = line.split('"').step_by(2).collect();
    let code = outside_strings.split("//").next().unwrap_or_default();
    if patterns(code).into_iter().flat_map(names_in).any(is_pronoun) {
        return Some("a noun that says what the variable holds");
    }
    if extends_conditionally(code) {
        return Some("an `if` with `push` or `insert`");
    }
    let mut predicates = code.split(".filter(").skip(1);
    predicates.any(|predicate| predicate.trim_start_matches("move ").starts_with("|_|")).then_some("an `if`")
}

#[test]
fn habits_are_recognised() {
    let filter = ["name", "filter(|_| is_set)"].join(".");
    for line in [
        "let mut own = 1;",
        "all.map(|(_, one)| one)",
        "for of_app in all {",
        "all.extend((a > b).then(f));",
        &filter,
    ] {
        assert!(better_form(line).is_some(), "{line}");
    }
    for line in ["let owner = of_app(1); // let one = 1", "all.extend(list.filter_map(|x| x.then(f)));"] {
        assert_eq!(better_form(line), None, "{line}");
    }
}

#[test]
fn conditions_are_ifs_and_names_are_nouns() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        for (number, line) in (1..).zip(text.lines()) {
            if let Some(form) = better_form(line) {
                violations.push(format!("{name}:{number}: write {form}"));
            }
        }
    }
    fail_if_any("code that isn't plain", &violations);
}
