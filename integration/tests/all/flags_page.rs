//! Checks that docs/reference/commands.md, the manual's list of all flags, matches the program's help. `UPDATE=1` rewrites it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use integration::OrFail;
use integration::docs::repository;

use crate::docs::{COMMANDS, help};
use crate::manual::check_generated;

/// A flag that at least this many commands describe in the same words is listed once, in a table of shared flags.
const SHARED_BY: usize = 8;
const PATH: &str = "docs/reference/commands.md";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Flag {
    /// For example `-p, --port <NUMBER>`.
    syntax: String,
    description: String,
}

/// The flags in the help of a command: each begins with dashes, and its description follows on the same line or below.
fn flags_of(command: &str) -> Vec<Flag> {
    let all = (command == "server").then(|| "--help_all".to_owned());
    let help = help(command, all.as_slice()).or_fail(format!("the help of {command}"));
    let mut flags: Vec<Flag> = Vec::new();
    let mut is_open = false;
    for line in help.lines() {
        let text = line.trim();
        if line.starts_with(' ') && text.starts_with('-') {
            let (syntax, description) = text.split_once("  ").unwrap_or((text, ""));
            flags.push(Flag { syntax: syntax.to_owned(), description: description.trim().to_owned() });
            is_open = true;
        } else if is_open && !text.is_empty() {
            let description = &mut flags.last_mut().or_fail("a flag").description;
            *description = format!("{description} {text}").trim_start().to_owned();
        } else {
            // A blank line ends a group.
            is_open = false;
        }
    }
    flags.retain(|flag| !flag.syntax.contains("--help") && !flag.syntax.contains("--version"));
    flags
}

fn table(text: &mut String, flags: &[&Flag]) {
    let escaped = |cell: &str| cell.replace('|', "\\|");
    text.push_str("\n| Flag | Meaning |\n|---|---|\n");
    for flag in flags {
        let description = flag.description.replace('<', "\\<");
        let _ = writeln!(text, "| `{}` | {} |", escaped(&flag.syntax), escaped(&description));
    }
}

/// The usage line in a command's help, and its positional arguments.
fn usage(help: &str) -> String {
    let is_usage = |paragraph: &&str| paragraph.starts_with("Usage:") || paragraph.starts_with("Arguments:");
    let paragraphs: Vec<&str> = help.split("\n\n").filter(is_usage).collect();
    format!("\n```text\n{}\n```\n", paragraphs.join("\n\n"))
}

fn page() -> String {
    let commands: Vec<(&str, Vec<Flag>)> = COMMANDS.iter().map(|name| (*name, flags_of(name))).collect();
    let mut count: BTreeMap<&Flag, usize> = BTreeMap::new();
    for flag in commands.iter().flat_map(|(_, flags)| flags) {
        *count.entry(flag).or_default() += 1;
    }
    let is_shared = |flag: &Flag| count[flag] >= SHARED_BY;
    let mut text = "# Commands\n\nGenerated from the help of each command. Flags can also come from \
                    [variables and files](../operations/configuration.md).\n\n## Common flags\n"
        .to_owned();
    let shared: Vec<&Flag> = count.keys().copied().filter(|flag| is_shared(flag)).collect();
    table(&mut text, &shared);
    for (name, flags) in &commands {
        let command_flags: Vec<&Flag> = flags.iter().filter(|flag| !is_shared(flag)).collect();
        let help = help(name, &[]).or_fail(format!("the help of {name}"));
        let summary = help.lines().next().unwrap_or_default().trim_end_matches('.');
        let _ = write!(text, "\n## tepui {name}\n\n{summary}.\n");
        text.push_str(&usage(&help));
        if !command_flags.is_empty() {
            table(&mut text, &command_flags);
        }
    }
    text
}

#[test]
fn flag_reference_is_up_to_date() {
    check_generated(PATH, &page());
}

#[test]
fn help_and_readme_describe_the_product_in_the_same_words() {
    let paragraph = |text: &str, index: usize| {
        text.split("\n\n").nth(index).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let about = paragraph(&help("--help", &[]).unwrap(), 0);
    let introduction = paragraph(&std::fs::read_to_string(repository().join("README.md")).unwrap(), 1);
    assert!(about.starts_with("tepui is ") && introduction.starts_with(&about), "{about}\n{introduction}");
}
