//! `tepui run` reads the output of its task from an agent that stalls, is slow, or dies. It prints all output once, or
//! reports that some is missing, and always ends with the task's own exit code.

use std::path::Path;

use integration::client::get;
use integration::{Cluster, Options, Proxy, TestCommand, eventually, needs};
use rustix::process::Signal;

use super::{assert_no_panic, assert_works};

/// The task prints this many lines of numbers, some 300 KB.
const LINES: usize = 50_000;

/// An agent whose files can only be read through two proxies: one for its own port, and one for the connections that it
/// makes to the master for forwarded requests. Its own messages to the master aren't disturbed.
fn start_behind_proxies() -> (Cluster, [Proxy; 2]) {
    let mut cluster = Cluster::empty(Options::default());
    let proxies = [cluster.agent(), cluster.master()].map(Proxy::to);
    let [own_port, to_master] = &proxies;
    let options = cluster.options();
    options.agent_master = Some(to_master.address());
    options.agent.extend([
        "--advertise_ip=127.0.0.1".to_owned(),
        format!("--advertise_port={}", own_port.address().port()),
    ]);
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    to_master.protect_open();
    (cluster, proxies)
}

/// A task that prints a number, waits for a file, prints the other numbers and ends with 3.
fn start_printing_task(cluster: &Cluster, go: &Path) -> TestCommand {
    let wait = format!("until test -e {}; do sleep 0.02; done", go.display());
    let run = cluster.cli(&["run", "--command", &format!("echo 1; {wait}; seq 2 {LINES}; exit 3")]);
    eventually("its first line", || (run.stdout() == "1\n").then_some(()));
    run
}

fn expected_output() -> String {
    (1..=LINES).map(|number| format!("{number}\n")).collect()
}

/// Waits until the task has ended and its scheduler was informed.
fn wait_for_failed_task(cluster: &Cluster) {
    eventually("its task has ended", || {
        let frameworks = cluster.state("/state")["frameworks"].as_array()?.clone();
        let mut tasks = frameworks
            .iter()
            .filter_map(|f| Some(f["tasks"].as_array()?.iter().chain(f["completed_tasks"].as_array()?)));
        tasks.any(|mut tasks| tasks.any(|task| task["state"] == "TASK_FAILED")).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn output_is_complete_over_stalled_cut_and_slow_connections() {
    needs!();
    let (cluster, proxies) = start_behind_proxies();
    let [own_port, to_master] = &proxies;
    let connections = to_master.accepted();
    for fault in ["silent", "cut", "slow"] {
        let go = cluster.path(&format!("go-{fault}"));
        let run = start_printing_task(&cluster, &go);
        match fault {
            "silent" => proxies.iter().for_each(Proxy::stall),
            "cut" => {
                to_master.cut_after(70_000);
                // After the first path fails, this one is tried.
                own_port.cut_after(30_000);
            }
            _ => proxies.iter().for_each(|proxy| proxy.slow_down(200_000)),
        }
        std::fs::write(&go, "").unwrap();
        if fault == "silent" {
            wait_for_failed_task(&cluster);
            proxies.iter().for_each(Proxy::release);
        }
        let result = run.wait().expect(3);
        assert!(
            result.stdout == expected_output(),
            "{fault}: {} bytes, {}",
            result.stdout.len(),
            result.stderr
        );
    }
    assert!(to_master.accepted() > connections, "the output came another way");
    assert_no_panic(&cluster);
}

/// Checks the message about output that can't be read.
#[track_caller]
fn assert_missing_output(run: TestCommand) {
    let result = run.wait().expect(3);
    assert_eq!(result.stdout, "1\n");
    let expected = "the task's stdout (from byte 2) could not be read";
    assert!(result.stderr.contains(expected), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn missing_output_is_reported_if_the_agent_hangs() {
    needs!();
    let (cluster, proxies) = start_behind_proxies();
    let go = cluster.path("go");
    let run = start_printing_task(&cluster, &go);
    proxies.iter().for_each(Proxy::stall);
    std::fs::write(&go, "").unwrap();
    wait_for_failed_task(&cluster);
    // Other clients are served meanwhile.
    assert_works(&mut cluster.scheduler(), "meanwhile");
    assert_missing_output(run);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn missing_output_is_reported_if_the_agent_is_killed() {
    needs!();
    let (mut cluster, proxies) = start_behind_proxies();
    let go = cluster.path("go");
    let run = start_printing_task(&cluster, &go);
    proxies.iter().for_each(Proxy::stall);
    std::fs::write(&go, "").unwrap();
    wait_for_failed_task(&cluster);
    cluster.kill_agent();
    drop(proxies);
    assert_missing_output(run);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn output_is_complete_after_an_agent_pause_or_restart() {
    needs!();
    let (mut cluster, _lines) = start_behind_proxies();
    let go = cluster.path("go");
    let run = start_printing_task(&cluster, &go);
    cluster.agent_process().signal(Signal::STOP);
    std::fs::write(&go, "").unwrap();
    // It requests the output repeatedly, without a response.
    eventually("the task has printed all", || {
        let frameworks = cluster.state("/state")["frameworks"].as_array()?.clone();
        let framework = frameworks.iter().find(|f| f["tasks"].as_array().is_some_and(|t| !t.is_empty()))?;
        let (id, task) = (framework["id"].as_str()?, framework["tasks"][0]["id"].as_str()?);
        let written = std::fs::read_to_string(cluster.sandbox(id, task).join("stdout")).ok()?;
        (written.lines().count() == LINES).then_some(())
    });
    cluster.agent_process().signal(Signal::CONT);
    let result = run.wait().expect(3);
    assert!(result.stdout == expected_output(), "{} bytes", result.stdout.len());
    let go = cluster.path("go-again");
    let run = start_printing_task(&cluster, &go);
    cluster.kill_agent();
    std::fs::write(&go, "").unwrap();
    cluster.start_agent();
    let result = run.wait().expect(3);
    assert!(result.stdout == expected_output(), "{} bytes", result.stdout.len());
    get(cluster.agent(), "/health").expect(200);
    assert_no_panic(&cluster);
}
