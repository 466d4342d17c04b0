//! `tepui run` and the schedulers lose their master: they report that, keep their timeouts, and don't wait for ever.

use integration::client::get;
use integration::{Chronos, Cluster, Marathon, Proxy, TestCommand, eventually, needs};
use rustix::process::Signal;
use serde_json::json;

/// Starts a task, then kills the cluster's master.
fn run_without_master(flags: &[&str]) -> (Cluster, TestCommand) {
    let mut cluster = Cluster::start();
    let arguments = [&["run", "--name=alone", "--command", "echo up; exec sleep 1000"], flags].concat();
    let run = cluster.cli(&arguments);
    eventually("it runs", || (run.stdout() == "up\n").then_some(()));
    cluster.kill_master();
    let lost = format!("lost the master at {}", cluster.master());
    eventually("it reports the loss", || run.stderr().contains(&lost).then_some(()));
    (cluster, run)
}

/// Follows the advice in the last line about a task that was left running: the commands in it end the task.
#[track_caller]
fn end_task_as_advised(cluster: &mut Cluster, stderr: &str) {
    let advice: Vec<&str> = stderr.lines().last().unwrap_or_default().split('`').collect();
    let [message, list, _, kill, _] = advice[..] else { panic!("no advice in: {stderr}") };
    assert!(message.contains(&format!("no master at {} for", cluster.master())), "{message}");
    assert!(message.contains("may still run"), "{message}");
    cluster.start_master();
    cluster.agent_id();
    let run_advised = |proxy: &str| {
        let arguments: Vec<&str> = proxy.split(' ').skip(1).collect();
        cluster.tepui(&arguments).wait().expect(0).stdout
    };
    assert!(run_advised(list).contains("TASK_RUNNING"), "{list}");
    run_advised(kill);
    eventually("the task has ended", || {
        let processes = cluster.scope().processes();
        processes.iter().all(|(_, proxy)| !proxy.contains("sleep 1000")).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn run_gives_up_on_a_master_that_stays_down() {
    needs!();
    let (mut cluster, run) = run_without_master(&["--reconnect_timeout=9secs"]);
    let result = run.wait().expect(1);
    assert!(result.stderr.contains("trying again for 9 s"), "{}", result.stderr);
    // Meanwhile it reports how long the master has been missing, and why.
    let advice = result.stderr.lines().find(|proxy| proxy.ends_with("still trying"));
    let advice = advice.unwrap_or_else(|| panic!("no word in between: {}", result.stderr));
    let rest = advice.split_once(&format!("no master at {} for ", cluster.master())).map(|(_, rest)| rest);
    let seconds = rest.and_then(|rest| rest.split_once(" s (")?.0.parse::<u64>().ok());
    assert!(seconds.is_some_and(|seconds| seconds >= 5), "{advice}");
    end_task_as_advised(&mut cluster, &result.stderr);
}

/// After the failover timeout a running master would have ended the task, so there is nothing left to wait for.
#[test]
#[ignore = "needs root"]
fn run_waits_for_a_master_until_the_failover_timeout() {
    needs!();
    let (_cluster, run) = run_without_master(&["--failover_timeout=1secs"]);
    let result = run.wait().expect(1);
    assert!(result.stderr.contains("trying again for 1 s"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn a_run_without_its_master_can_be_interrupted() {
    needs!();
    // After the first interrupt, the master has a moment to come back and kill the task.
    let (mut cluster, run) = run_without_master(&[]);
    run.signal(Signal::INT);
    let result = run.wait().expect(130);
    assert!(result.stderr.contains("interrupt again to leave the task running"), "{}", result.stderr);
    end_task_as_advised(&mut cluster, &result.stderr);
    // After the second interrupt, the command ends at once.
    let (mut cluster, run) = run_without_master(&["--quiet=false"]);
    run.signal(Signal::TERM);
    eventually("it reports the first signal", || run.stderr().contains("interrupt again").then_some(()));
    run.signal(Signal::INT);
    let result = run.wait().expect(130);
    end_task_as_advised(&mut cluster, &result.stderr);
}

#[test]
#[ignore = "needs root"]
fn interrupted_task_is_killed_once_the_master_returns() {
    needs!();
    let (mut cluster, run) = run_without_master(&[]);
    run.signal(Signal::INT);
    cluster.start_master();
    let result = run.wait().expect(130);
    assert!(result.stderr.contains("connected to the master again after"), "{}", result.stderr);
    eventually("the task has ended", || {
        let processes = cluster.scope().processes();
        processes.iter().all(|(_, proxy)| !proxy.contains("sleep 1000")).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn kill_after_expires_without_a_master() {
    needs!();
    // The task must start and the master must be killed within this time.
    let kill_after = format!("--kill_after={}secs", testkit::timeout_secs(8).as_secs());
    let (mut cluster, run) = run_without_master(&[&kill_after]);
    let passed = "--kill_after has passed; the task is killed as soon as the master answers";
    eventually("it has passed", || run.stderr().contains(passed).then_some(()));
    cluster.start_master();
    run.wait().expect(1);
    eventually("its framework is gone", || {
        (cluster.state("/state")["frameworks"] == serde_json::json!([])).then_some(())
    });
}

/// The master responds, but the task's agent doesn't.
#[test]
#[ignore = "needs root"]
fn run_stops_waiting_for_a_kill_when_the_agent_is_down() {
    needs!();
    let mut cluster = Cluster::start();
    let run = cluster.cli(&["run", "--kill_grace=1secs", "--command", "echo up; exec sleep 1000"]);
    eventually("it runs", || (run.stdout() == "up\n").then_some(()));
    cluster.kill_agent();
    run.signal(Signal::TERM);
    let result = run.wait().expect(143);
    assert!(result.stderr.contains("the task may still run until the agent reconnects"), "{}", result.stderr);
    // The master has ended the framework, and informs the agent.
    cluster.start_agent();
    eventually("the task has ended", || {
        let processes = cluster.scope().processes();
        processes.iter().all(|(_, proxy)| !proxy.contains("sleep 1000")).then_some(())
    });
}

/// Marathon and Chronos, commands and pages all show the same message.
#[test]
#[ignore = "needs root"]
fn schedulers_report_when_they_lost_the_master() {
    needs!();
    let mut cluster = Cluster::start();
    let proxy = Proxy::to(cluster.master());
    let master = [format!("--master={}", proxy.address())];
    let (marathon, chronos) = (Marathon::start(&cluster, &master), Chronos::start(&cluster, &master));
    let app = json!({"id": "/web", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16});
    marathon.send("POST", "/v2/apps", &app).expect(201);
    marathon.wait_running("web", 1);
    let problem =
        |at| get(at, "/v2/info?embed=problem").expect(200).json()["problem"].as_str().map(str::to_owned);
    let problems = || [problem(marathon.address()), problem(chronos.address())];
    eventually("both are connected", || (problems() == [None, None]).then_some(()));

    // All traffic stalls, but no connection ends.
    proxy.stall();
    let silent = eventually("both have noticed the stalled connection", || {
        let [marathon_problem, chronos_problem] = problems();
        Some([marathon_problem?, chronos_problem?])
    });
    assert!(silent.iter().all(|text| text.starts_with("no connection to the master since 20")), "{silent:?}");
    proxy.release();
    eventually("both are connected again", || (problems() == [None, None]).then_some(()));

    cluster.kill_master();
    proxy.cut();
    let since = eventually("the loss of the master", || {
        let sentence = problem(marathon.address())?;
        Some(sentence.split_once("Z: ")?.0.to_owned())
    });
    // Marathon's Python client fails on unknown keys.
    let info = get(marathon.address(), "/v2/info").expect(200).json();
    let shown = info["marathon_config"]["features"][0].as_str().unwrap_or_default();
    assert!(info.get("problem").is_none() && shown.starts_with(&since), "{info}");
    let marathon_flag = format!("--marathon={}", marathon.address());
    for command in [&["app", "list"][..], &["app", "show", "web"], &["app", "explain", "web"]] {
        let shown = cluster.tepui(&[command, &[&marathon_flag]].concat()).wait().expect(0);
        let shown = shown.stdout + &shown.stderr;
        assert!(shown.contains(&since), "{command:?}: {shown}");
    }
    let scale = ["app", "scale", "web", "2", "--timeout=2secs", &marathon_flag];
    let scaled = cluster.tepui(&scale).wait().expect(1).stderr;
    assert!(scaled.contains(&since), "{scaled}");
    let jobs = cluster.tepui(&["job", "list", &format!("--chronos={}", chronos.address())]).wait().expect(0);
    assert!(jobs.stderr.contains("no connection to the master since"), "{}", jobs.stderr);
    for page in ["/ui/apps", "/ui/app/web", "/ui/cluster"] {
        let page = get(marathon.address(), page).text();
        assert!(page.contains(&since), "{page}");
    }
    let metrics = get(marathon.address(), "/metrics/prometheus").expect(200).text();
    assert!(metrics.contains("marathon_master_connected_gauge 0"), "{metrics}");
}
