//! Docker's default seccomp profile, as a file of an agent, beside the same profile in Docker.

use std::fs;
use std::process::Command;

use integration::docker::{Docker, scripts, seccomp_profiles};
use integration::images::{Layer, busybox};
use integration::network::Network;
use integration::process::check_output;
use integration::task::{framework, shell, task_in};
use integration::{Cluster, Options, OrFail, Scheduler, needs};
use serde_json::json;

#[test]
#[ignore = "needs root, Docker"]
fn dockers_seccomp_profile_allows_the_same_calls_as_under_docker() {
    needs!("cc", "tar");
    let dir = tempfile::tempdir().or_fail("a directory");
    let program = dir.path().join("try");
    let mut compiler = Command::new("cc");
    check_output(
        compiler
            .args(["-static", "-Wall", "-Wextra", "-Werror", "-o"])
            .arg(&program)
            .arg(scripts().join("try_calls.c")),
    );
    let layer = Layer::new().owned("try", 0o755, 0, fs::read(&program).or_fail("the program"));
    busybox().layer(layer).write(&dir.path().join("image"));
    let image = format!("oci:{}/image", dir.path().display());

    let network = Network::with_hosts(1);
    let docker = Docker::start(&network.host(0), &[]);
    let on_docker = |line: &str| {
        let line = format!("export {}; {line}", docker.variables());
        check_output(Command::new("sh").args(["-ec", &line]).current_dir(dir.path()))
    };
    on_docker("tar c try | docker import - try");

    let options = Options::default()
        .agent(&format!("--seccomp_config_dir={}", seccomp_profiles().display()))
        .agent("--seccomp_profile_name=default.json")
        .agent("--host_access=capabilities");
    let cluster = Cluster::start_with(options);
    let mut scheduler = Scheduler::subscribe(cluster.master(), framework());

    let mut results = Vec::new();
    for (id, capabilities) in
        [("few", &["KILL"][..]), ("many", &["KILL", "SYS_ADMIN", "SYS_PTRACE", "SYS_TIME"])]
    {
        scheduler.start(|offer| {
            let mut task = task_in(id, offer, shell("/try"), &image);
            task["container"]["linux_info"] =
                json!({"effective_capabilities": {"capabilities": capabilities}});
            task
        });
        let added = capabilities.join(" --cap-add=");
        let theirs =
            on_docker(&format!("docker run --network=none --cap-drop=ALL --cap-add={added} try /try"));
        scheduler.wait_for(id, "TASK_FINISHED");
        let ours =
            fs::read_to_string(cluster.sandbox(scheduler.id(), id).join("stdout")).or_fail("the output");

        let differences =
            Vec::from_iter(theirs.lines().zip(ours.lines()).filter(|(theirs, ours)| theirs != ours));
        assert!(differences.is_empty(), "{id}, Docker and tepui: {differences:#?}");
        assert_eq!(ours.lines().count(), theirs.lines().count());
        assert!(["allowed", "errno-1", "errno-38"].iter().all(|verdict| ours.contains(verdict)), "{ours}");
        results.push(ours);
    }
    assert_ne!(results[0], results[1], "capabilities allow further calls");
}
