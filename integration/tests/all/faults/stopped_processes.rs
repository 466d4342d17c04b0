//! Processes are stopped for longer than all timeouts, and continue afterwards.

use integration::client::get;
use integration::leftovers::descriptors;
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, eventually, needs};
use rustix::process::{Pid, Signal, kill_process};

use super::{assert_no_panic, assert_works, wait_for_running};

/// The keeper of the container whose task has this word in its command line.
#[track_caller]
fn keeper_of(cluster: &Cluster, word: &str) -> Pid {
    let parent = |pid: u32| -> Option<u32> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
    };
    let found = eventually(format!("the keeper of {word}"), || {
        let processes = cluster.scope().processes();
        let mut pid = processes.iter().find(|(_, line)| line.contains(word))?.0;
        // Walks up from the command, perhaps through a shell around it, to PID 1 of the container and then to its
        // keeper.
        loop {
            pid = parent(pid)?;
            let (_, line) = processes.iter().find(|(known, _)| *known == pid)?;
            if line.contains("supervise") {
                return Some(pid);
            }
        }
    });
    Pid::from_raw(found.cast_signed()).or_fail("the id of a process")
}

#[test]
#[ignore = "needs root"]
fn tasks_survive_a_paused_master() {
    needs!();
    let mut cluster = Cluster::start_with(Options::default().short_ping_timeout());
    let agent = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("survives", offer, shell("exec sleep 1000")));
    scheduler.wait_for("survives", "TASK_RUNNING");
    scheduler.start(|offer| task("ends-meanwhile", offer, shell("sleep 1; exit 5")));
    scheduler.wait_for("ends-meanwhile", "TASK_RUNNING");
    cluster.master_process().signal(Signal::STOP);
    let log = cluster.path("agent.log");
    eventually("the agent notices", || {
        std::fs::read_to_string(&log).ok()?.contains("No ping from the master").then_some(())
    });
    // The agent responds to requests while it has no master.
    assert!(cluster.agent_state("/state")["frameworks"].is_array());
    cluster.master_process().signal(Signal::CONT);
    let end = scheduler.wait_for_end("ends-meanwhile");
    assert_eq!(
        (end["state"].as_str(), scheduler.count_ends("ends-meanwhile")),
        (Some("TASK_FAILED"), 1),
        "{end}"
    );
    assert_eq!(cluster.agent_id(), agent);
    assert_works(&mut scheduler, "after");
    scheduler.kill("survives");
    assert_eq!(scheduler.wait_for_end("survives")["state"], "TASK_KILLED");
    assert_eq!(scheduler.count_ends("survives"), 1);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn paused_scheduler_does_not_block_others() {
    needs!();
    let cluster = Cluster::start();
    let go = cluster.path("go");
    let line = format!("until test -e {}; do sleep 0.05; done; echo all of it", go.display());
    let run = cluster.cli(&["run", "--command", &line]);
    wait_for_running(&cluster);
    run.signal(Signal::STOP);
    std::fs::write(&go, "").unwrap();
    // Others are served as if the stopped process didn't exist.
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "other");
    eventually("its task has ended", || {
        let frameworks = cluster.state("/state")["frameworks"].as_array()?.clone();
        let task = frameworks.iter().find_map(|f| f["tasks"].as_array()?.first().cloned())?;
        (task["state"] == "TASK_FINISHED").then_some(())
    });
    run.signal(Signal::CONT);
    let result = run.wait().expect(0);
    assert!(result.stdout.contains("all of it"), "{result:?}");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn paused_keeper_does_not_block_other_tasks() {
    needs!();
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let before = cluster.inventory();
    let seconds = ["11111", "22222", "33333"];
    for id in seconds {
        scheduler.start(|offer| task(id, offer, shell(&format!("exec sleep {id}"))));
        scheduler.wait_for(id, "TASK_RUNNING");
    }
    let keepers = seconds.map(|id| keeper_of(&cluster, id));
    for keeper in keepers {
        kill_process(keeper, Signal::STOP).unwrap();
    }
    // Requests for the usage of a stopped keeper's container are answered, however many there are, and nothing
    // accumulates.
    let agent = cluster.agent_process().pid();
    let open = descriptors(agent);
    for path in ["/monitor/statistics", "/containers", "/monitor/statistics", "/containers", "/metrics"] {
        get(cluster.agent(), path).expect(200);
    }
    eventually("descriptors are closed", || (descriptors(agent) <= open + 3).then_some(()));
    // A kill waits for its own keeper, but doesn't block others.
    scheduler.kill(seconds[0]);
    assert_works(&mut scheduler, "meanwhile");
    assert_eq!(scheduler.count_ends(seconds[0]), 0);
    kill_process(keepers[0], Signal::CONT).unwrap();
    assert_eq!(scheduler.wait_for_end(seconds[0])["state"], "TASK_KILLED");
    // After a restart the agent continues with the other containers, and serves requests without waiting for the
    // stopped keeper.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut scheduler, "after-restart");
    for (id, keeper) in seconds.iter().zip(keepers).skip(1) {
        scheduler.kill(id);
        kill_process(keeper, Signal::CONT).unwrap();
        assert_eq!(scheduler.wait_for_end(id)["state"], "TASK_KILLED");
        assert_eq!(scheduler.count_ends(id), 1);
    }
    assert_works(&mut scheduler, "after");
    cluster.assert_nothing_left(&before);
    assert_no_panic(&cluster);
}

/// The agent waits a second for each stopped keeper, so asking them in turn would outlast the request's timeout.
#[test]
#[ignore = "needs root"]
fn stopped_keepers_are_asked_for_their_usage_in_parallel() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let ids: Vec<String> = (77_700..77_736).map(|seconds| seconds.to_string()).collect();
    let offer = scheduler.offer();
    scheduler
        .launch(&offer, ids.iter().map(|id| task(id, &offer, shell(&format!("exec sleep {id}")))).collect());
    for id in &ids {
        scheduler.wait_for_running(id);
    }
    let keepers: Vec<Pid> = ids.iter().map(|id| keeper_of(&cluster, &format!("sleep {id}"))).collect();
    keepers.iter().for_each(|keeper| kill_process(*keeper, Signal::STOP).unwrap());
    for path in ["/containers", "/metrics"] {
        get(cluster.agent(), path).expect(200);
    }
    keepers.iter().for_each(|keeper| kill_process(*keeper, Signal::CONT).unwrap());
}
