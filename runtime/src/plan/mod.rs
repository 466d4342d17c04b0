//! Plans what the processes in a container get, without accessing the host, and refuses invalid specs.
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

mod check;
mod devices;
mod oci;
mod volumes;

pub(crate) use check::{check, check_cwd};
pub(crate) use devices::misplaced_node;
pub(crate) use oci::{ROOTFS, oci_spec};

/// Used when the environment has no PATH.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Used on a terminal when the environment has no TERM.
const DEFAULT_TERMINAL: &str = "xterm";

/// The user that the command runs as.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExecUser {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    /// Home directory, for `HOME`.
    pub home: String,
}

/// A variable as processes receive it.
pub(crate) fn variable(name: &str, value: &str) -> Vec<u8> {
    format!("{name}={value}").into_bytes()
}

/// The environment of a command. Of variables with the same name the last one counts. `PATH`, `HOME` and on a terminal
/// `TERM` are added when missing or empty.
pub(crate) fn environment(
    assignments: Vec<Vec<u8>>,
    identity: &ExecUser,
    has_terminal: bool,
) -> Vec<Vec<u8>> {
    let mut names = BTreeSet::new();
    let mut variables: Vec<Vec<u8>> =
        assignments.into_iter().rev().filter(|entry| names.insert(name_of(entry).to_vec())).collect();
    variables.reverse();
    let terminal = has_terminal.then_some(("TERM", DEFAULT_TERMINAL));
    let defaults = [("PATH", DEFAULT_PATH), ("HOME", identity.home.as_str())].into_iter().chain(terminal);
    for (name, value) in defaults {
        // `NAME=` is both the empty variable and the prefix of any other value.
        let empty = variable(name, "");
        variables.retain(|entry| *entry != empty);
        if !variables.iter().any(|entry| entry.starts_with(&empty)) {
            variables.push(variable(name, value));
        }
    }
    variables
}

fn name_of(variable: &[u8]) -> &[u8] {
    variable.split(|byte| *byte == b'=').next().unwrap_or_default()
}

/// A sysctl's path below `/proc/sys`. As for runc and sysctl(8), the first dot or slash of a name is its separator, and
/// the other character stands for a dot.
pub(crate) fn sysctl_path(name: &str) -> String {
    if name.matches(['.', '/']).next() == Some("/") {
        return name.to_owned();
    }
    name.split('.').map(|part| part.replace('/', ".")).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests;
