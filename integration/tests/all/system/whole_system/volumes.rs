//! The database's volume changes its host: by a move, and by a restore after the loss of the host. And its disk fails.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use integration::{OrFail, eventually, within};

use super::cluster::{WORKERS, wait_for_exit};
use super::plan::Target;
use super::workloads::{App, DATABASE_VOLUME, find_instance};
use super::{RECORD_PID, Run};
use crate::server::site::CHANGE_TIMEOUT;

/// The database's volume below an agent's volumes.
pub const DIRECTORY: &str = "named/shop%2Fdata";
const MAY_WRITE: &str = "removed_host_may_write";

fn read_lines(volume: &Path) -> BTreeSet<u64> {
    let lines = fs::read_to_string(volume.join("data/lines")).unwrap_or_default();
    lines.lines().filter_map(|line| line.parse().ok()).collect()
}

impl Run {
    /// The command is killed as soon as the database stops.
    pub fn move_volume(&mut self) {
        let old = find_instance(&self.system, App::Database);
        let new = (old.agent + 1) % WORKERS;
        let member = &self.system.member;
        let command = member.spawn(&format!(
            "{RECORD_PID} tepui volume move {DATABASE_VOLUME} {}",
            self.system.hostnames[new]
        ));
        eventually("the move stops the database", || command.stderr().contains("stopping").then_some(()));
        member.try_run("kill -KILL $(cat service.pid)");
        self.wait_until_kept(old.agent, &old.identity.task);
        self.converge();
        assert_eq!(self.agent_of(Target::HostOf(App::Database)), new);
    }

    /// The host drops off the network with its database running, and returns like that after the restore.
    pub fn lose_host(&mut self) {
        let old = find_instance(&self.system, App::Database);
        let new = (old.agent + 1) % WORKERS;
        if self.agent_of(Target::HostOf(App::Archive)) == old.agent {
            self.expected.give_up_volume(App::Archive);
        }
        let admin = self.system.admin();
        let member = &self.system.member;
        let backup = self.back_up_database();

        self.isolate(old.agent);
        self.system.site.wait_for(&format!("tepui volume list | grep {DATABASE_VOLUME}"), |list| {
            list.stdout.contains("unreachable")
        });
        let restore =
            format!("tepui volume restore {DATABASE_VOLUME} --yes --to={}", self.system.hostnames[new]);
        let refusal = member.try_run(&restore).expect(1).stderr;
        assert!(refusal.contains("tepui agents remove"), "{refusal}");
        admin.run(&format!("tepui agents remove {} --force", self.system.hostnames[old.agent]));
        member.run(&restore);
        assert!(self.is_critical(MAY_WRITE));
        self.apply_expected();
        self.expect_restored(&old.identity.task, new, backup);

        self.system.site.network.heal();
        wait_for_exit(&self.system.agents[old.agent]);
        assert!(!self.is_critical(MAY_WRITE), "the host has not reported that its tasks have stopped");
        self.rejoin_with_volumes(old.agent);
        self.wait_until_kept(old.agent, &old.identity.task);
        self.purge_diverged_copy();
        self.converge();
        assert_eq!(self.agent_of(Target::HostOf(App::Database)), new);
    }

    /// Returns the numbers of the lines that may be the backup's last one.
    pub fn back_up_database(&self) -> Range<u64> {
        self.system.admin().run(
            "mkdir -p volume-backups && echo passphrase-of-volumes >volumes.pass && \
             tepui volume target set $PWD/volume-backups --passphrase_file=volumes.pass",
        );
        let before_backup = self.wait_for_new_line();
        self.system.member.run(&format!("tepui volume backup {DATABASE_VOLUME}"));
        before_backup..self.wait_for_new_line()
    }

    /// Waits until the database serves from a backup, which has all lines of `task` up to some moment while it was taken.
    pub fn expect_restored(&mut self, task: &str, agent: usize, backup: Range<u64>) {
        self.wait_for_new_line();

        let written = self.lines_of(task);
        let restored = read_lines(&self.system.volumes_of(agent).join(DIRECTORY));
        let last = *written.intersection(&restored).last().or_fail("a restored line");
        assert!(backup.contains(&last), "{last}: {backup:?}");
        self.expected.rolled_back.extend(written.range(last + 1..));
    }

    /// The agent's view of its disk turns read-only, and nothing else shows it.
    pub fn fail_disk(&mut self) {
        let host = &self.system.agents[self.agent_of(Target::HostOf(App::Database))];
        let volumes = "/var/lib/tepui/agent/volumes";
        host.run(&format!("mount --bind {volumes} {volumes} && mount -o remount,bind,ro {volumes}"));
        eventually("the disk is reported", || self.is_critical("volume_disk_failed").then_some(()));
        host.run(&format!("umount -l {volumes}"));
        eventually("the disk works again", || (!self.is_critical("volume_disk_failed")).then_some(()));
    }

    /// Status names the returned copy with the command that erases it, which needs a confirmation.
    fn purge_diverged_copy(&self) {
        let purge = eventually("status names the returned copy", || {
            let problems = self.system.problems().ok()?;
            let problem = problems.iter().find(|problem| {
                problem.kind.as_str() == "volume_diverged" && problem.subject.name == DATABASE_VOLUME
            })?;
            problem.remedy.split('`').find(|part| part.starts_with("tepui volume purge")).map(str::to_owned)
        });
        let member = &self.system.member;
        member.run(&format!("tepui volume list | grep ' diverged .*{DATABASE_VOLUME}'"));
        let refusal = member.try_run(&format!("{purge} </dev/null")).expect(1).stderr;
        assert!(refusal.contains("may have writes") && refusal.contains("--yes"), "{refusal}");
        member.run(&format!("{purge} --yes"));
    }

    /// Whether `tepui status` fails, and lists a problem of this kind.
    pub fn is_critical(&self, kind: &str) -> bool {
        let status = self.system.admin().try_run("tepui status --json");
        status.code == 1 && status.stdout.contains(kind)
    }

    /// Returns the number of a line that was sent and acknowledged during this call.
    #[track_caller]
    fn wait_for_new_line(&self) -> u64 {
        let start = Instant::now();
        within(CHANGE_TIMEOUT, "the database acknowledges a line", || {
            let last = self.clients.acknowledged(App::Database).pop()?;
            (last.began > start).then_some(last.number)
        })
    }

    fn lines_of(&self, task: &str) -> BTreeSet<u64> {
        let lines = self.clients.acknowledged(App::Database).into_iter();
        lines.filter(|line| line.writer.task == task).map(|line| line.number).collect()
    }

    /// Waits until an agent has moved its copy to the trash, with all lines of its last writer.
    #[track_caller]
    fn wait_until_kept(&self, agent: usize, task: &str) {
        let volumes = self.system.volumes_of(agent);
        eventually("the old copy is in the trash", || {
            let written = self.lines_of(task);
            let mut entries = fs::read_dir(volumes.join("trash")).ok()?.flatten();
            let is_kept = entries.any(|entry| read_lines(&entry.path()).is_superset(&written));
            (is_kept && !volumes.join(DIRECTORY).exists()).then_some(())
        });
    }
}
