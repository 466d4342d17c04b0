//! Finds the completion candidates for a command line. Pure.

use clap::{Arg, Command};
use command_line::names::SHORT;

/// Candidates for the last word.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Candidates {
    /// These words, not yet filtered by what was typed.
    Words(Vec<String>),
    Tasks,
    Apps,
    Jobs,
    Networks,
    Stacks,
    Teams,
    /// Candidates that only the shell knows, such as files.
    Files,
}

/// The candidates for the last of `words`, which follow the program's name.
pub fn candidates(program: &Command, words: &[String]) -> Candidates {
    let Some((typed, earlier_words)) = words.split_last() else { return Candidates::Files };
    let Some(Position { command, positional_count, open_flag }) = position_after(program, earlier_words)
    else {
        return Candidates::Files;
    };

    let mut positionals = command.get_positionals();
    // Words beyond the last positional argument count as further values of it.
    let positional = positionals.nth(positional_count).or_else(|| command.get_positionals().last());
    // Arguments of a command to run.
    if positional.is_some_and(Arg::is_trailing_var_arg_set) && positional_count > 0 {
        return Candidates::Files;
    }

    if open_flag.is_some() {
        return values_of(open_flag);
    }
    if let Some(name) = flag_prefix(typed).strip_suffix('=') {
        return values_of(flag(command, name));
    }
    if typed.starts_with('-') {
        return Candidates::Words(flags(command, typed.trim_start_matches('-').contains('-')));
    }

    if command.has_subcommands() {
        let shown = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        let mut names: Vec<String> = shown.map(|subcommand| subcommand.get_name().to_owned()).collect();
        if std::ptr::eq(command, program) {
            names.extend(SHORT.iter().map(|(short, _)| (*short).to_owned()));
        }
        return Candidates::Words(names);
    }

    values_of(positional)
}

/// The start of a word up to its value, as in `--team=`; empty unless the word has both a flag and a value.
pub fn flag_prefix(word: &str) -> &str {
    match word.find('=') {
        Some(index) if word.starts_with("--") => &word[..=index],
        _ => "",
    }
}

/// The candidates for an argument's value, by its placeholder in the help.
fn values_of(argument: Option<&Arg>) -> Candidates {
    let value_name =
        argument.and_then(|argument| argument.get_value_names()?.first().map(|name| name.as_str()));
    match value_name {
        Some("TASK") => Candidates::Tasks,
        Some("APP") => Candidates::Apps,
        Some("JOB") => Candidates::Jobs,
        Some("NETWORK") => Candidates::Networks,
        Some("STACK") => Candidates::Stacks,
        Some("TEAM") => Candidates::Teams,
        _ => Candidates::Files,
    }
}

/// A place in a command line.
struct Position<'a> {
    /// The innermost subcommand so far.
    command: &'a Command,
    /// The number of its positional arguments so far.
    positional_count: usize,
    /// The flag whose value comes next.
    open_flag: Option<&'a Arg>,
}

/// The position of the word that follows `words`. None if that word comes after `--`.
fn position_after<'a>(program: &'a Command, words: &[String]) -> Option<Position<'a>> {
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    // Expand a shortcut such as `logs` to `task logs`.
    if let Some((_, subcommand)) = SHORT.iter().find(|(short, _)| words.first() == Some(short)) {
        words[0] = "task";
        words.insert(1, subcommand);
    }

    let mut command = program;
    let mut positional_count = 0;
    let mut open_flag = None;
    for word in words {
        if open_flag.is_some() {
            open_flag = None;
        } else if word == "--" {
            return None;
        } else if word.len() > 1 && word.starts_with('-') {
            open_flag = flag(command, word).filter(|flag| takes_next_word(flag));
        } else if positional_count == 0
            && let Some(subcommand) = command.find_subcommand(word)
        {
            command = subcommand;
        } else {
            positional_count += 1;
        }
    }

    Some(Position { command, positional_count, open_flag })
}

/// The flag that a word such as `--work-dir` names, or the one with a value at the end of a word such as `-itm`. Its
/// value may be the next word.
pub fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    if let Some(name) = word.strip_prefix("--") {
        let name = name.replace('-', "_");
        return command.get_arguments().find(|flag| flag.get_long() == Some(&*name));
    }
    let mut letters = word.chars().skip(1);
    let with_value = letters.find_map(|letter| {
        command.get_arguments().find(|flag| flag.get_short() == Some(letter) && takes_next_word(flag))
    })?;
    // The value of `-m512m` is in the same word.
    letters.next().is_none().then_some(with_value)
}

/// Whether a flag's value is the next word.
pub fn takes_next_word(flag: &Arg) -> bool {
    flag.get_action().takes_values() && !flag.is_require_equals_set()
}

/// The flags of a command; those that take a value end with `=`. With `has_dashes`, names are written with dashes.
fn flags(command: &Command, has_dashes: bool) -> Vec<String> {
    let shown = command.get_arguments().filter(|flag| !flag.is_hide_set());
    let spellings = shown.filter_map(|flag| {
        let name = flag.get_long()?;
        let name = if has_dashes { name.replace('_', "-") } else { name.to_owned() };
        Some(format!("--{name}{}", if takes_next_word(flag) { "=" } else { "" }))
    });
    spellings.chain(["--help".to_owned()]).collect()
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use super::*;
    use crate::dispatch::tepui;

    fn of(line: &str) -> Candidates {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        match candidates(&tepui(), &words) {
            Candidates::Words(all) => {
                let typed = words.last().unwrap();
                Candidates::Words(all.into_iter().filter(|word| word.starts_with(typed.as_str())).collect())
            }
            other => other,
        }
    }

    #[test]
    fn commands_flags_and_names_are_completed() {
        let words = |words: &[&str]| Candidates::Words(words.iter().map(|word| (*word).to_owned()).collect());
        for (line, expected) in [
            ("ta", words(&["task"])),
            ("l", words(&["login", "logs"])),
            ("supe", words(&[])),
            ("task lo", words(&["logs"])),
            ("tasks --mas", words(&[])),
            ("task list --al", words(&["--all"])),
            ("ps --mas", words(&["--master="])),
            ("dev --work_d", words(&["--work_dir="])),
            ("dev --work-d", words(&["--work-dir="])),
            ("logs -f ", Candidates::Tasks),
            ("logs --tail 3 we", Candidates::Tasks),
            ("logs --tail ", Candidates::Files),
            ("app show ", Candidates::Apps),
            ("app scale web ", Candidates::Files),
            ("job run ", Candidates::Jobs),
            ("jobs history ba", Candidates::Jobs),
            ("network rm ", Candidates::Networks),
            ("job run backup -- ", Candidates::Files),
            ("run alpine --na", Candidates::Files),
            ("run --na", words(&["--name="])),
            ("run -it --name web --pu", words(&["--pull", "--publish=", "--pull_secret="])),
            ("exec web -", Candidates::Files),
            ("exec -it ", Candidates::Tasks),
            ("rollback -p ", Candidates::Stacks),
            ("compose --project-name sh", Candidates::Stacks),
            ("delete --project_name=sh", Candidates::Stacks),
            ("compose -p shop lo", words(&["logs"])),
            ("team show ", Candidates::Teams),
            ("run -- ", Candidates::Files),
        ] {
            assert_eq!(of(line), expected, "{line}");
        }
    }
}
