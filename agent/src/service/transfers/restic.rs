//! Runs restic, from version 0.14 on. It retries some errors for many minutes, so it is killed when it makes no progress.
//!
//! `restic unlock` removes a lock that has its own host name and a PID that it doesn't see. Hosts that were cloned from
//! one image share their name, so restic gets one that is unique to its owner.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, ChildStdout, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs};

use model::volumes::backups::Target;
use nix::sched::{CloneFlags, unshare};
use runtime::Runtime;
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use serde::Deserialize;
use serde_json::Value;
use serving::problems::{self, Problem, ProblemKind, Subject};

use super::job::Job;
use super::restic_errors::{Cause, ResticError, is_futile_retry, is_lost_pack, lost_pack_id};
use super::snapshot::{Process, program};
use super::{Result, TransferError, refused};

pub(super) const PROGRAM: &str = "restic";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Less I/O than this is only retries and status lines.
const MIN_PROGRESS: u64 = 256 << 10;
const LOCK_RETRY: Duration = Duration::from_secs(3);
/// A lock that tepui doesn't hold is reported after this time.
const FOREIGN_LOCK_TIME: Duration = Duration::from_secs(5);
/// The start of the host names in our locks.
const HOST_PREFIX: &str = "tepui-";
const UNLOCK: &str = "unlock";
const MAX_OUTPUT: usize = 16 << 20;
const MAX_ERROR_LINES: usize = 50;
const MAX_FUTILE_RETRIES: usize = 3;
/// The limit of the cgroup that all runs share.
const MAX_MEMORY: u64 = 2 << 30;

#[derive(Clone)]
pub(super) struct Restic<'a> {
    pub(super) job: &'a Job,
    /// None on a server, which manages no cgroups.
    pub(super) runtime: Option<&'a Runtime>,
    pub(super) target: &'a Target,
    pub(super) repository: String,
    pub(super) cache: PathBuf,
    /// How long it may make no progress.
    pub(super) patience: Duration,
    /// How long it waits for the lock of another agent.
    pub(super) lock_timeout: Duration,
    /// Identifies the agent or server.
    pub(super) owner: &'a str,
    /// A directory that restic sees as `data` in its working directory.
    pub(super) data: Option<&'a Path>,
}

/// The bytes that a process has read and written, sockets included.
fn count_io(pid: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    // Sums the lines `rchar` and `wchar`.
    text.lines().filter_map(|line| line.split_once("char: ")?.1.parse::<u64>().ok()).sum()
}

fn lines_of(pipe: impl io::Read) -> impl Iterator<Item = String> {
    BufReader::new(pipe).lines().map_while(std::io::Result::ok)
}

/// Returns the last lines, up to one about a lost pack. Sets `is_futile` as soon as the run isn't worth waiting for.
fn read_errors(pipe: ChildStderr, is_futile: &AtomicBool) -> String {
    let mut lines = VecDeque::new();
    let mut futile_retries = 0;
    let mut has_lost_pack = false;
    for line in BufReader::new(pipe).split(b'\n').map_while(std::io::Result::ok) {
        if has_lost_pack {
            continue;
        }

        let line = String::from_utf8_lossy(&line).into_owned();
        futile_retries += usize::from(is_futile_retry(&line));
        has_lost_pack = is_lost_pack(&line);
        is_futile.store(has_lost_pack || futile_retries >= MAX_FUTILE_RETRIES, Ordering::Relaxed);

        if lines.len() == MAX_ERROR_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
    }
    Vec::from(lines).join("\n")
}

/// The last line of `restic backup --json`.
#[derive(Default, Deserialize)]
pub(super) struct Summary {
    /// Empty after a dry run.
    #[serde(default)]
    pub(super) snapshot_id: String,
    data_added: u64,
    /// From version 0.17 on.
    data_added_packed: Option<u64>,
}

impl Summary {
    /// The bytes by which the repository has grown; before version 0.17 an upper bound.
    pub(super) fn added(&self) -> u64 {
        self.data_added_packed.unwrap_or(self.data_added)
    }
}

/// Finds the summary in the output of `restic backup --json`.
pub(super) fn summary(output: &str) -> Option<Summary> {
    output.lines().find_map(|line| serde_json::from_str(line).ok())
}

impl Restic<'_> {
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String> {
        self.run_in(Path::new("/"), arguments, &|| Ok(()))
    }

    /// Runs restic in a directory, and retries while the repository is locked. Returns the output without status lines.
    /// `check` is called periodically, and can stop restic.
    pub(super) fn run_in(
        &self,
        directory: &Path,
        arguments: &[&str],
        check: &dyn Fn() -> Result<()>,
    ) -> Result<String> {
        let source = format!("lock of the repository {}", self.repository);
        let mut locked_since = None;
        // A run without a lock also misses the packs that another agent prunes meanwhile. The next one reads the new index.
        let takes_lock = !arguments.contains(&"--no-lock");
        let mut may_be_pruned = !takes_lock;
        let result = loop {
            let error = match self.attempt(directory, arguments, check) {
                Err(TransferError::Restic(error)) if error.cause == Cause::Locked => error,
                Err(TransferError::Restic(error)) if error.cause == Cause::LostPack => {
                    if std::mem::take(&mut may_be_pruned) {
                        continue;
                    }
                    // The killed run's lock would hold up the repair and other agents.
                    if takes_lock && let Err(why) = self.attempt(directory, &[UNLOCK], check) {
                        tracing::warn!(repository = self.repository, "failed to remove restic's lock: {why}");
                    }
                    break Err(error.into());
                }
                result => break result,
            };

            let waited = locked_since.get_or_insert_with(Instant::now).elapsed();
            if waited >= self.lock_timeout {
                break Err(error.into());
            }
            if let Some(host) = error.lock_holder().filter(|host| !host.starts_with(HOST_PREFIX))
                && waited >= FOREIGN_LOCK_TIME
            {
                problems::set(&source, Some(self.foreign_lock(host)));
            }

            // The condition never holds, so this is a pause that a cancellation or `check` can interrupt.
            let paused = self.job.wait(LOCK_RETRY, || check().map(|()| false));
            // `restic unlock` removes only expired locks, and those of this owner's killed runs.
            if let Err(error) = paused.and_then(|_| self.attempt(directory, &[UNLOCK], check)) {
                break Err(error);
            }
        };

        if locked_since.is_some() {
            problems::clear(&source);
        }
        result
    }

    fn foreign_lock(&self, host: &str) -> Problem {
        let cause = format!("its backups wait for a lock that restic holds on {}", host.escape_debug());
        let remedy = "let that run finish; if it was killed, run `restic unlock` there, or wait 30 minutes";
        Problem::warning(
            ProblemKind::BackupTargetLocked,
            Subject::new("repository", &self.repository),
            cause,
            remedy,
        )
    }

    /// Gives this thread, and so its children, namespaces with restic's host name and data. Returns whether the name
    /// is set, which needs root.
    fn enter_namespaces(&self, directory: &Path) -> io::Result<bool> {
        if let Some(data) = self.data {
            unshare(CloneFlags::CLONE_NEWNS)?;
            mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
            mount_bind(data, directory.join("data"))?;
        }
        let name = format!("{HOST_PREFIX}{:.16}", blake3::hash(self.owner.as_bytes()).to_hex().as_str());
        Ok(unshare(CloneFlags::CLONE_NEWUTS).is_ok() && rustix::system::sethostname(name.as_bytes()).is_ok())
    }

    /// Like [`Restic::run_in`], without waiting for locks.
    fn attempt(
        &self,
        directory: &Path,
        arguments: &[&str],
        check: &dyn Fn() -> Result<()>,
    ) -> Result<String> {
        self.spawn(directory, arguments, |process| self.follow(process, check))
    }

    /// The packs that the index lists, but that are missing or truncated. `restic check` reports them before it reads the
    /// directories of all backups, and is stopped there.
    pub(super) fn list_lost_packs(&self) -> Result<BTreeSet<String>> {
        self.spawn(Path::new("/"), &["check", "--no-lock", "--with-cache"], |mut process| {
            let stdout = process.0.stdout.take();
            let stderr = process.0.stderr.take();
            let is_listed = &AtomicBool::new(false);
            let (exit_status, packs) = std::thread::scope(|scope| {
                scope.spawn(move || {
                    for line in stdout.into_iter().flat_map(lines_of) {
                        is_listed.fetch_or(line.starts_with("check snapshots"), Ordering::Relaxed);
                    }
                });
                let packs = scope.spawn(move || {
                    let lines = stderr.into_iter().flat_map(lines_of);
                    lines.filter_map(|line| lost_pack_id(&line)).collect::<BTreeSet<String>>()
                });
                (self.supervise(process, is_listed, &|| Ok(())), packs.join().unwrap_or_default())
            });
            if let Some(runtime) = self.runtime {
                runtime.release_program(PROGRAM);
            }

            exit_status?;
            if !is_listed.load(Ordering::Relaxed) {
                return Err(ResticError::other("it has not listed the packs").into());
            }
            Ok(packs)
        })
    }

    /// Starts restic, which lives at most as long as `follow` runs.
    fn spawn<T: Default>(
        &self,
        directory: &Path,
        arguments: &[&str],
        follow: impl FnOnce(Process) -> Result<T>,
    ) -> Result<T> {
        let mut command = program(PROGRAM)?;
        command
            .args(arguments)
            .current_dir(directory)
            .envs(env::var_os("TMPDIR").map(|directory| ("TMPDIR", directory)))
            .envs(&self.target.env)
            .env(
                "RESTIC_REPOSITORY",
                format!("{}/{}", self.target.url.trim_end_matches('/'), self.repository),
            )
            .env("RESTIC_PASSWORD", &self.target.passphrase)
            .env("RESTIC_CACHE_DIR", &self.cache)
            .env("RESTIC_PROGRESS_FPS", "1")
            .env("GOMEMLIMIT", "1GiB")
            .stdout(Stdio::piped());

        // A separate thread enters the namespaces. The job's thread keeps its own, in which deleting a staging directory
        // can't reach a volume.
        // Without its unique host name, `restic unlock` is skipped: it might remove the lock of a cloned host.
        let mut run = move || {
            let has_host_name = self.enter_namespaces(directory)?;
            if !has_host_name && arguments == [UNLOCK] { Ok(None) } else { command.spawn().map(Some) }
        };

        std::thread::scope(|scope| {
            let (sender, spawned) = mpsc::channel();
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                // The send can't fail, since the receiver waits. restic is killed when this thread exits.
                let _ = sender.send(run());
                let _ = ended.recv();
            });
            match spawned.recv().map_err(io::Error::other)?? {
                Some(child) => follow(Process(child)),
                None => Ok(T::default()),
            }
        })
    }

    /// Waits for a run of restic and returns its output. After a failure, removes any incomplete snapshot that it has
    /// saved, and explains the error.
    fn follow(&self, mut process: Process, check: &dyn Fn() -> Result<()>) -> Result<String> {
        let stdout = process.0.stdout.take();
        let stderr = process.0.stderr.take();
        let is_futile = &AtomicBool::new(false);
        let (exit_status, output, errors) = std::thread::scope(|scope| {
            let output = scope.spawn(move || stdout.map(|pipe| self.read_output(pipe)).unwrap_or_default());
            let errors =
                scope.spawn(move || stderr.map(|pipe| read_errors(pipe, is_futile)).unwrap_or_default());
            let exit_status = self.supervise(process, is_futile, check);
            (exit_status, output.join().unwrap_or_default(), errors.join().unwrap_or_default())
        });
        if let Some(runtime) = self.runtime {
            runtime.release_program(PROGRAM);
        }

        match exit_status? {
            Some(status) if status.success() => return Ok(output),
            Some(status) if errors.is_empty() => return Err(ResticError::other(&status.to_string()).into()),
            _ => {}
        }

        // With exit code 3, restic has saved a snapshot that lacks files.
        if let Some(saved) = summary(&output).filter(|saved| !saved.snapshot_id.is_empty()) {
            self.run(&["forget", &saved.snapshot_id])?;
        }

        let errors = self.target.login().iter().fold(errors, |errors, login| errors.replace(login, ""));
        Err(ResticError::explain(&errors, &self.target.shown()).in_repository(&self.repository).into())
    }

    /// Collects restic's output, except for its status lines, which update the job's progress instead.
    fn read_output(&self, pipe: ChildStdout) -> String {
        let earlier_bytes = self.job.progress.borrow().bytes;
        let mut output = String::new();
        for line in lines_of(pipe) {
            // Some versions clear the line first, even without a terminal.
            let line = line.trim_start_matches('\r').trim_start_matches("\x1b[2K");
            if line.starts_with(r#"{"message_type":"status""#) {
                let status: Value = serde_json::from_str(line).unwrap_or_default();
                self.job.progress.send_modify(|progress| {
                    progress.bytes = earlier_bytes + status["bytes_done"].as_u64().unwrap_or(0);
                });
            } else if output.len() < MAX_OUTPUT {
                output.extend([line, "\n"]);
            }
        }
        output
    }

    /// Limits restic's memory and waits for its exit. `None` if it has stalled, and then it is killed.
    fn supervise(
        &self,
        mut process: Process,
        is_futile: &AtomicBool,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<Option<ExitStatus>> {
        let pid = process.0.id();
        // If the host runs out of memory, the kernel should kill restic rather than a task.
        let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");

        let cgroups =
            self.runtime.map(|runtime| runtime.confine_program(PROGRAM, pid, MAX_MEMORY)).transpose();
        if let Err(error) = &cgroups {
            tracing::warn!("restic runs without a memory limit: {}", model::error_chain(error));
        }

        let mut last_progress = 0;
        let mut last_progress_at = Instant::now();
        while !self.job.wait(CHECK_INTERVAL, || Ok(process.0.try_wait()?.is_some()))? {
            check()?;
            let progress = count_io(pid) + self.job.progress.borrow().bytes;
            if progress >= last_progress + MIN_PROGRESS {
                last_progress = progress;
                last_progress_at = Instant::now();
            }
            if last_progress_at.elapsed() > self.patience || is_futile.load(Ordering::Relaxed) {
                return Ok(None);
            }
        }

        let status = process.0.wait()?;
        if !status.success()
            && cgroups.ok().flatten().is_some_and(|cgroup| cgroup.oom_kills().is_ok_and(|kills| kills > 0))
        {
            return Err(refused(
                "restic was OOM-killed: it may use 2 GB; free memory on the agent, or keep fewer backups",
            ));
        }
        Ok(Some(status))
    }
}
