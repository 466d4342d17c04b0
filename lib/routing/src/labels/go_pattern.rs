//! Translates regular expressions from Go's syntax to that of the `regex` crate.
//!
//! Both descend from RE2, but Go takes more characters literally: `\<`, a `{` that starts no repetition, and within a
//! class `[`, `&&`, `~~`, and a `-` that forms no range, as in `[\w-.]`. Go also has `\Q…\E`.

/// The same pattern in the syntax of `regex`. Most mistakes are left for its parser to find.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let mut translated = String::new();
    let mut rest = pattern;
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            translated.push_str(&regex_syntax::escape(text));
            rest = after;
        } else if let Some(class) = rest.strip_prefix('[') {
            rest = copy_class(class, &mut translated);
        } else if rest.starts_with('\\') || (rest.starts_with('{') && !is_repetition(rest)) {
            rest = copy_item(rest, &mut translated);
        } else if rest.strip_prefix("(?").is_some_and(has_foreign_flag) {
            return Err("only the flags i, m, s and U exist".to_owned());
        } else {
            let (character, after) = rest.split_at(rest.ceil_char_boundary(1));
            translated.push_str(character);
            rest = after;
        }
    }
    Ok(translated)
}

/// Whether the text begins with `{2}`, `{2,}` or `{2,5}`.
fn is_repetition(text: &str) -> bool {
    let Some((counts, _)) = text[1..].split_once('}') else { return false };
    let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
    !min.is_empty() && min.chars().chain(max.chars()).all(|c| c.is_ascii_digit())
}

/// Whether the text after `(?` sets a flag that only `regex` has. With `u`, parsing could be slow.
fn has_foreign_flag(text: &str) -> bool {
    text.chars().take_while(|c| c.is_ascii_alphabetic() || *c == '-').any(|c| "uxR".contains(c))
}

/// Copies a class, given the text after its `[`. Returns the text after its `]`.
fn copy_class<'a>(class: &'a str, translated: &mut String) -> &'a str {
    let mut rest = class.strip_prefix('^').unwrap_or(class);
    translated.push_str(if class.starts_with('^') { "[^" } else { "[" });

    // The first item may be a `]`.
    while !rest.is_empty() {
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|text| text.split_once(":]"))
            && name.chars().all(|c| c.is_ascii_lowercase() || c == '^')
        {
            translated.extend(["[:", name, ":]"]);
            rest = after;
        } else {
            let is_set = [r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"].iter().any(|set| rest.starts_with(set));
            rest = copy_item(rest, translated);
            if !is_set
                && let Some(end) = rest.strip_prefix('-')
                && !end.starts_with(']')
            {
                translated.push('-');
                rest = copy_item(end, translated);
            }
        }

        if let Some(after) = rest.strip_prefix(']') {
            translated.push(']');
            return after;
        }
    }
    rest
}

/// Copies one escape sequence, or one character as a literal. Returns the text after it.
fn copy_item<'a>(text: &'a str, translated: &mut String) -> &'a str {
    let escaped = text.strip_prefix('\\');
    let Some(character) = escaped.unwrap_or(text).chars().next() else {
        translated.push_str(text);
        return "";
    };
    if escaped.is_some() && character.is_ascii_alphanumeric() {
        let length = match character {
            'x' | 'p' | 'P' if text[2..].starts_with('{') => text.find('}').map_or(text.len(), |end| end + 1),
            'x' => text.ceil_char_boundary(4),
            _ => 2,
        };
        translated.push_str(&text[..length]);
        return &text[length..];
    }
    translated.push_str(&regex_syntax::escape(&character.to_string()));
    &escaped.unwrap_or(text)[character.len_utf8()..]
}
