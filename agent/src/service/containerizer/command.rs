//! Merges a task's command with its image's: program, arguments, environment, working directory. Does no I/O.
//!
//! Mesos' `docker/runtime`: with `shell`, the value is passed to `/bin/sh -c` and the image's CMD and ENTRYPOINT are
//! ignored; without, `value` is the program and `arguments` all of its arguments; without a value, the ENTRYPOINT is
//! the program, followed by the task's arguments or else by CMD; without an ENTRYPOINT, CMD, of which only the program
//! is used when the task has arguments. In containers of type DOCKER, value and arguments together replace the whole CMD,
//! as with `docker run`, unless the arguments start with the value's own name, and a shell execs an [init](super::docker::init).
//! The environment of the image comes first and is overridden by that of the agent and of the task.

use std::collections::BTreeMap;
use std::path::Path;

use images::ImageConfig;
use wire::v1;
use wire::v1::environment::variable::Type;

/// The command to execute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Command {
    /// The program, if it is not the first argument.
    pub(crate) program: Option<String>,
    /// All arguments, `argv[0]` included.
    pub(crate) argv: Vec<String>,
}

/// Merges a task's command with the configuration of its image.
pub(crate) fn merge(
    command: &v1::CommandInfo,
    image: Option<&ImageConfig>,
    is_docker: bool,
) -> Result<Command, String> {
    let value = command.value.as_deref().filter(|value| !value.is_empty());
    if command.shell() {
        let value = value.ok_or(
            "The command is empty: a shell command needs a 'value' (or set 'shell' to false to run the \
             image's default command)",
        )?;
        let with_init = if is_docker { super::docker::init::exec_last(value) } else { None };
        let argv = ["/bin/sh", "-c", with_init.as_deref().unwrap_or(value)].map(str::to_owned).to_vec();
        return Ok(Command { program: None, argv });
    }

    if let Some(value) = value
        && (!is_docker || has_argv0(command) || image.is_none())
    {
        return Ok(of_value(value, &command.arguments));
    }

    let image = image.ok_or("The command is empty: without an image it needs a 'value'")?;
    let task_words: &Vec<String> =
        &value.map(str::to_owned).into_iter().chain(command.arguments.clone()).collect();
    let argv: Vec<String> = if task_words.is_empty() {
        image.entrypoint.iter().chain(&image.cmd).cloned().collect()
    } else if is_docker || !image.entrypoint.is_empty() {
        // The task's words replace the whole CMD.
        image.entrypoint.iter().chain(task_words).cloned().collect()
    } else if let Some(program) = image.cmd.first() {
        // Mesos: of CMD only the program is used.
        std::iter::once(program).chain(task_words).cloned().collect()
    } else {
        Vec::new()
    };

    if argv.is_empty() {
        return Err("There is nothing to run: neither the task nor its image names a command".to_owned());
    }
    Ok(Command { program: None, argv })
}

/// Whether the arguments start with the name of the program, which only makes sense as `argv[0]`.
fn has_argv0(command: &v1::CommandInfo) -> bool {
    let name = |path| Path::new(path).file_name();
    command
        .arguments
        .first()
        .is_some_and(|first| !command.value().is_empty() && name(first.as_str()) == name(command.value()))
}

/// Whether the image decides what runs: its CMD, or in a container of type DOCKER its ENTRYPOINT with any arguments.
pub(super) fn is_of_image(command: &v1::CommandInfo, image: &ImageConfig, is_docker: bool) -> bool {
    let is_empty = command.value().is_empty() && command.arguments.is_empty();
    let uses_entrypoint = is_docker && !image.entrypoint.is_empty() && !has_argv0(command);
    !command.shell() && (is_empty || uses_entrypoint)
}

/// Applies Docker's `--entrypoint`: returns the image with it and without CMD, and turns the command into arguments.
pub(super) fn set_entrypoint(
    command: &mut v1::CommandInfo,
    image: Option<&ImageConfig>,
    entrypoint: String,
) -> ImageConfig {
    // An empty entrypoint only clears the image's, and leaves the command as it is.
    let entrypoint: Vec<String> =
        Some(entrypoint).into_iter().filter(|program| !program.is_empty()).collect();
    if !entrypoint.is_empty() {
        let value = command.value.clone().filter(|value| !value.is_empty());
        if command.shell() {
            // Mesos: the entrypoint takes the place of /bin/sh.
            command.arguments = value.into_iter().flat_map(|line| ["-c".to_owned(), line]).collect();
        } else if let Some(value) = value
            && !has_argv0(command)
        {
            command.arguments.insert(0, value);
        }
        command.value = None;
        command.shell = Some(false);
    }
    ImageConfig { entrypoint, cmd: Vec::new(), ..image.cloned().unwrap_or_default() }
}

/// Mesos: `value` is the program, and `arguments` are the whole argv, including `argv[0]`.
fn of_value(value: &str, arguments: &[String]) -> Command {
    match arguments.first() {
        None => Command { program: None, argv: vec![value.to_owned()] },
        Some(first) if first == value => Command { program: None, argv: arguments.to_vec() },
        Some(_) => Command { program: Some(value.to_owned()), argv: arguments.to_vec() },
    }
}

/// The task's own environment.
pub(crate) fn environment(command: &v1::CommandInfo) -> Result<Vec<(String, String)>, String> {
    let pair = |variable: &v1::environment::Variable| {
        let name = &variable.name;
        let value = match variable.r#type() {
            Type::Secret => secret(variable)?,
            _ => variable.value.clone().ok_or(format!("The environment variable {name} has no value"))?,
        };
        Ok((name.clone(), value))
    };
    command.environment.iter().flat_map(|environment| &environment.variables).map(pair).collect()
}

/// The text of a secret variable. Fails if the secret is only a reference.
fn secret(variable: &v1::environment::Variable) -> Result<String, String> {
    let name = &variable.name;
    let value = variable.secret.as_ref().and_then(|secret| secret.value.as_ref()).ok_or(format!(
        "The environment variable {name} refers to a secret, which only the master resolves, when it launches a task; give it by value"
    ))?;
    String::from_utf8(value.data.to_vec())
        .map_err(|_| format!("The secret of the environment variable {name} is not valid UTF-8"))
}

/// Merges environments: later ones override, and variables keep the order of their first mention.
pub(crate) fn overlay<'a>(layers: impl IntoIterator<Item = &'a [(String, String)]>) -> Vec<(String, String)> {
    let mut positions: BTreeMap<&str, usize> = BTreeMap::new();
    let mut merged: Vec<(String, String)> = Vec::new();
    for (name, value) in layers.into_iter().flatten() {
        match positions.get(name.as_str()) {
            Some(&i) => merged[i].1.clone_from(value),
            None => {
                positions.insert(name, merged.len());
                merged.push((name.clone(), value.clone()));
            }
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|s| (*s).to_owned()).collect()
    }

    fn merged(shell: bool, value: Option<&str>, args: &[&str], image: Option<(&[&str], &[&str])>) -> String {
        let command = v1::CommandInfo {
            shell: Some(shell),
            value: value.map(str::to_owned),
            arguments: texts(args),
            ..Default::default()
        };
        let image = image.map(|(entrypoint, cmd)| ImageConfig {
            entrypoint: texts(entrypoint),
            cmd: texts(cmd),
            ..Default::default()
        });
        match merge(&command, image.as_ref(), false) {
            Ok(Command { program: None, argv }) => format!("{argv:?}"),
            Ok(Command { program: Some(program), argv }) => format!("{program} as {argv:?}"),
            Err(why) => why.split(':').next().unwrap().to_owned(),
        }
    }

    #[test]
    fn command_and_entrypoint_combine_as_in_mesos() {
        let (both, entry, cmd, none): ([&[&str]; 2], _, _, [&[&str]; 2]) =
            ([&["/e", "x"], &["c"]], [&["/e"][..], &[]], [&[][..], &["/c", "d"]], [&[], &[]]);
        let of = |image: [&'static [&'static str]; 2]| Some((image[0], image[1]));
        for (shell, value, args, image, expect) in [
            (true, Some("exit 7"), &[][..], of(both), r#"["/bin/sh", "-c", "exit 7"]"#),
            (true, Some("exit 7"), &[], None, r#"["/bin/sh", "-c", "exit 7"]"#),
            (true, None, &[], of(both), "The command is empty"),
            (true, Some(""), &[], of(both), "The command is empty"),
            (false, Some("/p"), &["p", "-a"], of(both), r#"/p as ["p", "-a"]"#),
            (false, Some("/p"), &["/p", "-a"], of(both), r#"["/p", "-a"]"#),
            (false, Some("/p"), &[], of(both), r#"["/p"]"#),
            (false, None, &[], of(both), r#"["/e", "x", "c"]"#),
            (false, None, &["a", "b"], of(both), r#"["/e", "x", "a", "b"]"#),
            (false, None, &[], of(entry), r#"["/e"]"#),
            (false, None, &[], of(cmd), r#"["/c", "d"]"#),
            (false, None, &["a", "b"], of(cmd), r#"["/c", "a", "b"]"#),
            (false, None, &["a", "b"], of(none), "There is nothing to run"),
            (false, None, &[], of(none), "There is nothing to run"),
            (false, None, &[], None, "The command is empty"),
        ] {
            assert_eq!(merged(shell, value, args, image), expect, "{shell} {value:?} {args:?}");
        }
    }

    #[test]
    fn docker_replaces_the_command_of_an_image_and_not_its_entrypoint() {
        let command =
            v1::CommandInfo { shell: Some(false), arguments: texts(&["a", "b"]), ..Default::default() };
        for (entrypoint, expected) in [(&["/e"][..], &["/e", "a", "b"][..]), (&[], &["a", "b"])] {
            let image =
                ImageConfig { entrypoint: texts(entrypoint), cmd: texts(&["/c"]), ..Default::default() };
            assert_eq!(merge(&command, Some(&image), true).unwrap().argv, expected);
        }
    }

    #[test]
    fn docker_passes_the_value_to_the_entrypoint() {
        let image = ImageConfig { entrypoint: texts(&["/e"]), cmd: texts(&["/c"]), ..Default::default() };
        for (shell, value, arguments, entrypoint, expected, runs_image) in [
            (false, "sleep", &["1"][..], None, "/e sleep 1", true),
            (false, "/bin/sleep", &["sleep", "1"], None, "sleep 1", false),
            (false, "", &[], Some("/own"), "/own", true),
            (false, "sleep", &["1"], Some("/own"), "/own sleep 1", true),
            (false, "sleep", &["1"], Some(""), "sleep 1", false),
            (true, "ls", &[], Some("/bin/bash"), "/bin/bash -c ls", true),
            (true, "/sbin/init", &[], None, "/bin/sh -c exec /sbin/init", false),
            (true, "ls", &[], Some(""), "/bin/sh -c ls", false),
        ] {
            let mut command = v1::CommandInfo {
                shell: Some(shell),
                value: Some(value.to_owned()),
                arguments: texts(arguments),
                ..Default::default()
            };
            let overridden = entrypoint
                .map(|program: &str| set_entrypoint(&mut command, Some(&image), program.to_owned()));
            let image = overridden.as_ref().unwrap_or(&image);
            assert_eq!(merge(&command, Some(image), true).unwrap().argv.join(" "), expected);
            assert_eq!(is_of_image(&command, image, true), runs_image, "{expected}");
        }
    }

    #[test]
    fn later_environment_variables_override_earlier_ones() {
        let pair = |(n, v): (&str, &str)| (n.to_owned(), v.to_owned());
        let image = [("PATH", "/i"), ("A", "1")].map(pair);
        let task = [("A", "2"), ("B", "3"), ("B", "4")].map(pair);
        let all = overlay([&image[..], &task]);
        assert_eq!(all, [("PATH", "/i"), ("A", "2"), ("B", "4")].map(pair));
    }
}
