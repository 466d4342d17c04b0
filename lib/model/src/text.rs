//! Helpers for texts that users type: suggestions for misspelled names, and quoting for the shell.

/// The most similar name, if it needs at most about one edit per three characters. Two swapped letters count as one edit.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let length = name.chars().count();
    // The distance is at least the difference of the lengths. A text of megabytes would be slow to compare.
    let candidates =
        candidates.filter(|candidate| length.saturating_sub(candidate.chars().count()) * 3 <= length + 1);
    let (distance, closest) =
        candidates.map(|candidate| (strsim::osa_distance(name, candidate), candidate)).min()?;
    (distance * 3 <= length + 1).then_some(closest)
}

/// Quotes a word for a shell, if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+=:,./-".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closest_matching_name_is_suggested() {
        let names = ["work_dir", "port", "ip", "hostname"];
        assert_eq!(nearest("wrok_dir", names.into_iter()), Some("work_dir"));
        assert_eq!(nearest("hostnam", names.into_iter()), Some("hostname"));
        assert_eq!(nearest("prot", names.into_iter()), Some("port"));
        assert_eq!(nearest("zzzzzz", names.into_iter()), None);
        assert_eq!(nearest(&"port".repeat(1 << 20), names.into_iter()), None);
        assert_eq!(nearest("entrypoint", ["checkpoint"].into_iter()), None);
    }

    #[test]
    fn shell_words_are_quoted_when_needed() {
        for (word, quoted) in [("a=b", "a=b"), ("", "''"), ("it's", "'it'\\''s'"), ("a;b", "'a;b'")] {
            assert_eq!(shell_word(word), quoted);
        }
    }
}
