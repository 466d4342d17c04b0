//! Several masters with a real ensemble: one leads, and tasks keep running whatever happens to it.

use std::collections::BTreeSet;
use std::time::Duration;

use integration::client::{Request, get};
use integration::leftovers::processes_with;
use integration::task::{framework, program, shell, task};
use integration::{Cluster, Ensemble, Masters, Options, OrFail, Scheduler, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

/// An agent that quickly reregisters when a new master leads.
fn agent(masters: &Masters) -> Cluster {
    masters.agent(Options::default())
}

/// Starts a long-running task and returns its processes.
fn start_sleeper(scheduler: &mut Scheduler, name: &str) -> BTreeSet<(u32, u64)> {
    scheduler.start(|offer| task(name, offer, program(&["sleep", "1000"])));
    scheduler.wait_for(name, "TASK_RUNNING");
    let found = processes(scheduler, name);
    assert!(!found.is_empty(), "{name} has no process");
    found
}

fn processes(scheduler: &Scheduler, task: &str) -> BTreeSet<(u32, u64)> {
    let framework_processes = processes_with(&format!("MESOS_FRAMEWORK_ID={}", scheduler.id()));
    processes_with(&format!("MESOS_EXECUTOR_ID={task}")).intersection(&framework_processes).copied().collect()
}

/// Follows the leadership to a master: waits until the agent is registered there, and subscribes the scheduler.
fn follow(masters: &Masters, cluster: &mut Cluster, scheduler: &mut Scheduler, leader: u16) {
    cluster.options().leader_address = Some(masters.address(leader));
    scheduler.move_to(masters.address(leader));
    cluster.agent_id();
}

/// The task's state that the master reports in a reconciliation.
fn reconcile(scheduler: &mut Scheduler, agent: &str, task: &str) -> String {
    let tasks = json!([{"task_id": {"value": task}, "agent_id": {"value": agent}}]);
    scheduler.send(json!({"type": "RECONCILE", "reconcile": {"tasks": tasks}}));
    scheduler.wait("an answer", |event| {
        let status = &event["update"]["status"];
        (status["reason"] == "REASON_RECONCILIATION" && status["task_id"]["value"] == task)
            .then(|| status["state"].as_str().unwrap_or_default().to_owned())
    })
}

#[test]
#[ignore = "needs root"]
fn a_standby_master_redirects_clients_to_the_leader() {
    needs!("java");
    let masters = Masters::start(2, &["--hostname=m.example"]);
    let leader = masters.leader();
    let standby = masters.address(1 - leader);
    let location = format!("//m.example:{}", masters.address(leader).port());
    for (path, expected) in
        [("/state?jsonp=x", "/state?jsonp=x"), ("/master/slaves", "/master/slaves"), ("/redirect", "")]
    {
        let expected = format!("{location}{expected}");
        // Mesos: 307 with a location that keeps the client's protocol.
        let reply = eventually("the leader is known to the other", || {
            Some(get(standby, path)).filter(|reply| reply.status == 307)
        });
        assert_eq!(reply.header("location"), Some(expected.as_str()), "{path}");
    }
    let call = json!({"type": "GET_STATE"});
    assert_eq!(Request::post("/api/v1", &call).send(standby).unwrap().status, 307);
    let subscribe = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": framework()}});
    assert_eq!(Request::post("/api/v1/scheduler", &subscribe).send(standby).unwrap().status, 307);
    for path in ["/health", "/flags", "/version", "/metrics/snapshot"] {
        assert_eq!(get(standby, path).status, 200, "{path}");
    }
    assert_eq!(get(standby, "/metrics/snapshot").json()["master/elected"], 0.0);
    let state = get(masters.address(leader), "/state").json();
    assert_eq!(state["leader"], format!("master@{}", masters.address(leader)));
}

#[test]
#[ignore = "needs root"]
fn tasks_keep_running_when_the_leader_is_killed() {
    needs!("java");
    let mut masters = Masters::start(3, &[]);
    let mut cluster = agent(&masters);
    let mut scheduler = cluster.scheduler();
    let agent_id = cluster.agent_id();
    let first = start_sleeper(&mut scheduler, "first");
    let mut names = vec!["first".to_owned()];
    for round in 0..3 {
        let leader = masters.leader();
        masters.kill(leader);
        let next = masters.successor(leader);
        follow(&masters, &mut cluster, &mut scheduler, next);
        assert_eq!(cluster.agent_id(), agent_id, "the agent keeps its id");
        for name in &names {
            assert_eq!(reconcile(&mut scheduler, &agent_id, name), "TASK_RUNNING");
        }
        // The new leader also launches tasks.
        let name = format!("later{round}");
        start_sleeper(&mut scheduler, &name);
        names.push(name);
        masters.resume(leader);
    }
    assert_eq!(processes(&scheduler, "first"), first, "the same processes");
    for name in &names {
        scheduler.kill(name);
        assert_eq!(scheduler.wait_for_end(name)["state"], "TASK_KILLED");
    }
    for name in &names {
        let ends = scheduler.states(name).iter().filter(|state| *state == "TASK_KILLED").count();
        assert_eq!(ends, 1, "{:?}", scheduler.states(name));
    }
}

#[test]
#[ignore = "needs root"]
fn leader_paused_past_its_session_timeout_steps_down() {
    needs!("java");
    let masters = Masters::start(2, &[]);
    let mut cluster = agent(&masters);
    let mut scheduler = cluster.scheduler();
    let agent_id = cluster.agent_id();
    start_sleeper(&mut scheduler, "goes-on");
    let old = masters.leader();
    masters.signal(old, Signal::STOP);
    let new = masters.successor(old);
    follow(&masters, &mut cluster, &mut scheduler, new);
    masters.signal(old, Signal::CONT);
    // The old leader notices by itself that it was deposed, discards its state, and redirects clients to the new one.
    eventually("the old leader stands by", || {
        (get(masters.address(old), "/state").status == 307).then_some(())
    });
    let log = std::fs::read_to_string(masters.log(old)).unwrap();
    assert!(log.contains("this master stopped leading"), "{log}");
    assert_eq!(reconcile(&mut scheduler, &agent_id, "goes-on"), "TASK_RUNNING");
    start_sleeper(&mut scheduler, "of-the-new");
    // It can lead again, with a new epoch.
    masters.signal(new, Signal::STOP);
    let again = masters.successor(new);
    assert_eq!(again, old);
    follow(&masters, &mut cluster, &mut scheduler, again);
    masters.signal(new, Signal::CONT);
    for name in ["goes-on", "of-the-new"] {
        assert_eq!(reconcile(&mut scheduler, &agent_id, name), "TASK_RUNNING");
    }
    assert!(epochs(&masters, old).last() > epochs(&masters, new).last());
}

/// The epochs under which a master led, from its log.
fn epochs(masters: &Masters, master: u16) -> Vec<u64> {
    let log = std::fs::read_to_string(masters.log(master)).or_fail("its log");
    let count = log.lines().filter(|line| line.contains(" leading epoch="));
    count.filter_map(|line| line.split("epoch=").nth(1)?.split(' ').next()?.parse().ok()).collect()
}

#[test]
#[ignore = "needs root"]
fn the_next_leader_knows_the_agents_in_the_registry() {
    needs!("java");
    let mut masters = Masters::start(2, &[]);
    let mut gone = agent(&masters);
    let gone_id = gone.agent_id();
    let leader = masters.leader();
    let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": {"value": gone_id}}});
    assert_eq!(Request::post("/api/v1", &call).send(masters.address(leader)).unwrap().status, 200);
    let remaining = agent(&masters);
    let remaining_id = remaining.agent_id();
    masters.kill(leader);
    let next = masters.successor(leader);
    eventually("the other agent is back", || {
        let slaves = get(masters.address(next), "/slaves").json();
        let all = slaves["slaves"].as_array()?;
        all.iter().any(|agent| agent["id"] == remaining_id.as_str() && agent["active"] == true).then_some(())
    });
    let mut scheduler = Scheduler::subscribe(masters.address(next), framework());
    assert_eq!(reconcile(&mut scheduler, &gone_id, "any"), "TASK_GONE_BY_OPERATOR");
    assert_eq!(reconcile(&mut scheduler, &remaining_id, "any"), "TASK_GONE");
    gone.agent_process().wait();
}

#[test]
#[ignore = "needs root"]
fn the_registry_is_exported_and_imported() {
    needs!("java");
    let mut masters = Masters::start(2, &[]);
    let cluster = agent(&masters);
    let agent_id = cluster.agent_id();
    let (zk, file) = (format!("--zk={}", masters.url()), cluster.path("registry.json"));
    let exported = cluster.tepui(&["registry", "export", &zk]).wait().expect(0).stdout;
    let registry: Value = serde_json::from_str(&exported).unwrap();
    assert_eq!(registry["admitted"][0]["id"]["value"], agent_id.as_str(), "{exported}");
    std::fs::write(&file, &exported).unwrap();
    let file = file.to_string_lossy().into_owned();
    let refused = cluster.tepui(&["registry", "import", &zk, "--force", &file]).wait().expect(1);
    assert!(refused.stderr.contains("masters are running with"), "{}", refused.stderr);
    for master in 0..2 {
        masters.signal(master, Signal::TERM);
        masters.wait(master);
    }
    let refused = cluster.tepui(&["registry", "import", &zk, &file]).wait().expect(1);
    assert!(refused.stderr.contains("--force"), "{}", refused.stderr);
    // The registry is moved from the ensemble into a single master's file, and back.
    let work_dir = format!("--work_dir={}", cluster.path("moved").display());
    let into_file = cluster.tepui(&["registry", "import", &work_dir, &file]).wait().expect(0);
    assert!(into_file.stdout.contains("a registry of 1 agents"), "{}", into_file.stdout);
    let again = cluster.tepui(&["registry", "export", &work_dir]).wait().expect(0).stdout;
    let again: Value = serde_json::from_str(&again).unwrap();
    assert_eq!(again["admitted"], registry["admitted"]);
    cluster.tepui(&["registry", "import", &zk, "--force", &file]).wait().expect(0);
    // The next leader knows the agent, which reregisters with its id.
    masters.resume(0);
    masters.leader();
    eventually("the agent is back", || {
        let slaves = get(masters.address(0), "/slaves").json();
        slaves["slaves"].as_array()?.iter().any(|agent| agent["id"] == agent_id.as_str()).then_some(())
    });
    let nothing = cluster.tepui(&["registry", "export", "--work_dir=/nowhere/at/all"]).wait().expect(1);
    assert!(nothing.stderr.contains("no registry at /nowhere/at/all"), "{}", nothing.stderr);
    cluster.tepui(&["registry", "export"]).wait().expect(2);
}

#[test]
#[ignore = "needs root"]
fn tasks_keep_running_while_the_ensemble_has_no_quorum() {
    needs!("java");
    let mut masters = Masters::start_with(2, Ensemble::start(3));
    let mut cluster = agent(&masters);
    let mut scheduler = cluster.scheduler();
    let agent_id = cluster.agent_id();
    let before = start_sleeper(&mut scheduler, "goes-on");
    let get_status =
        |master: u16| Request::new("GET", "/state").send(masters.address(master)).map(|reply| reply.status);
    for server in 0..2 {
        masters.ensemble.signal(server, Signal::STOP);
    }
    // Without a majority no master may lead, and the masters report that.
    eventually("no master leads", || {
        (0..2).all(|master| get_status(master).is_ok_and(|status| status == 503)).then_some(())
    });
    assert_eq!(processes(&scheduler, "goes-on"), before);
    for server in 0..2 {
        masters.ensemble.signal(server, Signal::CONT);
    }
    masters.ensemble.ensure_available();
    let leader = masters.leader();
    follow(&masters, &mut cluster, &mut scheduler, leader);
    assert_eq!(reconcile(&mut scheduler, &agent_id, "goes-on"), "TASK_RUNNING");
    assert_eq!(processes(&scheduler, "goes-on"), before);
    assert_eq!(cluster.agent_id(), agent_id);
}

#[test]
#[ignore = "needs root"]
fn commands_find_the_leader_in_the_ensemble_and_follow_the_next_one() {
    needs!("java");
    let mut masters = Masters::start(2, &[]);
    let mut cluster = agent(&masters);
    let leader = masters.leader();
    let run = cluster.cli(&["run", "--name=long", "--", "sh", "-c", "echo up; sleep 6; exit 7"]);
    eventually("the task's output", || run.stdout().contains("up").then_some(()));
    // A master that exits normally hands over at once.
    masters.signal(leader, Signal::TERM);
    masters.wait(leader);
    let next = masters.successor(leader);
    cluster.options().leader_address = Some(masters.address(next));
    cluster.agent_id();
    let listed = cluster.cli(&["task", "list"]).wait().expect(0);
    assert!(listed.stdout.contains("long"), "{listed:?}");
    run.wait().expect(7);
    let agents = cluster.cli(&["agents", "list", "--json"]).wait().expect(0);
    let agents: Value = serde_json::from_str(&agents.stdout).unwrap();
    assert_eq!(agents["slaves"].as_array().map(Vec::len), Some(1));
    masters.kill(next);
    // At first the ensemble still names the killed master.
    eventually("no master leads", || {
        let result = cluster.cli(&["agents", "list"]).wait().expect(1);
        result.stderr.contains("has no leading master").then_some(())
    });
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn no_task_is_lost_in_many_changes_of_the_leader() {
        needs!("java");
        let masters = Masters::start(2, &[]);
        let mut cluster = agent(&masters);
        let mut scheduler = cluster.scheduler();
        let agent_id = cluster.agent_id();
        let before = start_sleeper(&mut scheduler, "goes-on");
        // The ensemble ends one session after another, and a master leads again each time.
        let terms: usize = std::env::var("TERMS").ok().and_then(|text| text.parse().ok()).unwrap_or(5);
        for term in 0..terms {
            let old = masters.leader();
            masters.signal(old, Signal::STOP);
            let new = masters.successor(old);
            masters.signal(old, Signal::CONT);
            follow(&masters, &mut cluster, &mut scheduler, new);
            scheduler.start(|offer| task(&format!("short{term}"), offer, shell("exit 0")));
            assert_eq!(scheduler.wait_for_end(&format!("short{term}"))["state"], "TASK_FINISHED");
        }
        assert_eq!(reconcile(&mut scheduler, &agent_id, "goes-on"), "TASK_RUNNING");
        assert_eq!(processes(&scheduler, "goes-on"), before);
        // An agent learns of a new leader as early as the master itself does, and the master lets it wait until it has read
        // the registry.
        let refused = cluster.agent_process().log().matches("this master is not leading").count();
        assert!(refused < terms, "{refused} refusals in {terms} terms");
        let mut all = [epochs(&masters, 0), epochs(&masters, 1)].concat();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "two leaders with one epoch");
        scheduler.assert_no_events(Duration::from_millis(200));
    }
}
