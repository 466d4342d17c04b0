//! Helpers for texts that users type: suggestions for misspelled names, and quoting for the shell.

/// The most similar name, if its edit distance is small for its length.
pub fn nearest<'a>(name: &str, among: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let length = name.chars().count();
    // The distance is at least the difference of the lengths. A text of megabytes would take gigabytes to compare.
    let among = among.filter(|candidate| length.saturating_sub(candidate.chars().count()) * 3 <= length + 1);
    let near = among.map(|candidate| (distance(name, candidate), candidate)).min()?;
    (near.0 * 3 <= length + 1).then_some(near.1)
}

/// Edit distance: letters to insert, remove or replace. Two swapped neighbours count as one change.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut rows: Vec<Vec<usize>> = vec![(0..=b.len()).collect()];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let replaced = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut least = replaced.min(rows[i - 1][j] + 1).min(row[j - 1] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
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
    fn the_nearest_name_is_found() {
        let names = ["work_dir", "port", "ip", "hostname"];
        assert_eq!(nearest("wrok_dir", names.into_iter()), Some("work_dir"));
        assert_eq!(nearest("hostnam", names.into_iter()), Some("hostname"));
        assert_eq!(nearest("prot", names.into_iter()), Some("port"));
        assert_eq!(nearest("zzzzzz", names.into_iter()), None);
        assert_eq!(nearest(&"port".repeat(1 << 20), names.into_iter()), None);
        assert_eq!(nearest("entrypoint", ["checkpoint"].into_iter()), None);
    }

    #[test]
    fn words_for_a_shell_are_quoted_if_need_be() {
        for (word, quoted) in [("a=b", "a=b"), ("", "''"), ("it's", "'it'\\''s'"), ("a;b", "'a;b'")] {
            assert_eq!(shell_word(word), quoted);
        }
    }
}
