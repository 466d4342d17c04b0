//! Limits and Mesos' flags for log files, shared by master, agent and dev.

use std::net::IpAddr;
use std::process::{Command, Stdio};

use clap::{Arg, ArgMatches};
use command_line::flags::{BadUsage, FlagSet, Flags, all_values};
use command_line::invocation::Invocation;
use model::flags::{BadFlag, FlagValues, Setting, invalid_flag};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Mesos' flags for log files. They have no effect, since tepui logs to standard error.
pub const LOGGING: &[&str] =
    &["cleanup_log_files", "initialize_driver_logging", "log_dir", "logbufsecs", "logging_level", "quiet"];

/// An argument that accepts words that aren't flags. Mesos ignores them, such as the second word of
/// `--no-hostname_lookup true`.
pub fn extra_arguments() -> Arg {
    Arg::new("words").num_args(0..).hide(true)
}

pub fn check_extra_arguments(
    table: &FlagSet,
    flags: &Flags,
    invocation: &Invocation,
    matches: &ArgMatches,
) -> Result<(), BadUsage> {
    table.check_stray_words(flags, &invocation.arguments, &all_values(matches, "words"))
}

/// Refuses `--disable_http` of Marathon and Chronos without TLS. There it leaves only HTTPS, and here the one port would
/// serve cleartext.
pub fn require_https(values: &FlagValues, has_tls: bool) -> Result<(), BadFlag> {
    match values.given("disable_http") {
        Some(value) if !has_tls && !value.eq_ignore_ascii_case("false") => Err(invalid_flag(
            "disable_http",
            value,
            "the API would be served without TLS; give --ssl_enabled, --ssl_cert_file and --ssl_key_file",
        )),
        _ => Ok(()),
    }
}

/// Runs the command in `--ip_discovery_command`, if given, and sets `ip` to the address that it prints.
pub fn discover_ip(
    command_flag: &Setting<Option<String>>,
    ip: &Setting<IpAddr>,
    values: &mut FlagValues,
) -> Result<(), BadFlag> {
    let Some(script) = command_flag.text().filter(|script| !script.trim().is_empty()) else { return Ok(()) };
    let failed = |why: &str| command_flag.invalid(why);
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]).stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = command.output().map_err(|error| failed(&format!("can't be run: {error}")))?;
    if !output.status.success() {
        return Err(failed(&format!("the command failed: {}", output.status)));
    }
    let address = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if address.parse::<IpAddr>().is_err() {
        return Err(failed(&format!("the command printed '{address}' instead of an IP address")));
    }
    values.set(ip.name(), address);
    Ok(())
}

/// Raises the limit of open files to the maximum that the host allows. Shells set 1024, and each client of a server
/// needs one. Containers have limits of their own.
pub fn raise_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If the host refuses, the server closes idle connections earlier.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheduler_that_must_not_serve_http_needs_tls() {
        let mut values = FlagValues::default();
        assert!(require_https(&values, false).is_ok());
        values.set("disable_http", "false");
        assert!(require_https(&values, false).is_ok());
        values.set("disable_http", "true");
        assert!(require_https(&values, false).is_err() && require_https(&values, true).is_ok());
    }

    #[test]
    fn ip_discovery_command_output_is_the_address() {
        let discovered = |line: &str| {
            let mut values = FlagValues::default();
            let mut flags = agent::Flags::default();
            flags.ip_discovery_command.set(line);
            discover_ip(&flags.ip_discovery_command, &flags.ip, &mut values)
                .map(|()| values.text("ip").map(str::to_owned))
        };
        assert_eq!(discovered("echo ' 10.0.0.7 '").unwrap().as_deref(), Some("10.0.0.7"));
        assert_eq!(discovered("").unwrap(), None);
        for (line, why) in [("echo eth0", "'eth0'"), ("exit 3", "failed"), ("true", "''")] {
            assert!(discovered(line).unwrap_err().to_string().contains(why), "{line}");
        }
    }
}
