//! Signal settings that tepui inherits from its parent.

use std::fs;

use integration::cluster::binary;
use integration::process::{Daemon, pdeathsig_command};
use integration::test_env::TestEnv;
use rustix::process::Signal;

/// Otherwise every wait for a child, such as `systemctl`, fails with "No child processes".
#[test]
fn sigchld_is_not_ignored_even_if_the_parent_ignores_it() {
    let env = TestEnv::new();
    let address = env.socket(0);
    let mut command = pdeathsig_command("env");
    command
        .arg("--ignore-signal=CHLD")
        .arg(binary())
        .arg("master")
        .arg("--work_dir")
        .arg(env.dir().join("m"));
    command.arg(format!("--ip={}", address.ip())).arg(format!("--port={}", address.port()));
    let mut daemon = Daemon::start("tepui master", &mut command, &env.dir().join("log"));
    daemon.wait_until_listening(address);
    let status = fs::read_to_string(format!("/proc/{}/status", daemon.pid())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let ignored = u64::from_str_radix(ignored.trim(), 16).unwrap();
    assert_eq!(ignored & (1 << (Signal::CHILD.as_raw() - 1)), 0);
}
