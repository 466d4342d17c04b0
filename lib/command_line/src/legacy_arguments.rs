//! Reads the command lines that scripts have for Marathon, Chronos and Mesos-DNS. Some arguments are for a start script
//! or for Java, or have the form of Go's flags.

use std::ffi::OsString;
use std::io;

use crate::flags::BadUsage;

/// Functions of the start scripts in the packages of Marathon and Chronos, and the programs' names. They come first in
/// a command line.
const FUNCTIONS: [&str; 7] =
    ["run_jar", "logged", "load_options_and_log", "main", "start", "marathon", "chronos"];
/// Options of these scripts.
const SCRIPT_OPTIONS: [&str; 6] = ["--no_logger", "-no-version-check", "-d", "-debug", "-v", "-verbose"];
/// Options of these scripts and of Java that take the next word as their value, with one dash or two.
const WITH_VALUE: [&str; 8] =
    ["jar", "jvm_debug", "jvm-debug", "java_home", "java-home", "main", "cp", "classpath"];
/// Prefixes of options for Java: properties, options that the start script passes on, and Java's own ones.
const JAVA_OPTIONS: [&str; 7] = ["-D", "-J", "-X", "-ea", "-server", "-client", "-verbose:"];

/// Short options of Chronos that had the same meaning in all versions.
const SHORT: [(&str, &str); 3] = [("-f", "--failover_timeout"), ("-u", "--user"), ("-z", "--zk_hosts")];

/// Separates the flags of Marathon or Chronos from the other arguments, of which only the names are returned.
pub fn of_scheduler(arguments: Vec<OsString>) -> (Vec<OsString>, Vec<String>) {
    let (mut flags, mut ignored) = (Vec::new(), Vec::new());
    let mut arguments = arguments.into_iter().peekable();
    while let Some(function) =
        arguments.next_if(|word| word.to_str().is_some_and(|word| FUNCTIONS.contains(&word)))
    {
        ignored.push(function.to_string_lossy().into_owned());
    }

    while let Some(argument) = arguments.next() {
        // Drop the part after `=`: ignored options are logged, and their value may be a password.
        let option = argument.to_str().unwrap_or_default().split('=').next().unwrap_or_default();
        let name = option.strip_prefix("--").or_else(|| option.strip_prefix('-')).unwrap_or_default();
        let takes_value = WITH_VALUE.contains(&name);
        let has_inline_value = argument.len() != option.len();
        if takes_value && !has_inline_value {
            arguments.next();
        }

        if takes_value
            || SCRIPT_OPTIONS.contains(&option)
            || JAVA_OPTIONS.iter().any(|prefix| option.starts_with(prefix))
        {
            ignored.push(option.to_owned());
        } else if let Some((_, flag)) = SHORT.iter().find(|(short, _)| argument == *short) {
            flags.push(flag.into());
        } else {
            flags.push(argument);
        }
    }
    (flags, ignored)
}

/// A variable's name and value; no value if only a shell could evaluate it.
pub type Variable = (String, Option<String>);

/// Reads a file such as `/etc/default/marathon`, with variables for the start scripts of the packages. A missing file
/// is not an error, and neither is one for root alone: systemd reads it and passes its variables on.
pub fn read_variables(path: &str) -> Result<Vec<Variable>, BadUsage> {
    match std::fs::read(path) {
        // Shells and systemd read these files too, and accept any bytes in a comment.
        Ok(file) => Ok(variables(&String::from_utf8_lossy(&file))),
        Err(error) if [io::ErrorKind::NotFound, io::ErrorKind::PermissionDenied].contains(&error.kind()) => {
            Ok(Vec::new())
        }
        Err(error) => Err(BadUsage::Other(format!("{path}: can't be read: {error}"))),
    }
}

/// The name of the flag that a variable in such a file stands for, if it has the prefix of a package.
pub fn flag_of(variable: &str) -> Option<String> {
    let prefixes =
        ["MESOS_", "MESOSPHERE_", "MARATHON_CMD_", "MARATHON_", "CHRONOS_CMD_", "CHRONOS_", "LIBPROCESS_"];
    prefixes.iter().find_map(|prefix| variable.strip_prefix(prefix)).map(str::to_ascii_lowercase)
}

/// Parses the lines of the form `[export ]NAME=VALUE`, with optional quotes around the value.
fn variables(text: &str) -> Vec<Variable> {
    text.lines().filter_map(assignment).collect()
}

fn assignment(line: &str) -> Option<Variable> {
    let line = line.trim();
    let (name, rest) = line.strip_prefix("export ").unwrap_or(line).trim_start().split_once('=')?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return None;
    }
    let value = match rest.chars().next() {
        Some(quote @ ('"' | '\'')) => rest[1..].split(quote).next().unwrap_or_default(),
        _ => rest.split(char::is_whitespace).next().unwrap_or_default(),
    };
    let is_literal = rest.starts_with('\'') || !value.contains(['$', '`', '\\']);
    Some((name.to_owned(), is_literal.then(|| value.to_owned())))
}

/// The flags in a command line of Mesos-DNS. They have one dash or two, and without `-config` the file is in the
/// current directory.
pub fn of_mesos_dns(arguments: &[OsString]) -> Vec<OsString> {
    let with_two_dashes =
        |argument: &OsString| match argument.to_str().and_then(|text| text.strip_prefix('-')) {
            Some(flag) if flag != "h" => format!("--{}", flag.trim_start_matches('-')).into(),
            _ => argument.clone(),
        };
    let mut flags: Vec<OsString> = arguments.iter().map(with_two_dashes).collect();
    if !flags.iter().any(|flag| flag.to_string_lossy().starts_with("--config")) {
        flags.insert(0, "--config=config.json".into());
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split_whitespace().map(OsString::from).collect()
    }

    #[test]
    fn wrapper_script_and_jvm_arguments_are_not_treated_as_flags() {
        for (line, flags, others) in [
            ("run_jar --master a:1 --zk=zk://b/c", "--master a:1 --zk=zk://b/c", &["run_jar"][..]),
            ("--no_logger --http_port 1", "--http_port 1", &["--no_logger"]),
            ("logged marathon run_jar --ha", "--ha", &["logged", "marathon", "run_jar"]),
            ("--jar /m.jar --framework_name main", "--framework_name main", &["--jar"]),
            (
                "-Duser.dir=/x -J-server -J-Xmx2g -Xms1g -XX:+UseG1GC --master a:1 -java-home=/jre",
                "--master a:1",
                &["-Duser.dir", "-J-server", "-J-Xmx2g", "-Xms1g", "-XX:+UseG1GC", "-java-home"],
            ),
            ("--jvm_debug 5005 --zk x", "--zk x", &["--jvm_debug"]),
            ("-z a:1 --user b", "--zk_hosts a:1 --user b", &[]),
            ("import file", "import file", &[]),
            ("-h", "-h", &[]),
        ] {
            let (read, rest) = of_scheduler(words(line));
            assert_eq!(
                (read, rest),
                (words(flags), others.iter().map(|&word| word.to_owned()).collect()),
                "{line}"
            );
        }
    }

    #[test]
    fn a_file_with_a_comment_in_latin_1_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"# caf\xe9\nMARATHON_HA=true\n").unwrap();
        let read = read_variables(file.path().to_str().unwrap()).ok();
        assert_eq!(read, Some(vec![("MARATHON_HA".to_owned(), Some("true".to_owned()))]));
        assert!(read_variables("/no/such/file").is_ok_and(|read| read.is_empty()));
    }

    #[test]
    fn variables_are_read_from_the_packages_defaults_file() {
        let file = "# MARATHON_ZK=old\r\nMARATHON_MASTER=\"zk://a:1/mesos\" # ours\r\n export MARATHON_ZK=zk://a:1/m \n\
                    MARATHON_HOSTNAME=$(hostname -i)\nMARATHON_HA=\nif true; then\nA='$1'";
        let read = variables(file);
        let shown: Vec<String> = read.iter().map(|(name, value)| format!("{name} {value:?}")).collect();
        assert_eq!(
            shown,
            [
                "MARATHON_MASTER Some(\"zk://a:1/mesos\")",
                "MARATHON_ZK Some(\"zk://a:1/m\")",
                "MARATHON_HOSTNAME None",
                "MARATHON_HA Some(\"\")",
                "A Some(\"$1\")",
            ]
        );
    }
}
