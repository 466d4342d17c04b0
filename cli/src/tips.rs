//! Improves clap's errors about unknown words: suggests the nearest flag or command, or tepui's equivalent of another
//! tool's command.

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use command_line::names::SHORT;
use model::text::nearest;

const INVITATION: &str = "`tepui token create user --name=NAME --role=ROLE` prints an invitation";

/// Commands of other tools, and subcommands that our groups lack, each with the equivalent.
const EQUIVALENTS: &[(&str, &str)] = &[
    (
        "build",
        "`tepui apply` and `tepui compose up --build` build the services of a Compose file that have `build`",
    ),
    (
        "create",
        "`tepui app create` starts an app, `tepui job create` makes a job, `tepui run` runs a task once",
    ),
    ("deploy", "`tepui apply -f FILE` deploys a stack, `tepui app create` starts one app"),
    ("describe", "`tepui app show APP`, `tepui job show JOB`, or `tepui ps -o wide`"),
    ("expose", "`tepui app update APP --expose=HOST` gives an app a host name at the gateway"),
    ("events", "`tepui app explain APP` and `tepui job history JOB` say what happened"),
    (
        "get",
        "`tepui ps`, `tepui app list`, `tepui job list` and `tepui agents list` list the cluster's objects",
    ),
    ("history", "`tepui job history JOB`, or `tepui image history IMAGE`"),
    ("info", "`tepui agents list` shows the machines, `tepui ps` the tasks"),
    (
        "inspect",
        "`tepui app show APP`, `tepui job show JOB`, `tepui image show IMAGE`, or `tepui ps -o json`",
    ),
    (
        "list",
        "`tepui ps`, `tepui app list`, `tepui job list` and `tepui agents list` list the cluster's objects",
    ),
    ("logout", "`tepui context delete NAME` removes a login from this machine"),
    ("node", "`tepui agents list` lists the hosts, `tepui token create agent` adds one"),
    ("nodes", "`tepui agents list`"),
    ("pods", "`tepui ps`"),
    ("proxy", "`tepui gateway`"),
    ("push", "use `tepui image push`"),
    ("restart", "`tepui app restart APP`"),
    ("rm", "`tepui stop TASK`, `tepui app delete APP`, or `tepui job delete JOB`"),
    ("scale", "`tepui app scale APP NUMBER`"),
    ("show", "`tepui app show APP`, `tepui job show JOB`, or `tepui ps -o wide`"),
    ("start", "`tepui run -d IMAGE` starts a task, `tepui app create` an app"),
    ("up", "`tepui compose up`, or `tepui apply`"),
    ("down", "`tepui compose down`, or `tepui delete`"),
    ("stack", "`tepui compose ls` lists the stacks, `tepui apply` deploys one"),
    ("stacks", "`tepui compose ls`"),
    ("update", "`tepui app update APP`, or `tepui job create FILE` for an existing job"),
    ("version", "`tepui --version`"),
    ("whoami", "`tepui context list` shows your name in each cluster, `tepui access list` the roles"),
    ("zookeeper", "`tepui ensemble status` shows the servers of ZooKeeper"),
    ("wait", "`tepui run` without --detach waits for its task, `tepui job run JOB` for its run"),
    ("app add", "`tepui app create`"),
    ("app describe", "`tepui app show APP`"),
    ("app edit", "`tepui app update APP`"),
    ("app expose", "`tepui app update APP --expose=HOST` gives the app a host name at the gateway"),
    ("app exec", "`tepui exec APP COMMAND`"),
    (
        "app kill",
        "`tepui kill APP` kills an instance, which is replaced; `tepui app delete APP` stops the app",
    ),
    ("app ps", "`tepui app show APP` lists the instances"),
    ("app run", "`tepui app create`"),
    ("app start", "`tepui app scale APP NUMBER` starts instances again"),
    ("app stop", "`tepui app scale APP 0` stops all instances, `tepui app delete APP` also removes the app"),
    ("app tasks", "`tepui app show APP` lists the instances"),
    ("app top", "`tepui top`"),
    ("job add", "`tepui job create`"),
    ("job describe", "`tepui job show JOB`"),
    ("job edit", "`tepui job create FILE` changes an existing job"),
    ("job explain", "`tepui job history JOB` says what a job waits for, and the results of its runs"),
    ("job kill", "`tepui kill JOB` kills a run"),
    ("job start", "`tepui job run JOB`"),
    ("job status", "`tepui job show JOB`"),
    ("job stop", "`tepui kill JOB` kills a run, `tepui job delete JOB` also removes the job"),
    ("job trigger", "`tepui job run JOB`"),
    ("job update", "`tepui job create FILE` changes an existing job"),
    ("task create", "`tepui run`"),
    ("task inspect", "`tepui ps -o json`"),
    ("task rm", "`tepui stop TASK`"),
    ("task run", "`tepui run`"),
    ("task show", "`tepui ps -o wide`, or with every detail `tepui ps -o json`"),
    ("task start", "`tepui run`"),
    ("task status", "`tepui ps`"),
    ("network add", "`tepui network create NAME --subnet=10.0.0.0/24`"),
    ("network connect", "a task joins networks when it starts: `tepui run --network=NAME`"),
    ("network prune", "`tepui network delete NAME` removes a network that no task uses"),
    (
        "image build",
        "`tepui apply` builds the services of a Compose file; `tepui image push` uploads other images",
    ),
    ("secret add", "`tepui secret set` creates a secret, or changes it"),
    ("secret create", "`tepui secret set` creates a secret, or changes it"),
    ("user add", INVITATION),
    ("user create", INVITATION),
    ("user invite", INVITATION),
    ("agents add", "`tepui token create agent` prints the command to run on the new host"),
    ("agents show", "`tepui agents list --json`"),
    ("compose attach", "`tepui attach SERVICE`, or `tepui compose logs -f SERVICE`"),
    ("compose bridge", "tepui runs Compose files as they are; `tepui diff` shows what they become"),
    (
        "compose commit",
        "agents make no images; `tepui compose cp SERVICE:PATH PATH` fetches files for a Dockerfile",
    ),
    ("compose convert", "`tepui compose config`"),
    ("compose export", "`tepui compose cp SERVICE:PATH PATH`, or `tepui volume export`"),
    ("compose pause", NO_PAUSE),
    ("compose publish", "tepui reads no projects from registries; `tepui compose push` pushes the images"),
    ("compose unpause", NO_PAUSE),
    ("compose volumes", "`tepui volume list`"),
    ("compose watch", REBUILD),
];

const REBUILD: &str =
    "each change would be a deploy to the cluster; run `tepui compose up -d --build` after an edit";
const NO_PAUSE: &str = "the cluster would go on sending requests to a frozen service, and count it as failed; use `tepui compose stop`, or \
                        `tepui volume backup` for a consistent copy";

/// The tip for an argument that belongs to another command, or that lacks its flag.
fn misplaced(command_path: &str, argument: &str) -> Option<&'static str> {
    match (command_path, argument) {
        ("agent" | "server", "--server") => {
            Some("the join token has the address: `tepui token create KIND --server=HOST[:PORT]`")
        }
        ("task list" | "app list" | "status" | "apply" | "run", "--server") => {
            Some("`tepui login --join=TOKEN --server=HOST[:PORT]` stores the address for all commands")
        }
        ("compose up", "-w" | "--watch") => Some(REBUILD),
        ("compose exec", "--privileged") => Some(
            "a command has the privileges of its container; `tepui compose run --cap_add` starts another one",
        ),
        ("compose build", "--provenance" | "--sbom") => {
            Some("an attestation differs in each build, so every `up` would restart the service")
        }
        ("compose build", "--check" | "--print") => {
            Some("tepui doesn't build with Bake; `tepui compose config` checks and prints the project")
        }
        (_, "--dry_run") if command_path.starts_with("compose") => {
            Some("only `tepui compose up --dry_run` has a dry run, with the flag after `up`")
        }
        (
            _,
            "-f" | "--file" | "-p" | "--project_name" | "--project_directory" | "--profile" | "--env_file",
        ) if command_path.starts_with("compose ") => {
            Some("flags that select the project go before the command, as in `tepui compose -f FILE up`")
        }
        _ if argument.starts_with('-') => None,
        ("apply" | "diff", _) => Some("give a file or directory with -f"),
        ("delete", _) => Some("`tepui delete -p STACK`, `tepui app delete APP`, or `tepui job delete JOB`"),
        _ => None,
    }
}

/// Replaces clap's suggestions, which only look similar, by tips that lead to the right command.
pub fn improve(mut error: clap::Error, program: &Command, words: &[String]) -> clap::Error {
    let context_text = |kind| error.get(kind).map(ToString::to_string);
    let (command, path) = command_of(program, words);
    let tip = match error.kind() {
        ErrorKind::UnknownArgument => {
            let Some(flag) = context_text(ContextKind::InvalidArg) else { return error };
            argument_tip(command, &path, &flag)
        }
        ErrorKind::InvalidSubcommand => {
            let Some(typed) = context_text(ContextKind::InvalidSubcommand) else { return error };
            subcommand_tip(command, &path, &typed)
        }
        _ => return error,
    };

    // clap also writes the flag that it suggests into the usage line.
    if error.get(ContextKind::SuggestedArg).is_some() {
        let usage = command.clone().bin_name(format!("tepui {path}").trim_end().to_owned()).render_usage();
        error.insert(ContextKind::Usage, ContextValue::StyledStr(usage));
    }

    for kind in [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand, ContextKind::Suggested] {
        error.remove(kind);
    }
    if let Some(tip) = tip {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
    }
    error
}

/// The tip for an argument that the command at `path` doesn't take.
fn argument_tip(command: &Command, path: &str, argument: &str) -> Option<String> {
    if let Some(tip) = misplaced(path, argument) {
        return Some(tip.to_owned());
    }
    if path.is_empty() && argument.starts_with('-') {
        return Some(format!("flags go after the command, as in `tepui ps {argument}`"));
    }
    if !argument.starts_with("--") {
        return None;
    }
    // Names with a component's prefix are hidden aliases.
    let has_prefix = argument.contains('.');
    let flags = command.get_arguments().filter(|flag| has_prefix || !flag.is_hide_set());
    let name = nearest(argument.trim_start_matches('-'), flags.filter_map(|flag| flag.get_long()))?;
    Some(format!("a similar flag exists: '--{name}'"))
}

/// The tip for a subcommand that the command at `path` doesn't have: its equivalent, or else a similar name.
fn subcommand_tip(command: &Command, path: &str, typed: &str) -> Option<String> {
    let full_command = format!("{path} {typed}");
    if let Some((_, tip)) = EQUIVALENTS.iter().find(|(name, _)| *name == full_command.trim()) {
        return Some((*tip).to_owned());
    }
    let shown =
        command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).map(Command::get_name);
    let shortcuts = if path.is_empty() { SHORT } else { &[] };
    let name = nearest(typed, shown.chain(shortcuts.iter().map(|(short, _)| *short)))?;
    // An empty path leaves a double space, which is removed.
    Some(format!("`tepui {path} {name}`").replace("  ", " "))
}

/// The command that the words name, and its path after the program's name, such as `app create`.
fn command_of<'a>(program: &'a Command, words: &[String]) -> (&'a Command, String) {
    let mut command = program;
    let mut path: Vec<&str> = Vec::new();
    for word in words {
        let Some(next) = command.find_subcommand(word) else {
            // Only this group has flags before its subcommand.
            if path == ["compose"] {
                continue;
            }
            break;
        };
        command = next;
        path.push(command.get_name());
    }
    (command, path.join(" "))
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use super::*;
    use crate::dispatch::tepui;

    fn message(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let error =
            tepui().try_get_matches_from(std::iter::once("tepui").chain(line.split(' '))).unwrap_err();
        improve(error, &tepui(), &words).to_string()
    }

    fn tip(line: &str) -> String {
        let text = message(line);
        text.lines().find_map(|line| line.trim().strip_prefix("tip: ")).unwrap_or_default().to_owned()
    }

    #[test]
    fn usage_errors_include_a_helpful_tip() {
        for (line, expected) in [
            ("run --detahc alpine", "a similar flag exists: '--detach'"),
            ("agent --wrok_dir=/x", "a similar flag exists: '--work_dir'"),
            ("run --nonsense alpine", ""),
            ("--master=h:1 ps", "flags go after the command, as in `tepui ps --master`"),
            ("aps", "`tepui app`"),
            ("app lsit", "`tepui app list`"),
            ("jobs start x", "`tepui job run JOB`"),
            (
                "app stop web",
                "`tepui app scale APP 0` stops all instances, `tepui app delete APP` also removes the app",
            ),
            ("users add ana", INVITATION),
            ("zzzzzz", ""),
            ("compose -f a.yaml up --watch", REBUILD),
            ("compose pause web", NO_PAUSE),
            ("server --chronos.slak_url=x", "a similar flag exists: '--chronos.slack_url'"),
            ("apply shop", "give a file or directory with -f"),
        ] {
            assert_eq!(tip(line), expected, "{line}");
        }
    }

    #[test]
    fn the_usage_line_has_no_unrelated_flag() {
        let text = message("agent --server=x");
        assert!(text.contains("Usage: tepui agent") && !text.contains("--recover"), "{text}");
        assert!(text.contains("tepui token create"), "{text}");
    }

    #[test]
    fn tips_name_only_existing_commands() {
        let program = tepui();
        for (name, tip) in EQUIVALENTS {
            let words: Vec<String> = name.split(' ').map(str::to_owned).collect();
            let (_, path) = command_of(&program, &words);
            assert_ne!(path, *name, "{name} is a command now");
            for code in tip.split('`').skip(1).step_by(2).filter_map(|code| code.strip_prefix("tepui ")) {
                let words: Vec<String> = code.split(' ').map(str::to_owned).collect();
                let is_short = SHORT.iter().any(|(short, _)| *short == words[0]) || words[0].starts_with('-');
                let (command, path) = command_of(&program, &words);
                assert!(is_short || !path.is_empty() && !command.has_subcommands(), "{code}");
            }
        }
    }
}
