//! Alternative names of commands: short forms, singular and plural, and names from other tools.

use std::ffi::OsString;

use clap::Command;

/// Short forms of `tepui task …`.
pub const SHORT: &[(&str, &str)] = &[
    ("ps", "list"),
    ("logs", "logs"),
    ("exec", "exec"),
    ("attach", "attach"),
    ("cp", "cp"),
    ("top", "top"),
    ("stats", "top"),
    ("stop", "stop"),
    ("kill", "kill"),
];
/// Commands whose plural alone means `list`, as in `tepui apps`.
const LISTED: &[&str] = &[
    "agents",
    "apps",
    "frameworks",
    "images",
    "jobs",
    "networks",
    "policies",
    "quotas",
    "reservations",
    "roles",
    "tasks",
    "teams",
    "tokens",
    "users",
    "volumes",
];
const HELP: [&str; 4] = ["-h", "--help", "-V", "--version"];

/// A command with its alternative names.
pub fn command(name: &'static str) -> Command {
    let alias = match name {
        "app" => "apps",
        "job" => "jobs",
        "task" => "tasks",
        "image" => "images",
        "network" => "networks",
        "reservation" => "reservations",
        "volume" => "volumes",
        "quota" => "quotas",
        "claim" => "claims",
        "role" => "roles",
        "team" => "teams",
        "token" => "tokens",
        "user" => "users",
        "key" => "keys",
        "policy" => "policies",
        "frameworks" => "framework",
        "list" => "ls",
        "remove" | "delete" => "rm",
        _ => return Command::new(name),
    };
    Command::new(name).alias(alias)
}

/// A subcommand of a group, which also accepts the synonym of its verb.
pub fn verb(name: &'static str) -> Command {
    match name {
        "delete" => command(name).alias("remove"),
        "show" => command(name).alias("inspect"),
        _ => command(name),
    }
}

/// Replaces alternative names by those of the commands. The first argument is the program's name.
pub fn resolve(arguments: &mut Vec<OsString>) {
    let word = |index: usize| arguments.get(index).and_then(|word| word.to_str()).unwrap_or_default();
    let (command, next_word) = (word(1), word(2));
    let lacks_subcommand = next_word.is_empty() || (next_word.starts_with('-') && !HELP.contains(&next_word));
    if let Some((_, subcommand)) = SHORT.iter().find(|(short, _)| *short == command) {
        arguments[1] = "task".into();
        arguments.insert(2, subcommand.into());
    } else if command == "agent"
        && ["list", "ls", "drain", "deactivate", "reactivate", "remove"].contains(&next_word)
    {
        // `tepui agent` alone starts an agent.
        arguments[1] = "agents".into();
    } else if command == "server" && ["list", "ls", "remove"].contains(&next_word) {
        arguments[1] = "servers".into();
    } else if command == "help"
        && let Some((_, subcommand)) = SHORT.iter().find(|(short, _)| *short == next_word)
    {
        arguments[2] = "task".into();
        arguments.insert(3, subcommand.into());
    } else if LISTED.contains(&command) && lacks_subcommand {
        arguments.insert(2, "list".into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_expand_to_full_commands() {
        for (typed, meant) in [
            ("tepui ps -a", "tepui task list -a"),
            ("tepui logs -f web", "tepui task logs -f web"),
            ("tepui exec -it web sh", "tepui task exec -it web sh"),
            ("tepui stop web", "tepui task stop web"),
            ("tepui task ps", "tepui task ps"),
            ("tepui agent list --json", "tepui agents list --json"),
            ("tepui agent ls", "tepui agents ls"),
            ("tepui agent --master=list", "tepui agent --master=list"),
            ("tepui server list", "tepui servers list"),
            ("tepui help ps", "tepui help task list"),
            ("tepui agent", "tepui agent"),
            ("tepui agents", "tepui agents list"),
            ("tepui tasks --all", "tepui tasks list --all"),
            ("tepui jobs", "tepui jobs list"),
            ("tepui networks --json", "tepui networks list --json"),
            ("tepui images --help", "tepui images --help"),
            ("tepui apps show web", "tepui apps show web"),
            ("tepui app", "tepui app"),
            ("tepui run ps", "tepui run ps"),
            ("tepui", "tepui"),
            ("", ""),
        ] {
            let mut arguments: Vec<OsString> = typed.split_whitespace().map(OsString::from).collect();
            resolve(&mut arguments);
            let words: Vec<_> = arguments.iter().map(|word| word.to_string_lossy()).collect();
            assert_eq!(words.join(" "), meant);
        }
    }
}
