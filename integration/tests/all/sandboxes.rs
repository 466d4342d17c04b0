//! Protection of sandboxes against other users of the host (threat K21).

use std::path::{Path, PathBuf};

use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::task::{shell, task, task_in};
use integration::{Cluster, Options, OrFail, Registry, eventually, needs};

/// Runs a program of the host as an unprivileged user. Returns whether it succeeded, and its output.
fn run_unprivileged(program: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = pdeathsig_command("setpriv");
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]).arg(program).args(arguments);
    let output = command.output().or_fail("setpriv");
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The real path of a sandbox. Checks that an unprivileged user can reach the work directory, so that only the agent's own
/// permissions protect the sandbox.
fn sandbox(cluster: &Cluster, framework: &str, id: &str) -> PathBuf {
    let control = cluster.work_dir().join("control");
    std::fs::write(&control, "reached").or_fail("a file that all may read");
    let (_, read) = run_unprivileged(Path::new("/bin/cat"), &[control.to_str().or_fail("a path")]);
    assert_eq!(read, "reached", "the way to the work directory is open");
    cluster.sandbox(framework, id).canonicalize().or_fail("the sandbox")
}

#[track_caller]
fn assert_setuid_files_are_harmless(isolation: &str) {
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start_with(Options::default().agent(&format!("--isolation={isolation}")));
    let mut scheduler = cluster.scheduler();
    let line = "cd $MESOS_SANDBOX && cp /bin/busybox id && chmod 4755 id && chmod 755 . && echo made";
    scheduler.start(|offer| task_in("maker", offer, shell(line), &image));
    let end = scheduler.wait_for_end("maker");
    assert_eq!(end["state"], "TASK_FINISHED", "{end}");
    let sandbox = sandbox(&cluster, scheduler.id(), "maker");
    assert_eq!(std::fs::read_to_string(sandbox.join("stdout")).or_fail("its output"), "made\n");
    assert_eq!(run_unprivileged(&sandbox.join("id"), &["id"]), (false, String::new()));
    let output = sandbox.join("stdout");
    let read = run_unprivileged(Path::new("/bin/cat"), &[output.to_str().or_fail("a path")]);
    assert_eq!(read, (false, String::new()));
}

#[test]
#[ignore = "needs root"]
fn k21_setuid_files_in_a_sandbox_give_other_users_no_privileges() {
    needs!("docker-registry", "skopeo");
    assert_setuid_files_are_harmless("cgroups,namespaces");
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn k21_setuid_files_from_a_user_namespace_give_other_users_no_privileges() {
    needs!("docker-registry", "skopeo");
    assert_setuid_files_are_harmless("cgroups,namespaces,namespaces/user");
}

#[test]
#[ignore = "needs root"]
fn a_task_of_an_unprivileged_user_reaches_its_sandbox_after_restarts_of_the_agent() {
    needs!();
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let line = "cd \"$MESOS_SANDBOX\" && until [ -e \"$MESOS_SANDBOX/go\" ]; do echo on > \"$MESOS_SANDBOX/made\"; \
        sleep 0.1; done; id -u";
    let mut command = shell(line);
    command["user"] = "65534:65534".into();
    scheduler.start(|offer| task("plain", offer, command.clone()));
    scheduler.wait_for("plain", "TASK_RUNNING");
    let found = sandbox(&cluster, scheduler.id(), "plain");
    let assert_writes = || {
        let _ = std::fs::remove_file(found.join("made"));
        eventually("it writes into its sandbox", || found.join("made").exists().then_some(()));
    };
    assert_writes();
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_writes();
    std::fs::write(found.join("go"), "").or_fail("its end");
    assert_eq!(scheduler.wait_for_end("plain")["state"], "TASK_FINISHED");
    assert_eq!(std::fs::read_to_string(found.join("stdout")).or_fail("its output"), "65534\n");
    // Other processes of the same user can't reach it.
    let made = found.join("stdout");
    assert_eq!(
        run_unprivileged(Path::new("/bin/cat"), &[made.to_str().or_fail("a path")]),
        (false, String::new())
    );
}
