//! Plans what the processes in a container get, without accessing the host, and refuses invalid specs.
//!
//! Privileges are planned as the OCI runtime spec for libcontainer's init, which applies them to every process that
//! enters the container. Fields that the init reads and that are not set here
//! have a harmless default: the directory `/`, no hooks.
use std::collections::BTreeSet;

use oci_spec::runtime::{Linux, Process, Spec, User};
use serde::{Deserialize, Serialize};

use crate::isolators::capabilities;
use crate::outcome::Failure;
use crate::spec::ContainerSpec;

mod check;
mod devices;
mod volumes;

pub(crate) use check::{check, check_cwd};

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

/// User, umask, capabilities and no-new-privileges of a process in the container. The keeper itself handles arguments,
/// environment, working directory and supplementary groups.
fn process(spec: &ContainerSpec, identity: &ExecUser) -> Result<Process, Failure> {
    let mut user = User::default();
    user.set_uid(identity.uid).set_gid(identity.gid).set_umask(Some(0o022));
    let mut process = Process::default();
    process
        .set_user(user)
        // Without HOME the C library would look up the user in the container, with modules from there.
        .set_env(Some(vec!["HOME=/".to_owned()]))
        .set_capabilities(capabilities::sets(spec)?)
        .set_rlimits(None)
        .set_no_new_privileges(Some(spec.isolation.no_new_privileges));
    Ok(process)
}

/// The spec for libcontainer's init.
///
/// # Errors
/// libcontainer doesn't support one of the capabilities.
pub(crate) fn oci_spec(spec: &ContainerSpec, identity: &ExecUser) -> Result<Spec, Failure> {
    let mut linux = Linux::default();
    // The namespaces exist already: the mounts need them, and the seccomp filter forbids creating any.
    linux.set_namespaces(None);
    let mut oci = Spec::default();
    oci.set_process(Some(process(spec, identity)?)).set_linux(Some(linux)).set_annotations(None);
    Ok(oci)
}

#[cfg(test)]
mod tests;
