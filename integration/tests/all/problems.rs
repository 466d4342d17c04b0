//! How operators see problems: agents with a full disk, stopped and lost agents, and the reasons why tasks ended.

use integration::client::Request;
use integration::task::{shell, task};
use integration::{Cluster, Options, eventually, needs};
use rustix::process::Signal;
use serde_json::Value;

use super::authentication::{file, login, send_request};

/// The problem of the only agent, once all pages and `tepui agents list` show the same text.
fn problem(cluster: &Cluster, agents: &str) -> Option<String> {
    let text = |page: &Value| page["problem"].as_str().map(str::to_owned);
    // There is no list until a new master leads.
    let slaves =
        Request::new("GET", "/slaves").send(cluster.master()).ok().filter(|r| r.status == 200)?.json();
    let problem = text(&slaves[agents][0])?;
    let overview = text(&cluster.state("/overview/agents")["agents"][0])?;
    let listed = cluster.cli(&["agents", "list"]).wait().expect(0).stdout;
    let is_listed = listed.contains(&problem) && listed.contains(&cluster.agent().to_string());
    (overview == problem && is_listed).then_some(problem)
}

/// Whether the only agent is registered and has no problem.
fn is_healthy(cluster: &Cluster) -> Option<()> {
    let agent = cluster.state("/slaves")["slaves"][0].clone();
    (agent["active"] == true && agent.get("problem").is_none()).then_some(())
}

fn log(cluster: &Cluster, name: &str) -> String {
    std::fs::read_to_string(cluster.path(name)).unwrap_or_default()
}

#[test]
#[ignore = "needs root"]
fn an_agent_with_a_full_disk_takes_no_new_tasks_and_keeps_its_own() {
    needs!("nsenter", "unshare");
    let options = Options { disk_mb: Some(16), ..Options::default() };
    let cluster = Cluster::start_with(options.agent("--min_free_disk=5%,1GB"));
    let mut scheduler = cluster.scheduler();
    let go = cluster.path("go");
    let line = format!("until test -e {}; do sleep 0.05; done; exit 3", go.display());
    scheduler.start(|offer| task("runs", offer, shell(&line)));
    scheduler.wait_for("runs", "TASK_RUNNING");

    cluster.disk().leave_pages(0);
    let full = eventually("the master knows of the full disk", || problem(&cluster, "slaves"));
    let work_dir = cluster.work_dir().display().to_string();
    assert!(full.contains(&work_dir) && full.contains("(--work_dir) is full"), "{full}");
    assert_eq!(cluster.agent_state("/state")["problem"], full.as_str());
    assert_eq!(cluster.state("/overview")["away"][0]["problem"], full.as_str());
    let metrics = cluster.agent_state("/metrics/snapshot");
    assert_eq!(metrics["tepui/agent/has_problem"].as_f64(), Some(1.0));
    eventually("offers are rescinded", || {
        let agent = &cluster.state("/slaves")["slaves"][0];
        (agent["offered_resources"]["cpus"].as_f64() == Some(0.0)).then_some(())
    });
    // The end of a running task is still reported.
    std::fs::write(&go, "").unwrap();
    assert_eq!(scheduler.wait_for_end("runs")["state"], "TASK_FAILED");

    cluster.disk().remove_limits();
    scheduler.start(|offer| task("next", offer, shell("true")));
    assert_eq!(scheduler.wait_for_end("next")["state"], "TASK_FINISHED");
    is_healthy(&cluster).expect("the master knows of no problem");
    let agent = log(&cluster, "agent.log");
    let count = |text: &str| agent.matches(text).count();
    assert_eq!((count("takes no new tasks"), count("takes new tasks again")), (1, 1), "{agent}");
}

#[test]
#[ignore = "needs root"]
fn silent_and_lost_agents_are_shown() {
    needs!();
    let mut cluster = Cluster::start();
    cluster.agent_process().signal(Signal::STOP);
    let silent = eventually("the agent is shown as silent", || problem(&cluster, "slaves"));
    assert!(silent.starts_with("no answer since 2"), "{silent}");
    assert_eq!(cluster.state("/slaves")["slaves"][0]["active"], true, "it is not lost yet");
    cluster.agent_process().signal(Signal::CONT);
    eventually("it answers again", || is_healthy(&cluster));

    let id = cluster.agent_id();
    cluster.kill_agent();
    cluster.kill_master();
    cluster.options().master = Options::default().short_ping_timeout().master;
    cluster.start_master();
    cluster.start_agent();
    assert_eq!(cluster.agent_id(), id);
    cluster.kill_agent();
    let lost = eventually("the lost agent is listed", || problem(&cluster, "lost_slaves"));
    assert!(lost.starts_with("lost since 2"), "{lost}");
    let address = cluster.agent().to_string();
    let master = log(&cluster, "master.log");
    let marked = master.lines().find(|line| line.contains("marking it unreachable")).unwrap_or_default();
    assert!(marked.contains(&id) && marked.contains(&address), "{master}");
    // A new leader knows the agent from the registry.
    cluster.kill_master();
    cluster.start_master();
    eventually("it is still listed", || (problem(&cluster, "lost_slaves")? == lost).then_some(()));
    let found = &cluster.state("/overview/agents?state=unreachable")["agents"][0];
    assert_eq!((found["id"].as_str(), found["address"].as_str()), (Some(&*id), Some(&*address)));
}

#[test]
#[ignore = "needs root"]
fn logs_record_task_exit_reasons_and_who_made_each_change() {
    needs!();
    let mut cluster = Cluster::empty(Options::default());
    let logins = file(&cluster, "logins", "ops hush\n");
    cluster.options().master =
        vec![format!("--credentials={}", logins.display()), "--authenticate_http_readwrite".to_owned()];
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("fails", offer, shell("exit 3")));
    scheduler.wait_for_end("fails");
    scheduler.start(|offer| task("killed", offer, shell("exec sleep 1000")));
    scheduler.wait_for("killed", "TASK_RUNNING");
    scheduler.kill("killed");
    scheduler.wait_for_end("killed");
    let framework = scheduler.id().to_owned();
    for name in ["master.log", "agent.log"] {
        let log = log(&cluster, name);
        let ends = |task: &str, expected: &[&str]| {
            let line = log.lines().find(|line| line.contains("task ended") && line.contains(task));
            let line = line.unwrap_or_else(|| panic!("{name} has no end of {task}:\n{log}"));
            assert!(expected.iter().all(|word| line.contains(word)), "{line}");
        };
        ends("fails", &["Command exited with status 3", "TASK_FAILED", &framework]);
        ends("killed", &["killed by scheduler 'integration'", "TASK_KILLED"]);
    }
    let ops = login("ops", "hush");
    let request = Request::new("POST", "/teardown").header("Authorization", &ops);
    request.body(format!("frameworkId={framework}")).send(cluster.master()).unwrap().expect(200);
    assert_eq!(send_request(cluster.master(), "GET", "/health", None).status, 200);
    let master = log(&cluster, "master.log");
    let removed = master.lines().find(|line| line.contains("framework removed")).unwrap_or_default();
    assert!(removed.contains("torn down by ops at 127.") && removed.contains(&framework), "{master}");

    // The end of a detached task is logged, although no scheduler acknowledges its updates.
    let credential = format!("--credential={}", logins.display());
    let started = cluster.run(&[&credential, "-d", "--name=quiet", "--", "sleep", "1000"]).expect(0);
    cluster.cli(&["task", "kill", &credential, started.stdout.trim()]).wait().expect(0);
    eventually("the master's log has the end", || {
        let log = log(&cluster, "master.log");
        log.lines().find(|line| line.contains("task ended") && line.contains("quiet")).map(|line| {
            assert!(line.contains("killed by ops at "), "{line}");
        })
    });
}
