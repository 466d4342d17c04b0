//! Kills the agent, the leader or the command at a step of a backup, a restore or a move. Nothing stays frozen, no task
//! sees a partial volume, and the servers finish or undo a restore or move by themselves.

use std::fs;

use integration::{OrFail, TestCommand, eventually};
use serde_json::json;

use super::cluster::{Backend, Cluster, ScriptPause};
use super::writer::{self, data_on, read_log, replaced_on, wait_for_writes};
use crate::server::site::Size;
use crate::system::whole_system::{RECORD_PID, kill_service};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Backup,
    Restore,
    Move,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    /// The last pass. The app is frozen, or for a move stopped.
    Copy,
    Upload,
    Download,
    /// The app has received its signal.
    Stop,
    /// The data has just been put in place. Nothing holds the command there, so the kill hits any of its last requests.
    Install,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    /// The one that executes the step.
    Agent,
    Leader,
    Command,
}

/// Each step, with the victims outside of soak runs: every kind of operation loses each of the three.
const STEPS: [(Operation, Step, &[Victim]); 8] = [
    (Operation::Backup, Step::Copy, &[Victim::Command, Victim::Agent]),
    (Operation::Backup, Step::Upload, &[Victim::Leader]),
    (Operation::Restore, Step::Download, &[Victim::Agent, Victim::Leader]),
    (Operation::Restore, Step::Stop, &[Victim::Command]),
    (Operation::Restore, Step::Install, &[]),
    (Operation::Move, Step::Stop, &[Victim::Leader]),
    (Operation::Move, Step::Copy, &[Victim::Command, Victim::Agent, Victim::Leader]),
    (Operation::Move, Step::Install, &[]),
];
const ALL_VICTIMS: &[Victim] = &[Victim::Command, Victim::Agent, Victim::Leader];

#[derive(Clone, Copy, Debug)]
struct Case {
    operation: Operation,
    step: Step,
    victim: Victim,
    /// The volume's agent before and after.
    from: usize,
    to: usize,
}

#[test]
#[ignore = "needs root, rclone"]
fn killed_agents_leaders_and_commands_leave_the_volume_whole() {
    let mut cluster = Cluster::start(Backend::Rest);
    let grace = format!("{}s", testkit::timeout_secs(20).as_secs());
    writer::deploy(&cluster, json!({"restart": "always", "stop_grace_period": grace}));
    let mut from = 0;
    for (operation, step, victims) in STEPS {
        for &victim in if testkit::is_soak() { ALL_VICTIMS } else { victims } {
            let to =
                if matches!(operation, Operation::Backup | Operation::Restore) { from } else { 1 - from };
            Case { operation, step, victim, from, to }.check(&mut cluster);
            from = to;
        }
    }
    cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });
}

impl Case {
    fn command(self) -> String {
        match self.operation {
            Operation::Backup => "tepui volume backup /log/data".to_owned(),
            Operation::Restore => "tepui volume restore /log/data --backup=latest --yes".to_owned(),
            Operation::Move => format!("tepui volume move /log/data a{}", self.to),
        }
    }

    fn agent(self) -> usize {
        if matches!(self.step, Step::Download | Step::Install) { self.to } else { self.from }
    }

    fn check(self, cluster: &mut Cluster) {
        cluster.log(&format!("{self:?}"));
        let before = wait_for_writes(cluster, self.from);
        let earlier_copies = replaced_on(cluster, self.from);
        let calls = cluster.agent(self.agent()).path("calls");
        fs::write(&calls, "").or_fail("the list of calls");

        let output = self.interrupt(cluster, &before).wait();
        cluster.log(&format!("exit code {}: {}", output.code, output.stderr));
        wait_for_recovery(cluster);
        let is_undone = self.operation == Operation::Backup || self.victim == Victim::Agent;
        if output.code != 0 && is_undone {
            // The app runs again without a command. An agent that was killed as it installed may have finished that.
            if self.step != Step::Install {
                wait_for_writes(cluster, self.from);
            }
            cluster.run(&self.command());
        }
        if self.operation == Operation::Backup {
            writer::assert_undisturbed(cluster, self.from, &before);
            return writer::wait_for_empty_staging(cluster);
        }

        let log = wait_for_writes(cluster, self.to);
        let kept = eventually("the replaced copy is kept", || {
            let copies = replaced_on(cluster, self.from);
            copies.difference(&earlier_copies).map(|copy| read_log(copy)).find(|log| log.starts_with(&before))
        });
        assert!(kept.ends_with("stop\n"), "the app did not stop on the replaced copy");
        if self.operation == Operation::Restore {
            assert!(!log.starts_with(&kept), "the data was not restored");
        } else {
            assert!(log.starts_with(&kept), "the move has lost writes");
            assert!(!data_on(cluster, self.from).exists());
        }
        if self.victim != Victim::Agent && self.step == Step::Download {
            assert_eq!(fs::read_to_string(calls).or_fail("the list of calls").lines().count(), 1);
        }
        cluster.volume_in_use("/log/data", self.to);
    }

    /// Starts the command, kills the victim at the step, and restarts it if it is a service.
    fn interrupt(self, cluster: &mut Cluster, log: &str) -> TestCommand {
        let name = format!("{:?}", self.step).to_lowercase();
        let hold = match self.step {
            Step::Stop => ScriptPause::at(&data_on(cluster, self.from), &name),
            Step::Copy => writer::hold_copy(cluster, self.from),
            _ => ScriptPause::at(&cluster.agent(self.agent()).path(""), &name),
        };
        let mut line = format!("{RECORD_PID} {}", self.command());
        if self.operation == Operation::Backup && self.step == Step::Copy && self.victim == Victim::Agent {
            // The keeper thaws the app at this deadline.
            line += &format!(" --max_pause={}secs", testkit::timeout_secs(3).as_secs());
        }
        let command = cluster.site.user.spawn(&line);
        eventually(format!("the step '{name}'"), || {
            assert!(!command.stderr().contains("tepui: "), "{}", command.stderr());
            let is_reached = match (self.step, self.operation) {
                (Step::Install, Operation::Restore) => !read_log(&data_on(cluster, self.to)).starts_with(log),
                (Step::Install, _) => data_on(cluster, self.to).exists(),
                _ => hold.is_reached(),
            };
            is_reached.then_some(())
        });
        if self.step == Step::Copy {
            writer::wait_for_silence(&data_on(cluster, self.from));
        }
        match self.victim {
            Victim::Agent => kill_service(cluster.agent(self.agent())),
            Victim::Leader => kill_service(&cluster.server),
            Victim::Command => {
                let killed = cluster.site.user.try_run("kill -KILL $(cat service.pid)");
                assert!(killed.code == 0 || self.step == Step::Install, "{killed:?}");
            }
        }
        drop(hold);
        if self.from == self.to && !matches!(self.step, Step::Stop | Step::Install) {
            // The victim is still dead.
            writer::assert_undisturbed(cluster, self.from, log);
        }
        match self.victim {
            Victim::Agent => cluster.start_agent(self.agent(), "tepui agent"),
            Victim::Leader => cluster.start_server(),
            Victim::Command => {}
        }
        command
    }
}

fn wait_for_recovery(cluster: &Cluster) {
    let line = "tepui status --json | jq -e '.agents.ready == 2' && tepui app list && tepui volume list";
    cluster.site.wait_for(line, |output| {
        output.code == 0
            && output.stderr.is_empty()
            && !["unreachable", "moving", "restoring"].iter().any(|state| output.stdout.contains(state))
    });
}
