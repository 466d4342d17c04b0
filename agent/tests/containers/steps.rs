//! Failures at each step of a container's start, an agent killed at each step, and the cleanup after them.

use std::fs;
use std::path::PathBuf;
use std::process::Child;

use wire::{link, v1};

use crate::common::{eventually, framework, lines, task};
use crate::lifecycle::with_image;
use crate::undo_log::take_undone_steps;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("failed_launch_undoes_its_steps_in_reverse", |world| Box::pin(failures(world))),
    ("exit_undoes_all_steps_even_after_a_restart", |world| Box::pin(ends(world))),
    ("an_agent_killed_at_any_step_leaves_nothing", |world| Box::pin(killed(world))),
];

/// All steps, the last one first.
const ALL: [&str; 7] = ["launch", "network", "fetch", "volumes", "image", "isolation", "sandbox"];

fn kill(task: &str) -> link::KillTask {
    let (framework_id, task_id) = ("F".to_owned(), task.to_owned());
    link::KillTask { framework_id, task_id, grace_period_seconds: Some(0.0), ..Default::default() }
}

async fn failures(world: &mut World) {
    world.start().await;
    let image = world.image();
    let task_with = |id: &str, change: fn(&mut v1::ContainerInfo)| {
        let mut task = with_image(task(id, "true"), &image);
        change(task.container.as_mut().unwrap());
        task
    };
    let volumes = task_with("volumes", |container| container.volumes = vec![v1::Volume::default()]);
    let host = task_with("host", |container| {
        let volume = v1::Volume { host_path: Some("/etc".to_owned()), ..Default::default() };
        container.volumes = vec![v1::Volume { container_path: "/data".to_owned(), ..volume }];
    });
    let network = task_with("network", |container| {
        let web = v1::NetworkInfo { name: Some("web".to_owned()), ..Default::default() };
        container.network_infos = vec![web.clone(), web];
    });
    let mut user = with_image(task("user", "true"), &image);
    user.command.as_mut().unwrap().user = Some("nobody-there".to_owned());
    // A file blocks the directory of this task's sandbox.
    let executors = world.path("work/slaves/A-S0/frameworks/F/executors");
    fs::create_dir_all(&executors).unwrap();
    fs::write(executors.join("sandbox"), "").unwrap();
    let zero = with_image(task("zero", "echo \0"), &image);
    for (task, words, expected) in [
        // Refused before the first step.
        (volumes, "Exactly one of 'host_path'", &ALL[7..]),
        (network, "only one interface in network 'web'", &ALL[7..]),
        (with_image(task("sandbox", "true"), &image), "make the sandbox", &ALL[6..]),
        (with_image(task("image", "true"), "oci:/does/not/exist"), "/does/not/exist", &ALL[4..]),
        (host, "--host_path_volume_dirs", &ALL[3..]),
        // The runtime refuses the first one at once; the second one fails in the keeper.
        (zero, "NUL byte", &ALL[..]),
        (user, "nobody-there", &ALL[..]),
    ] {
        let id = task.task_id.value.clone();
        take_undone_steps();
        world.master.run(&framework("F", true), task).await;
        let updates = lines(&world.master.until_end().await);
        assert!(updates.last().unwrap().contains(words), "{id}: {updates:?}");
        // Once the end is on disk, the logic requests a complete cleanup, as for every task.
        let all = undone_up_to(expected.len() + ALL.len()).await;
        assert_eq!(all, [expected, &ALL].concat(), "{id}");
    }
    fs::remove_file(executors.join("sandbox")).unwrap();
}

async fn ends(world: &mut World) {
    world.start().await;
    let image = world.image();
    for restarted in [false, true] {
        world.master.run(&framework("F", true), with_image(task("t", "sleep 1000"), &image)).await;
        while world.master.status().await.state() != v1::TaskState::TaskRunning {}
        if restarted {
            world.stop().await;
            world.start().await;
        }
        take_undone_steps();
        world.master.send(kill("t")).await;
        world.master.until_end().await;
        assert_eq!(undone_up_to(ALL.len()).await, ALL, "restarted: {restarted}");
    }
}

/// Waits until this many steps are undone, and returns their names.
async fn undone_up_to(count: usize) -> Vec<String> {
    let mut all = Vec::new();
    eventually("the steps are undone", async || {
        all.extend(take_undone_steps());
        all.len() >= count
    })
    .await;
    all
}

/// Whether the directory has entries.
fn filled(directory: PathBuf) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

/// Sends SIGKILL, and waits for the end.
fn end(mut agent: Child) {
    agent.kill().unwrap();
    agent.wait().unwrap();
}

async fn killed(world: &mut World) {
    let image = world.image();
    let sandboxes = |id: &str| format!("work/slaves/A-S0/frameworks/F/executors/{id}/runs");
    for (id, step) in ["sandbox", "image", "launch", "keeper", "command"].into_iter().enumerate() {
        let agent = world.start_process().await;
        let id = format!("t{id}");
        world.master.run(&framework("F", true), with_image(task(&id, "sleep 1000"), &image)).await;
        match step {
            "sandbox" => spin(|| filled(world.path(&sandboxes(&id)))),
            "image" => spin(|| filled(world.path("work/provisioner/containers"))),
            "launch" => spin(|| filled(world.path("run/containers"))),
            "keeper" => spin(|| {
                let mut directories =
                    fs::read_dir(world.path("run/containers")).into_iter().flatten().flatten();
                directories.any(|directory| directory.path().join("keeper.sock").exists())
            }),
            _ => while world.master.status().await.state() != v1::TaskState::TaskRunning {},
        }
        end(agent);
        world.start().await;
        world.master.send(kill(&id)).await;
        // The last status of an earlier task may be repeated.
        let last = loop {
            let last = world.master.until_end().await.pop().unwrap();
            if last.task_id.value == id {
                break lines(&[last]).remove(0);
            }
        };
        // Once it has a keeper, the container runs on without the agent, and is recovered.
        let lives = ["keeper", "command"].contains(&step);
        assert!(!lives || last.starts_with("TASK_KILLED"), "killed at {step}: {last}");
        for directory in ["run/containers", "work/provisioner/containers"] {
            eventually("nothing is left", async || !filled(world.path(directory))).await;
        }
        world.stop().await;
    }
}

/// Polls without a pause for a short-lived state.
fn spin(mut come: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + crate::common::wait_timeout();
    while !come() {
        assert!(std::time::Instant::now() < deadline, "it never comes so far");
        std::thread::yield_now();
    }
}
