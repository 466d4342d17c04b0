//! Keeps the host's AppArmor profiles from attaching to the programs of an image.
//!
//! AppArmor attaches a profile to an unconfined process by the path of its program, in whatever mount namespace. So a
//! container with an image runs under a profile that allows everything and that its programs inherit. It is not a
//! security boundary: wherever it can't be loaded or entered, the container starts without it.
use std::fs;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::liveness::wait_until;
use crate::spec::ContainerSpec;

const NAME: &str = "tepui-default";

/// A loaded profile is never replaced, so other rules need another [`NAME`]. The ABI is pinned because a newer one
/// denies each kind of access that it adds. Rules without a peer also match stacked labels.
const RULES: &str =
    "capability, file, network, unix, dbus, signal, ptrace, mount, remount, umount, pivot_root,";
const ABI: &str = "abi <abi/3.0>,";

const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const PARSER: &str = "apparmor_parser";
const PARSER_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether the last attempt to load the profile failed. The lock lets one of many parallel launches run the parser.
static HAS_FAILED: Mutex<bool> = Mutex::new(false);

/// Without an image the programs are the host's, and so its profiles apply.
fn needs_profile(spec: &ContainerSpec) -> bool {
    spec.rootfs.is_image() && !spec.is_apparmor_unconfined
}

/// Loads the profile if the container needs it and the kernel lacks it. `aa-teardown` can remove it at any time.
pub(crate) fn load_for(spec: &ContainerSpec) {
    if !needs_profile(spec) {
        return;
    }
    let mut has_failed = HAS_FAILED.lock().unwrap_or_else(PoisonError::into_inner);
    // The file exists only on hosts with AppArmor.
    let Ok(profiles) = fs::read_to_string(LOADED_PROFILES) else { return };
    if profiles.lines().any(is_own_label) {
        return;
    }

    let loaded = run_parser();
    if let Err(error) = &loaded
        && !*has_failed
    {
        tracing::warn!(
            "failed to load the AppArmor profile {NAME}, so the host's profiles may apply in containers: \
             {PARSER}: {error}"
        );
    }
    *has_failed = loaded.is_err();
}

fn run_parser() -> io::Result<()> {
    let (input, mut profile) = io::pipe()?;
    writeln!(profile, "{ABI}\nprofile {NAME} flags=(attach_disconnected,mediate_deleted) {{ {RULES} }}")?;
    drop(profile);

    let path = std::env::var("PATH").map_or_else(|_| String::new(), |path| path + ":");
    let mut parser = Command::new(PARSER)
        .args(["--replace", "--skip-cache", "--quiet"])
        .env("PATH", path + "/usr/sbin:/sbin")
        .stdin(input)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    if wait_until(PARSER_TIMEOUT, || parser.try_wait().transpose()).is_none() {
        parser.kill()?;
        parser.wait()?;
        return Err(io::ErrorKind::TimedOut.into());
    }

    let output = parser.wait_with_output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{}: {}", output.status, message.trim())));
    }
    Ok(())
}

/// Makes the next program that this process or one of its new children executes enter the container's profile.
pub(crate) fn enter_on_exec(spec: &ContainerSpec) {
    if needs_profile(spec) {
        request_profile();
    }
}

/// Like [`enter_on_exec`], for a command that joins the container whose first process is `pid`. The spec doesn't tell
/// its label: the profile may have been missing at its start, or removed since.
pub(crate) fn join_on_exec(pid: i32) {
    if is_own_label(&label_of(&pid.to_string())) {
        request_profile();
    }
}

fn request_profile() {
    // Under no_new_privs, the kernel would accept the request of a confined process and then refuse its execve(2).
    if label_of("thread-self") == "unconfined" {
        // This fails if the profile isn't loaded, which `load_for` has logged.
        let _ = fs::write("/proc/thread-self/attr/apparmor/exec", format!("exec {NAME}"));
    }
}

/// The label of a process, by its name in `/proc`. Empty on a host without AppArmor.
fn label_of(process: &str) -> String {
    let label = fs::read_to_string(format!("/proc/{process}/attr/apparmor/current"));
    label.unwrap_or_default().trim_end().to_owned()
}

/// A label has the form `NAME (MODE)`.
fn is_own_label(label: &str) -> bool {
    label.rsplit_once(" (").is_some_and(|(name, _)| name == NAME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ContainerId, Rootfs};

    #[test]
    fn only_unprivileged_containers_with_an_image_need_the_profile() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), Vec::new());
        assert!(!needs_profile(&spec));
        spec.rootfs = Rootfs::Directory("/image".into());
        assert!(needs_profile(&spec));
        spec.make_privileged();
        assert!(!needs_profile(&spec));
    }

    #[test]
    fn the_profile_is_recognized_in_every_mode_by_its_whole_name() {
        assert!(is_own_label("tepui-default (enforce)") && is_own_label("tepui-default (complain)"));
        for other in ["", "unconfined", "tepui-default-2 (enforce)", "tepui-default//child (enforce)"] {
            assert!(!is_own_label(other), "{other}");
        }
    }
}
