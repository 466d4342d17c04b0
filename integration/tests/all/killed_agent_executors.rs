//! The agent is killed at random moments while it runs 30 containers of all kinds: of command tasks, of executors with
//! two tasks, and of task groups. No task is lost or started twice, and each has one end.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use integration::leftovers::Inventory;
use integration::task::{executor, is_terminal, program, shell, task, task_of};
use integration::third_party::script;
use integration::{Cluster, Options, OrFail, Scheduler, eventually, needs};
use model::random::SeededRng;
use serde_json::{Value, json};

use crate::killed_agent::{final_states, handle_events, seeded_rng, wait_until_started};

/// How often the agent is killed.
const KILLS: usize = 8;
/// The same for a long run (`SOAK=1`).
const SOAK_KILLS: usize = 30;
/// Maximum number of milliseconds between a launch and the kill of the agent.
const MAX_KILL_DELAY_MS: u64 = 800;
/// Number of launches of each kind that run when the agent is killed. These are 30 containers: a group has one for its
/// executor, and one for each of its two tasks.
const CONCURRENT_LAUNCHES: [(Kind, usize); 3] = [(Kind::Command, 10), (Kind::Executor, 5), (Kind::Group, 5)];
/// Offers with fewer CPUs are declined: they consist of what a few tasks have just released.
const MIN_OFFERED_CPUS: f64 = 2.0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A command task.
    Command,
    /// Two tasks in an executor of the framework.
    Executor,
    /// Two tasks in an executor of the agent.
    Group,
}

/// Tasks that were launched together.
struct Launched {
    kind: Kind,
    /// Id of their executor.
    id: String,
    tasks: Vec<LaunchedTask>,
}

struct LaunchedTask {
    id: String,
    /// Its final state, unless it is killed.
    planned_end: &'static str,
    /// Whether the scheduler has sent a KILL call.
    is_killed: bool,
}

/// A cluster, and all that its scheduler has launched.
struct Load {
    cluster: Cluster,
    scheduler: Scheduler,
    random: SeededRng,
    launched: Vec<Launched>,
    /// Tasks that have ended, as far as the scheduler knows.
    ended: BTreeSet<String>,
    /// Number of events that `ended` is made of.
    handled_events: usize,
    /// Each task that starts appends its id to this file.
    starts: PathBuf,
    /// What the cluster had on its host before the first launch.
    before: Inventory,
}

impl Load {
    fn start() -> Load {
        // On a busy machine an executor may need longer than usual to return.
        let cluster =
            Cluster::start_with(Options::default().agent("--executor_reregistration_timeout=15secs"));
        Load {
            scheduler: cluster.scheduler(),
            random: seeded_rng(),
            launched: Vec::new(),
            ended: BTreeSet::new(),
            handled_events: 0,
            starts: cluster.path("starts"),
            before: cluster.inventory(),
            cluster,
        }
    }

    #[track_caller]
    fn large_offer(&mut self) -> Value {
        loop {
            let offer = self.scheduler.offer();
            let resources = offer["resources"].as_array().into_iter().flatten();
            let cpus = resources.filter(|resource| resource["name"] == "cpus");
            if cpus.filter_map(|resource| resource["scalar"]["value"].as_f64()).sum::<f64>()
                >= MIN_OFFERED_CPUS
            {
                return offer;
            }
            let decline = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0}});
            self.scheduler.send(json!({"type": "DECLINE", "decline": decline}));
        }
    }

    /// A command that ends by itself within three seconds, or runs until it is killed; with its final state.
    fn random_command(&mut self, id: &str) -> (Value, &'static str) {
        let (end, state) = match self.random.below(3) {
            0 => ("exit 0", "TASK_FINISHED"),
            1 => ("exit 3", "TASK_FAILED"),
            _ => ("exec sleep 1000", "TASK_KILLED"),
        };
        let tenths = self.random.below(30);
        let pause = format!("sleep {}.{}", tenths / 10, tenths % 10);
        (shell(&format!("echo {id} >>{}; {pause}; {end}", self.starts.display())), state)
    }

    #[track_caller]
    fn launch(&mut self, kind: Kind) {
        let offer = self.large_offer();
        let id = format!("{kind:?}-{}", self.launched.len());
        let (first, second) = (format!("{id}-a"), format!("{id}-b"));
        let framework = self.scheduler.id().to_owned();
        let planned = match kind {
            Kind::Command => {
                let (command, end) = self.random_command(&id);
                self.scheduler.launch(&offer, vec![task(&id, &offer, command)]);
                vec![(id.clone(), end)]
            }
            Kind::Executor => {
                let arguments = [script("python/executor.py"), self.starts.clone()];
                let [script, starts] = arguments.map(|path| path.display().to_string());
                let custom_executor =
                    executor(&id, &framework, Some(program(&["python3", &script, &starts])));
                self.scheduler
                    .launch(&offer, [&first, &second].map(|id| task_of(&custom_executor, id, &offer)).into());
                vec![(first, "TASK_KILLED"), (second, "TASK_KILLED")]
            }
            Kind::Group => {
                let commands = [&first, &second].map(|id| self.random_command(id));
                let [(first_command, first_end), (second_command, second_end)] = commands;
                let tasks = vec![task(&first, &offer, first_command), task(&second, &offer, second_command)];
                self.scheduler.launch_group(&offer, &executor(&id, &framework, None), tasks);
                vec![(first, first_end), (second, second_end)]
            }
        };
        let tasks =
            planned.into_iter().map(|(id, planned_end)| LaunchedTask { id, planned_end, is_killed: false });
        self.launched.push(Launched { kind, id, tasks: tasks.collect() });
    }

    /// The launches of a kind that were not killed and have not ended.
    fn running(&mut self, kind: Kind) -> Vec<usize> {
        let events = &self.scheduler.seen[self.handled_events..];
        let statuses = events.iter().map(|event| &event["update"]["status"]);
        let ends = statuses.filter(|status| status["state"].as_str().is_some_and(is_terminal));
        self.ended.extend(ends.filter_map(|status| status["task_id"]["value"].as_str()).map(str::to_owned));
        self.handled_events = self.scheduler.seen.len();
        let runs = |launched: &Launched| {
            launched.kind == kind
                && launched.tasks.iter().all(|task| !task.is_killed)
                && launched.tasks.iter().any(|task| !self.ended.contains(&task.id))
        };
        let all = self.launched.iter().enumerate().filter(|(_, launched)| runs(launched));
        all.map(|(number, _)| number).collect()
    }

    /// Kills the tasks of a launch that have not ended.
    #[track_caller]
    fn kill(&mut self, launched: usize) {
        for task in &mut self.launched[launched].tasks {
            if !task.is_killed && !self.ended.contains(&task.id) {
                self.scheduler.kill(&task.id);
                task.is_killed = true;
            }
        }
    }

    /// Fills the agent, kills a random launch of each kind, and the agent before or after that.
    #[track_caller]
    fn run_and_kill_agent(&mut self) {
        let mut killed: Vec<usize> = Vec::new();
        for (kind, count) in CONCURRENT_LAUNCHES {
            while self.running(kind).len() < count {
                self.launch(kind);
            }
            let mut running = self.running(kind);
            self.random.shuffle(&mut running);
            killed.extend(running.first().copied());
        }
        let later = killed.split_off(usize::try_from(self.random.below(4)).or_fail("a small number"));
        killed.into_iter().for_each(|launched| self.kill(launched));
        self.kill_agent(MAX_KILL_DELAY_MS);
        later.into_iter().for_each(|launched| self.kill(launched));
        self.start_agent();
    }

    fn kill_agent(&mut self, max_delay_ms: u64) {
        let delay = Duration::from_millis(self.random.below(max_delay_ms));
        handle_events(&mut self.scheduler, delay);
        self.cluster.kill_agent();
    }

    #[track_caller]
    fn start_agent(&mut self) {
        self.cluster.start_agent();
        self.cluster.agent_id();
    }

    /// Ends all tasks and executors, and waits until master and agent have nothing left of them.
    #[track_caller]
    fn end_all(&mut self) {
        let ids = self.launched.iter().flat_map(|launched| &launched.tasks).map(|task| task.id.clone());
        let ids: Vec<String> = ids.collect();
        ids.iter().for_each(|id| wait_until_started(&mut self.scheduler, id));
        for (kind, _) in CONCURRENT_LAUNCHES {
            self.running(kind).into_iter().for_each(|launched| self.kill(launched));
        }
        for id in &ids {
            self.scheduler.wait_for_end(id);
        }
        let agent = self.cluster.agent_id();
        for launched in self.launched.iter().filter(|launched| launched.kind == Kind::Executor) {
            let ids = json!({"agent_id": {"value": agent}, "executor_id": {"value": launched.id}});
            self.scheduler.send(json!({"type": "SHUTDOWN", "shutdown": ids}));
        }
        // The requests may be on their way.
        self.kill_agent(MAX_KILL_DELAY_MS / 10);
        self.start_agent();
        eventually("each end is acknowledged, and nothing is in use", || {
            let (state, agents) = (self.cluster.state("/state"), self.cluster.state("/slaves"));
            let is_acknowledged = state["frameworks"][0]["tasks"].as_array()?.is_empty();
            let used_cpus = agents["slaves"][0]["used_resources"]["cpus"].as_f64()?;
            (is_acknowledged && used_cpus == 0.0).then_some(())
        });
    }

    /// Each task was started at most once and has one end, for which there is a reason.
    #[track_caller]
    fn check(&self) {
        let starts = fs::read_to_string(&self.starts).or_fail(self.starts.display());
        for launched in &self.launched {
            let ends: Vec<String> = launched.tasks.iter().map(|task| self.end_of(task)).collect();
            for (number, (task, end)) in launched.tasks.iter().zip(&ends).enumerate() {
                let count = starts.lines().filter(|line| *line == task.id).count();
                // A task that doesn't finish takes its group along.
                let mut others = ends.iter().enumerate().filter(|(other, _)| *other != number);
                let has_failed_group =
                    launched.kind == Kind::Group && others.any(|(_, end)| end != "TASK_FINISHED");
                let is_right = match end.as_str() {
                    "TASK_KILLED" => task.is_killed || has_failed_group,
                    "TASK_DROPPED" => count == 0,
                    end => end == task.planned_end || end == "TASK_FAILED" && count == 0,
                };
                let text = format!(
                    "{} was started {count} times, ended as {end}, planned: {}",
                    task.id, task.planned_end
                );
                println!("{text}");
                assert!(count <= 1 && is_right, "{text}; killed: {}; ends: {ends:?}", task.is_killed);
            }
        }
    }

    #[track_caller]
    fn end_of(&self, task: &LaunchedTask) -> String {
        let ends = final_states(&self.scheduler, &task.id);
        assert_eq!(ends.len(), 1, "{}: {ends:?}", task.id);
        ends.into_iter().map(|(state, _)| state).collect()
    }
}

#[test]
#[ignore = "needs root"]
fn no_container_is_lost_or_duplicated_when_the_agent_is_killed() {
    needs!("python3");
    let mut load = Load::start();
    let kills = testkit::rounds(KILLS, SOAK_KILLS);
    (0..kills).for_each(|_| load.run_and_kill_agent());
    load.end_all();
    load.check();
    load.cluster.assert_nothing_left(&load.before);
}
