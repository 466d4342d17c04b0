//! Parses the values of options of `docker run`.

use core::net::IpAddr;

use wire::v1::capability_info::Capability;

use crate::Milli;

/// Linux: the names of the signals 1 to 31.
const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
    "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ",
    "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];
/// Docker: the number of SIGRTMIN, as in glibc.
const SIGRTMIN: i32 = 34;
/// Highest signal that a task may choose. A container's PID 1 reserves 64.
const MAX_SIGNAL: i32 = 63;
/// Prefixes of the sysctls that belong to a network or IPC namespace.
const NAMESPACED_SYSCTLS: [&str; 5] = ["net.", "fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm"];

/// An entry of `/etc/hosts`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtraHost {
    /// The host name.
    pub name: String,
    /// `None` for `host-gateway`, the address of the agent's host.
    pub address: Option<IpAddr>,
}

impl ExtraHost {
    /// Parses `name:address` or `name=address`.
    pub(super) fn parse(text: &str) -> Option<ExtraHost> {
        let (name, address) = text.split_once(['=', ':'])?;
        let address = match address.trim() {
            "host-gateway" => None,
            address => Some(address.trim_matches(['[', ']']).parse().ok()?),
        };
        Some(ExtraHost { name: word(name.trim())?, address })
    }
}

/// Parses a boolean. An option without a value is true.
pub(super) fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// A name that can't break the syntax of the file to which it is written.
pub(super) fn word(text: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    (!text.is_empty() && text.chars().all(is_allowed)).then(|| text.to_owned())
}

/// Parses `NET_ADMIN` or `cap_net_admin`.
pub(super) fn capability(text: &str) -> Option<Capability> {
    let name = text.to_ascii_uppercase();
    let capability = Capability::from_str_name(name.strip_prefix("CAP_").unwrap_or(&name));
    capability.filter(|capability| *capability != Capability::Unknown)
}

/// Parses `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
pub fn signal(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let number = match name.strip_prefix("RTMIN") {
        Some("") => SIGRTMIN,
        Some(offset) => SIGRTMIN + i32::from(offset.strip_prefix('+')?.parse::<u8>().ok()?),
        None => (1..)
            .zip(SIGNALS)
            .find(|(_, known)| *known == name)
            .map(|(number, _)| number)
            .or(name.parse().ok())?,
    };
    (1..=MAX_SIGNAL).contains(&number).then_some(number)
}

/// Parses `name=value`. Sysctls outside of the container's namespaces would change the host.
pub(super) fn sysctl(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    let segments = sysctl_segments(name.trim())?;
    let dotted = segments.join(".");
    if !NAMESPACED_SYSCTLS.iter().any(|prefix| dotted.starts_with(prefix)) || value.contains(['\n', '\0']) {
        return None;
    }

    // Policies compare names, so each sysctl gets one spelling.
    let needs_slashes = segments.iter().any(|segment| segment.contains('.'));
    let name = if needs_slashes { segments.join("/") } else { dotted };
    Some((name, value.trim().to_owned()))
}

/// The path of a sysctl below `/proc/sys`. As in sysctl.d(5), the first dot or slash is the separator, and the other
/// character stands for a dot. Only interfaces have one in their name, such as `eth0.1`.
fn sysctl_segments(name: &str) -> Option<Vec<String>> {
    let separator = name.chars().find(|c| matches!(c, '.' | '/'))?;
    let segments: Vec<String> =
        name.split(separator).map(|segment| word(&segment.replace('/', "."))).collect::<Option<_>>()?;

    let is_network = segments.first()? == "net";
    let is_valid = |segment: &String| !segment.starts_with('.') && (is_network || !segment.contains('.'));
    segments.iter().all(is_valid).then_some(segments)
}

/// Parses a decimal number as thousandths.
pub(super) fn milli(text: &str) -> Option<u64> {
    u64::try_from(Milli::from_f64(text.parse().ok()?)?.millis()).ok()
}

/// A list of CPUs or memory nodes. The kernel checks its numbers.
pub(super) fn cpuset(text: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_digit() || "-,".contains(c);
    (!text.is_empty() && text.chars().all(is_allowed)).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_by_name_or_number() {
        let parsed = ["SIGHUP", "sys", "15", "SIGRTMIN+3", "0", "RTMIN+30", "SIG"].map(signal);
        assert_eq!(parsed, [Some(1), Some(31), Some(15), Some(37), None, None, None]);
    }
}
