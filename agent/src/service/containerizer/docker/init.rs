//! Recognizes programs that expect to be PID 1, also at the end of a shell command. Does no I/O.

use std::path::Path;

/// File names of programs that expect to be PID 1.
const INIT_NAMES: [&str; 8] =
    ["catatonit", "docker-init", "dumb-init", "my_init", "s6-svscan", "systemd", "tini", "tini-static"];
/// The same for s6-overlay and the init of a distribution. Elsewhere, `init` is often a setup script.
const INIT_PATHS: [&str; 4] = ["/init", "/s6-init", "/sbin/init", "/usr/sbin/init"];

pub(in super::super) fn is_init(program: &str) -> bool {
    INIT_PATHS.contains(&program) || INIT_NAMES.iter().any(|name| Path::new(program).ends_with(name))
}

/// If the last command of a shell line is an init, returns the line with `exec` before that command.
///
/// Docker: the shell is PID 1. Most shells exec their last command by themselves, but not all.
pub(in super::super) fn exec_last(line: &str) -> Option<String> {
    let line = line.trim_end_matches([';', ' ', '\t', '\n']);
    let mut rest = line[start_of_last_command(line)?..].trim_start();
    // Skip leading `NAME=value` words: `exec` has to follow them.
    let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| !name.contains('/'));
    while let Some((_, after)) = rest.split_once(char::is_whitespace).filter(|(word, _)| is_assignment(word))
    {
        rest = after.trim_start();
    }
    let mut words = rest.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
    // A command that already starts with `exec` stays as it is.
    match words.next()? {
        "exec" => is_init(words.next()?).then(|| line.to_owned()),
        program => is_init(program).then(|| format!("{}exec {rest}", &line[..line.len() - rest.len()])),
    }
}

/// The byte offset of the last command in a shell line; `None` if that command runs in a subshell, as in a pipeline.
fn start_of_last_command(line: &str) -> Option<usize> {
    let mut start = Some(0);
    let mut quote = None;
    let mut depth = 0;
    let mut previous = ' ';
    let mut chars = line.char_indices();
    while let Some((offset, char)) = chars.next() {
        match (char, quote) {
            ('\\', None | Some('"' | '`')) => drop(chars.next()),
            (_, Some(open_quote)) => quote = (char != open_quote).then_some(open_quote),
            ('"' | '\'' | '`', _) => quote = Some(char),
            ('(', _) => depth += 1,
            (')', _) => depth -= 1,
            // Nothing separates commands inside parentheses, or in a redirection such as `2>&1`.
            _ if depth > 0 || matches!(previous, '<' | '>') => {}
            // `||` starts a new command, and a single `|` a pipeline.
            ('|', _) => start = (previous == '|').then_some(offset + 1),
            (';' | '&' | '\n', _) => start = Some(offset + 1),
            _ => {}
        }
        previous = char;
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_init_at_the_end_of_a_line_replaces_the_shell() {
        for (line, expected) in [
            ("/sbin/init", "exec /sbin/init"),
            (" exec /sbin/init;\n", " exec /sbin/init"),
            ("container=docker /lib/systemd/systemd 2>&1", "container=docker exec /lib/systemd/systemd 2>&1"),
            ("setup | tee log && /init", "setup | tee log && exec /init"),
            ("tini -- sh -c 'a; b' $(c | d)", "exec tini -- sh -c 'a; b' $(c | d)"),
        ] {
            assert_eq!(exec_last(line).as_deref(), Some(expected));
        }
        for line in [
            "",
            "./init",
            "echo 'a; /init'",
            "/init; app",
            "/init &",
            "a | tini b",
            "tini a | b",
            "(a; /init)",
        ] {
            assert_eq!(exec_last(line), None, "{line}");
        }
    }
}
