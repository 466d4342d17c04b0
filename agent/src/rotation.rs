//! Settings for the rotation of a task's output by size, compatible with Mesos' logrotate logger.
//!
//! The module's parameters are flags here; a task overrides them in the environment of its command, under the same
//! names in capitals behind a prefix: `CONTAINER_LOGGER_MAX_STDOUT_SIZE=1MB`. Of logrotate's own options, `rotate N` is
//! supported. Others only confirm the default behaviour; the rest are ignored with a warning in the log, and no task
//! fails because of them.

use std::collections::BTreeSet;

use model::size::{format_bytes, parse_bytes};
use runtime::{RotateBy, Rotation};

/// Smallest size that can be set. Mesos: a page.
const MIN_BYTES: u64 = 4096;
/// Maximum number of old files of one stream.
pub(crate) const MAX_KEPT: u32 = 10_000;

/// Mesos: 10 MB, and logrotate's default of keeping no old files.
pub(crate) const DEFAULT: Rotation =
    Rotation { stdout: DEFAULT_STREAM, stderr: DEFAULT_STREAM, keeps_offsets: false };
const DEFAULT_STREAM: RotateBy = RotateBy { max_bytes: 10 << 20, keep: 0 };

/// Defaults of `--container_logger=rotate`: 50 MB of each stream.
pub(crate) const WITH_OFFSETS: Rotation = {
    let stream = RotateBy { keep: 4, ..DEFAULT_STREAM };
    Rotation { stdout: stream, stderr: stream, keeps_offsets: true }
};

/// Looks up a setting by the name of its flag.
pub(crate) type Setting<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// Reads the maximum size and the logrotate options of stdout and stderr; missing ones are taken from `default`.
pub(crate) fn read(
    default: Rotation,
    setting: Setting<'_>,
) -> Result<(Rotation, IgnoredOptions), InvalidSetting> {
    let (stdout, mut ignored) =
        read_stream(default.stdout, setting, "max_stdout_size", "logrotate_stdout_options")?;
    let (stderr, ignored_for_stderr) =
        read_stream(default.stderr, setting, "max_stderr_size", "logrotate_stderr_options")?;
    ignored.extend(ignored_for_stderr);
    Ok((Rotation { stdout, stderr, ..default }, ignored))
}

/// Applies the overrides in a task's environment.
pub(crate) fn for_task(
    default: Rotation,
    prefix: &str,
    environment: &[(String, String)],
) -> Result<(Rotation, IgnoredOptions), String> {
    let variable = |name: &str| format!("{prefix}{}", name.to_ascii_uppercase());
    let setting = |name: &str| {
        let last_definition = environment.iter().rev().find(|(key, _)| *key == variable(name));
        last_definition.map(|(_, value)| value.as_str())
    };
    read(default, &setting).map_err(|InvalidSetting { name, value, why }| {
        format!("The environment variable {}={value} can't be used: {why}", variable(name))
    })
}

/// Unsupported options that are ignored.
pub(crate) type IgnoredOptions = BTreeSet<String>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InvalidSetting {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) why: String,
}

/// Overrides one stream's rotation with the two named settings, where they are set.
fn read_stream(
    mut rotation: RotateBy,
    setting: Setting<'_>,
    size_flag: &'static str,
    options_flag: &'static str,
) -> Result<(RotateBy, IgnoredOptions), InvalidSetting> {
    let invalid = |name, value: &str, why: String| InvalidSetting { name, value: value.to_owned(), why };
    if let Some(text) = setting(size_flag) {
        let bytes = parse_bytes(text).filter(|bytes| *bytes >= MIN_BYTES);
        rotation.max_bytes = bytes.ok_or_else(|| {
            let minimum = format_bytes(MIN_BYTES);
            invalid(size_flag, text, format!("expected a size of at least {minimum}, such as 10MB"))
        })?;
    }
    let mut ignored = IgnoredOptions::new();
    if let Some(text) = setting(options_flag) {
        rotation.keep = parse_options(text, &mut ignored).map_err(|why| invalid(options_flag, text, why))?;
    }
    Ok((rotation, ignored))
}

/// Options without effect. As in Mesos, which puts `size` after them, only the size triggers a rotation; a file always
/// exists and is never empty then, and no script runs.
const WITHOUT_EFFECT: &[&str] = &[
    "copy",
    "copytruncate",
    "create",
    "daily",
    "delaycompress",
    "hourly",
    "ifempty",
    "maxsize",
    "missingok",
    "monthly",
    "nocompress",
    "nocopy",
    "nocopytruncate",
    "nocreate",
    "nodateext",
    "nodelaycompress",
    "nomail",
    "nomissingok",
    "noolddir",
    "nosharedscripts",
    "noshred",
    "notifempty",
    "sharedscripts",
    "size",
    "su",
    "weekly",
    "yearly",
];

/// Options that begin a script, which continues until `endscript`.
const SCRIPTS: &[&str] = &["firstaction", "lastaction", "postrotate", "preremove", "prerotate"];

/// Returns the N of `rotate N` in logrotate's options, or 0 without it. Adds unsupported options to `ignored`.
fn parse_options(options: &str, ignored: &mut IgnoredOptions) -> Result<u32, String> {
    let mut keep = 0;
    let mut lines = options.split(['\n', ';']).map(str::trim);
    while let Some(line) = lines.next() {
        // logrotate: `size=1M` is `size 1M`.
        let mut words = line.split(|c: char| c.is_whitespace() || c == '=').filter(|word| !word.is_empty());
        let Some(option) = words.next().filter(|option| !option.starts_with('#')) else { continue };
        if option == "rotate" {
            let number = words.next().and_then(|number| number.parse::<u32>().ok());
            let number = number.filter(|number| *number <= MAX_KEPT && words.next().is_none());
            keep = number
                .ok_or_else(|| format!("'{line}' must be 'rotate' followed by a number up to {MAX_KEPT}"))?;
        } else if !WITHOUT_EFFECT.contains(&option) {
            ignored.insert(option.chars().take(40).collect());
            if SCRIPTS.contains(&option) {
                // Skip the script's body.
                let _ = lines.find(|line| *line == "endscript");
            }
        }
    }
    Ok(keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_variables(pairs: &[(&str, &str)]) -> Result<(Rotation, IgnoredOptions), String> {
        let environment: Vec<(String, String)> =
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        for_task(DEFAULT, "CONTAINER_LOGGER_", &environment)
    }

    #[test]
    fn task_overrides_only_the_rotation_settings_it_sets() {
        let rotation = read_variables(&[
            ("CONTAINER_LOGGER_MAX_STDOUT_SIZE", "1MB"),
            ("CONTAINER_LOGGER_LOGROTATE_STDERR_OPTIONS", "rotate 5\nnocompress"),
            ("MAX_STDERR_SIZE", "1KB"),
        ]);
        let stdout = RotateBy { max_bytes: 1 << 20, keep: 0 };
        let expected = Rotation { stdout, stderr: RotateBy { max_bytes: 10 << 20, keep: 5 }, ..DEFAULT };
        assert_eq!(rotation, Ok((expected, IgnoredOptions::new())));
        assert_eq!(read_variables(&[]), Ok((DEFAULT, IgnoredOptions::new())));
    }

    /// Options of logrotate as used by tasks that ran under Mesos.
    #[test]
    fn unsupported_logrotate_options_are_ignored() {
        for (options, keep, ignored) in [
            ("rotate 9\ncompress", 9, "compress"),
            ("size 5k; copytruncate; daily; rotate 2", 2, ""),
            ("size=5k\n\tmissingok\n  notifempty\ncreate 0644 root root\nrotate=3", 3, ""),
            ("# old files\nrotate 4\n#compress", 4, ""),
            ("compress\ndelaycompress\ndateext\nolddir /var/old\nrotate 1", 1, "compress dateext olddir"),
            ("postrotate\nrm -rf /; rotate 7\nendscript\nrotate 5", 5, "postrotate"),
            ("prerotate\nrotate 7", 0, "prerotate"),
            ("", 0, ""),
        ] {
            let (rotation, reported) =
                read_variables(&[("CONTAINER_LOGGER_LOGROTATE_STDOUT_OPTIONS", options)]).unwrap();
            let reported = reported.into_iter().collect::<Vec<_>>().join(" ");
            assert_eq!((rotation.stdout.keep, reported.as_str()), (keep, ignored), "{options}");
        }
    }

    #[test]
    fn errors_name_the_variable() {
        for (name, value, part) in [
            ("MAX_STDOUT_SIZE", "4095B", "at least 4KB"),
            ("MAX_STDERR_SIZE", "10", "such as 10MB"),
            ("LOGROTATE_STDOUT_OPTIONS", "rotate -1", "number up to"),
            ("LOGROTATE_STDERR_OPTIONS", "compress; rotate many", "number up to"),
            ("LOGROTATE_STDERR_OPTIONS", "rotate 1 2", "number up to"),
        ] {
            let variable = format!("CONTAINER_LOGGER_{name}");
            let why = read_variables(&[(&variable, value)]).unwrap_err();
            assert!(why.contains(&format!("{variable}={value}")) && why.contains(part), "{why}");
        }
    }
}
