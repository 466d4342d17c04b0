//! `tepui rollback`: returns a stack to an earlier [release](super::rollout::release), also after a failed `apply --rollback`.
//!
//! The release takes the place of the files, and passes through the steps of [`apply`](super::apply) with `--prune`. Its
//! number is stored in the stack's settings, so the same command resumes a rollback that has not succeeded.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, visible};
use command_line::process::forbid_core_files;
use model::history::short_commit;
use model::releases::ReleaseSummary;
use model::stacks::{StackChange, StackRecord, StackSettings};

use super::arguments::{self, args};
use super::logic::plan::{self, Plan};
use super::logic::prepare::{self, Options};
use super::logic::snapshot::Snapshot;
use super::read::files::{self, Source};
use super::read::origin;
use super::rollout::Outcome;
use super::rollout::record::Lease;
use super::rollout::release::{self, Current, Restored, lost};
use super::rollout::teardown;
use super::rollout::watch::Wait;
use super::{Clients, RESUME_HINT, ServerFlags, rollout, with_timeout};

/// For the advice after a failed apply, whose cause may be an outage of the servers.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Follows the message that a rollback has stayed on the running release.
const FURTHER_BACK: &str =
    "to go further back, repeat the command or give a number from `tepui compose history`";

model::flags! {
    pub struct RollbackFlags {
        /// Validate and print the changes, without making them.
        dry_run: bool,
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        /// Stop waiting after this time, with exit code 1. Running the command again resumes it.
        timeout: Option<Duration>,
        servers: ServerFlags,
    }
}

pub(crate) const FLAGS: FlagSet = FlagSet::of::<RollbackFlags>();

pub fn describe(command: Command) -> Command {
    describe_verb(FLAGS.add_to(command.args(args())))
}

/// What `tepui rollback` and `tepui compose rollback` have in common.
pub(crate) fn describe_verb(command: Command) -> Command {
    let parse = |text: &str| {
        let why = "expected a number from `tepui compose history`; name a stack with -p, or use `tepui app rollback APP`";
        text.trim().parse::<u64>().map_err(|_| why)
    };
    let help =
        "A number from `tepui compose history`. Default: the newest good release that differs from what runs";
    command
        .about("Return a whole stack to an earlier release, and wait until it works")
        .after_help(
            "It needs no files, and keeps the current numbers of instances. It runs no migration, changes no data and \
             deletes no volume.\n\nExample: tepui rollback -p shop",
        )
        .arg(Arg::new("release").value_name("RELEASE").value_parser(parse).help(help))
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    execute(&flags, matches, &arguments::options(matches)?)
}

pub(crate) fn execute(flags: &Flags, matches: &ArgMatches, project: &compose::Options) -> CommandResult {
    let rollback_flags: RollbackFlags = flags.typed();
    let is_dry_run = rollback_flags.dry_run.get()?;
    let force_unlock = rollback_flags.force_unlock.get()?;
    let timeout = rollback_flags.timeout.get()?;
    let requested = matches.get_one::<u64>("release").copied();

    forbid_core_files();
    block_on(async {
        let clients = Clients::connect(flags).await?;
        let name = &Box::pin(find_stack(&clients, project)).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;

        if is_dry_run {
            let rollback =
                Box::pin(Rollback::choose(&clients, &lease, name, requested)).await.map_err(failed)?;
            print::line(&format!("{}{name}: dry run, nothing was changed", rollback.describe()))
                .map_err(failed)?;
            return Ok(ExitCode::SUCCESS);
        }

        let work = async {
            with_timeout(timeout, lease.acquire(force_unlock)).await?;
            let rollback = Box::pin(Rollback::choose(&clients, &lease, name, requested)).await?;
            let message = with_timeout(timeout, Box::pin(rollback.run(&clients, &lease))).await?;
            let _ = print::line(&format!("{name}: {message}"));
            if rollback.stays {
                let _ = print::line(&format!("{name}: {FURTHER_BACK}"));
            }
            Ok(StackChange::Finish { is_success: true, message })
        };
        lease.guard(Box::pin(work)).await.map_err(failed)
    })
}

/// The name in `-p`, or else that of the project. The files may be what has broken the stack, so if they can't be read,
/// it is the only stack that was last applied from their directory.
async fn find_stack(clients: &Clients, project: &compose::Options) -> Result<String, CommandError> {
    let without_files = compose::Options { files: Vec::new(), ..project.clone() };
    if let Some(name) = files::name_without_files(&without_files)? {
        return Ok(name);
    }

    let error = match files::read(project.clone(), &[]) {
        Ok(source) => {
            let name = source.name();
            let record = release::fetch_record(clients, &name).await.map_err(failed)?.unwrap_or_default();
            if let Some(other) = origin::find_other(&record.origin, &origin::of(&source)) {
                return Err(failed(anyhow!(
                    "the stack {name} belongs to another project, {}; if you mean that one, give -p {name}",
                    visible(other)
                )));
            }
            return Ok(name);
        }
        Err(CommandError::Failed(error)) => error,
        Err(usage) => return Err(usage),
    };

    let directory = project_directory(project);
    let mut records = Box::pin(clients.master.find_stacks("")).await.map_err(failed)?.unwrap_or_default();
    records.retain(|record| Path::new(&record.origin.directory) == directory);
    match &records[..] {
        [only] => Ok(only.name.clone()),
        _ => Err(failed(anyhow!("{error:#}\ntepui: a rollback needs no files; name the stack with -p"))),
    }
}

/// The directory of the first file, or the nearest one with a Compose file, or else the current one.
fn project_directory(project: &compose::Options) -> PathBuf {
    let current = project.directory.as_path();
    let path = match project.files.first() {
        Some(file) => current.join(file),
        None => current
            .ancestors()
            .find(|path| !compose::default_files(path).is_empty())
            .unwrap_or(current)
            .to_owned(),
    };
    let mut directory = path.canonicalize().unwrap_or(path);
    if !directory.is_dir() {
        directory.pop();
    }
    directory
}

/// The release that the user has named, or else that of an unfinished rollback. `None` leaves the choice open.
fn named_target(record: &StackRecord, requested: Option<u64>) -> anyhow::Result<Option<&ReleaseSummary>> {
    let name = &record.name;
    if record.releases.is_empty() {
        bail!(
            "no release of {name} is recorded yet; each successful `tepui apply` records one. For now, apply the earlier \
             files, or return single apps with `tepui app rollback APP`"
        );
    }
    // Its networks, counts and anonymous volumes are gone, and a new start may need its migrations.
    let Some(last) = &record.last_result else {
        bail!("{name} is down; start it with `tepui apply` or `tepui compose up`, and then roll it back");
    };
    let resumed = if last.is_success { None } else { record.settings.rollback_target };
    let Some(number) = requested.or(resumed) else { return Ok(None) };
    let release = record.releases.iter().find(|release| release.number == number);
    let missing = || format!("{name} has no release {number}; name one of these: {}", list(&record.releases));
    release.map(Some).with_context(missing)
}

/// The number of a release, with a mark unless it is good.
pub(crate) fn label(release: &ReleaseSummary) -> String {
    let mark = if release.is_good { "" } else { " (unconfirmed)" };
    format!("{}{mark}", release.number)
}

/// The labels of releases, by ascending number.
fn list(releases: &[ReleaseSummary]) -> String {
    let mut sorted: Vec<&ReleaseSummary> = releases.iter().collect();
    sorted.sort_by_key(|release| release.number);
    sorted.into_iter().map(label).collect::<Vec<_>>().join(", ")
}

/// The record of a stack that exists. A lease creates an empty one for any name, and older versions kept none.
async fn find_record(clients: &Clients, name: &str) -> anyhow::Result<StackRecord> {
    let empty = || StackRecord { name: name.to_owned(), ..StackRecord::default() };
    let record = release::fetch_record(clients, name).await?.unwrap_or_else(empty);
    if record.history().next().is_none() {
        let snapshot = Box::pin(Snapshot::fetch(clients)).await?;
        if snapshot.owned_by(name).next().is_none() {
            bail!("there is no stack {name} that you may view; `tepui compose ls` lists them");
        }
    }
    Ok(record)
}

/// The newest good release, if it may still run: the last command failed before it recorded a release, or the newest
/// release is unconfirmed and `failure_action` may have reverted it.
fn release_before_attempt(record: &StackRecord) -> Option<&ReleaseSummary> {
    let last = record.last_result.as_ref()?;
    let good = record.releases.iter().find(|release| release.is_good)?;
    let has_failed = !last.is_success && last.release.is_none();
    (has_failed || !record.releases.first()?.is_good).then_some(good)
}

/// The [release before the last attempt](release_before_attempt), if it still runs.
async fn surviving_release(clients: &Clients, current: &mut Current) -> anyhow::Result<Option<Restored>> {
    let Some(summary) = release_before_attempt(&current.record).cloned() else { return Ok(None) };
    let restored = Box::pin(current.restore(clients, &summary)).await?;
    let is_running = Box::pin(current.runs(clients, &restored)).await?;
    Ok(is_running.then_some(restored))
}

/// The newest good release that differs from what runs.
async fn default_target(clients: &Clients, current: &mut Current) -> anyhow::Result<Restored> {
    let name = current.record.name.clone();
    let mut unconfirmed = Vec::new();
    for summary in current.record.releases.clone() {
        let restored = Box::pin(current.restore(clients, &summary)).await?;
        if Box::pin(current.runs(clients, &restored)).await? {
            continue;
        }

        if summary.is_good {
            if !unconfirmed.is_empty() {
                print::note(format_args!(
                    "{name}: skipping releases that were never seen to work: {}",
                    list(&unconfirmed)
                ));
            }
            return Ok(restored);
        }
        unconfirmed.push(summary);
    }

    if unconfirmed.is_empty() {
        bail!(
            "no release of {name} that differs from what runs is recorded yet; apply the earlier files instead"
        );
    }
    bail!(
        "the other releases of {name} were never seen to work: {}; to return to one of them, give its number",
        list(&unconfirmed)
    )
}

/// A rollback that has passed all checks.
struct Rollback {
    restored: Restored,
    plan: Plan,
    /// Whether the release has survived a failed apply, so that the rollback only checks that it works.
    stays: bool,
}

impl Rollback {
    /// Chooses the release, and plans the return to it. A dry run doesn't hold the lease.
    async fn choose(
        clients: &Clients,
        lease: &Lease<'_>,
        name: &str,
        requested: Option<u64>,
    ) -> anyhow::Result<Rollback> {
        let record = Box::pin(find_record(clients, name)).await?;
        let named = named_target(&record, requested)?.cloned();
        let mut current = Box::pin(Current::fetch(clients, record)).await?;
        let refused = |error: anyhow::Error| anyhow!("{error:#}\ntepui: {name}: nothing was changed");

        if named.is_none()
            && let Some(restored) = Box::pin(surviving_release(clients, &mut current)).await?
        {
            let mut rollback =
                Box::pin(Rollback::plan(clients, lease, restored, &current)).await.map_err(refused)?;
            rollback.stays = true;
            // Otherwise the next rollback would resume this one after a failure, and not go further back.
            rollback.plan.settings.rollback_target = None;
            return Ok(rollback);
        }

        let restored = match named {
            Some(summary) => Box::pin(current.restore(clients, &summary)).await?,
            None => Box::pin(default_target(clients, &mut current)).await?,
        };
        Box::pin(Rollback::plan(clients, lease, restored, &current)).await.map_err(refused)
    }

    async fn plan(
        clients: &Clients,
        lease: &Lease<'_>,
        restored: Restored,
        current: &Current,
    ) -> anyhow::Result<Rollback> {
        // From here on, the images and file copies that the checks find are not evicted.
        lease.update(StackChange::HoldRelease(restored.summary.number)).await?;
        lost::check_volumes(&restored, current)?;
        let source = Source::Release(Box::new(restored.clone()));
        let options = Options { prune: true, ..Options::default() };
        let mut plan = Box::pin(prepare::plan(clients, &source, &options)).await?;
        Box::pin(lost::check_plan(clients, &restored, &plan)).await?;
        restored.adapt(&mut plan);
        Ok(Rollback { restored, plan, stays: false })
    }

    /// The release, a line for each change, and what stays as it is.
    fn describe(&self) -> String {
        let name = &self.plan.stack.name;
        let ReleaseSummary { number, commit, .. } = &self.restored.summary;
        let commit = if commit.is_empty() {
            String::new()
        } else {
            format!(" of commit {}", visible(&short_commit(commit)))
        };
        if self.stays {
            return format!(
                "{name}: the last apply has not replaced release {number}{commit}, so the stack stays on it\n{}",
                self.plan.describe()
            );
        }
        let notes: String = self.restored.notes.iter().map(|note| visible(note) + "\n").collect();
        format!(
            "{name}: returning to release {number}{commit}\n{}{notes}{name}: a rollback runs no migration, changes no data \
             and deletes no volume\n",
            self.plan.describe()
        )
    }

    /// Performs the rollback, and returns the result for the stack's history.
    async fn run(&self, clients: &Clients, lease: &Lease<'_>) -> anyhow::Result<String> {
        let Rollback { restored, plan, stays } = self;
        let number = restored.summary.number;
        // A closed pipe must not end the command with success before anything is changed.
        let _ = print::text(&self.describe());

        // The origin keeps its services until the end, since they tell which apps the last apply has stopped.
        lease
            .update(StackChange::Begin { origin: plan.origin.clone(), settings: plan.settings.clone() })
            .await?;

        let changes = async {
            let outcome = Box::pin(rollout::run(clients, plan, Wait::Works, false)).await?;
            Box::pin(teardown::run(clients, &plan.stack.name, &plan.removal)).await?;
            anyhow::Ok(outcome)
        };
        let outcome = match changes.await {
            Err(error) if *stays => {
                // With a release in this entry, the next rollback doesn't take it for a failed apply.
                Box::pin(release::keep_restored(lease, restored, Outcome::default())).await;
                bail!("release {number} still runs, but fails: {error:#}\ntepui: {FURTHER_BACK}");
            }
            result => result.with_context(|| format!("the rollback to release {number} has failed"))?,
        };

        let settings = StackSettings { separation: plan.separation.result, ..plan.settings.clone() };
        lease.update(StackChange::Begin { origin: restored.final_origin(), settings }).await?;
        Box::pin(release::keep_restored(lease, restored, outcome)).await;
        let verb = if *stays { "still runs" } else { "rolled back to" };
        Ok(format!("{verb} release {number}"))
    }
}

/// The newest good release, as a failed apply finds it.
struct LastGood {
    restored: Restored,
    current: Current,
    /// Whether the stack still has its definitions.
    is_running: bool,
}

async fn find_last_good(clients: &Clients, name: &str) -> anyhow::Result<Option<LastGood>> {
    let record = release::fetch_record(clients, name).await?.unwrap_or_default();
    let Some(summary) = record.releases.iter().find(|release| release.is_good).cloned() else {
        return Ok(None);
    };
    let mut current = Box::pin(Current::fetch(clients, record)).await?;
    let restored = Box::pin(current.restore(clients, &summary)).await?;
    let is_running = Box::pin(current.runs(clients, &restored)).await?;
    Ok(Some(LastGood { restored, current, is_running }))
}

/// Adds to the error of an apply that the last good release still runs, or else the command that returns to it.
pub(super) async fn advise(clients: &Clients, name: &str, cause: anyhow::Error) -> anyhow::Error {
    match tokio::time::timeout(ADVICE_TIMEOUT, Box::pin(find_last_good(clients, name))).await {
        Ok(Ok(Some(LastGood { restored, is_running: false, .. }))) => anyhow!(
            "{cause:#}\ntepui: `tepui rollback -p {name}` returns the whole stack to release {}",
            restored.summary.number
        ),
        Ok(Ok(Some(LastGood { restored, .. }))) => {
            anyhow!("{cause:#}\ntepui: {name}: still runs release {}", restored.summary.number)
        }
        _ => cause,
    }
}

/// Returns to the last good release after a failed apply. The error has the cause and the result of the rollback.
pub(super) async fn undo(
    clients: &Clients,
    lease: &Lease<'_>,
    failed_plan: &Plan,
    cause: anyhow::Error,
) -> anyhow::Error {
    let name = &failed_plan.stack.name;
    // A rollback leaves nothing to resume.
    let cause = format!("{cause:#}").replace(RESUME_HINT, "");
    let result = Box::pin(return_to_last_good(clients, lease, failed_plan, &cause)).await;
    anyhow!(
        "{cause}\ntepui: {name}: {}",
        result.unwrap_or_else(|error| format!("not rolled back: {error:#}"))
    )
}

async fn return_to_last_good(
    clients: &Clients,
    lease: &Lease<'_>,
    failed_plan: &Plan,
    cause: &str,
) -> anyhow::Result<String> {
    let last_good = Box::pin(find_last_good(clients, &failed_plan.stack.name)).await?;
    let LastGood { restored, current, is_running } = last_good.context("no good release is recorded yet")?;
    // Marathon may still be reverting a service, which the rollback then waits for.
    if is_running && plan::running(&restored.stack, &current.snapshot).is_empty() {
        return Ok(format!(
            "still runs release {}, so there is nothing to roll back",
            restored.summary.number
        ));
    }
    let mut rollback = Box::pin(Rollback::plan(clients, lease, restored, &current)).await?;
    rollback.plan.passwords.add_all(&failed_plan.passwords);
    lease.record_failure(cause).await?;
    let result = Box::pin(rollback.run(clients, lease)).await;
    let is_success = result.is_ok();
    let message = result.unwrap_or_else(|error| format!("{error:#}"));
    lease.finish(is_success, &message).await;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    fn target(last_result: &Value, requested: Option<u64>) -> Result<Option<u64>, String> {
        let record: StackRecord = view(&json!({
            "name": "shop", "releases": [{"number": 3}, {"number": 1, "is_good": true}],
            "settings": {"rollback_target": 1}, "last_result": last_result,
        }));
        let target = named_target(&record, requested).map_err(|error| error.to_string())?;
        Ok(target.map(|release| release.number))
    }

    #[test]
    fn only_an_unfinished_rollback_is_resumed() {
        let killed = json!({"is_success": false, "message": "not finished"});
        assert_eq!(target(&killed, None), Ok(Some(1)));
        assert_eq!(target(&killed, Some(3)), Ok(Some(3)));
        assert_eq!(target(&json!({"is_success": true}), None), Ok(None));
    }

    #[test]
    fn a_stack_that_is_down_is_refused() {
        assert!(target(&Value::Null, Some(1)).unwrap_err().starts_with("shop is down;"));
    }

    #[test]
    fn a_rollback_may_stay_only_after_an_attempt_to_leave_the_good_release() {
        let before = |last_result: Value, is_newest_good: bool| {
            let releases = json!([{"number": 2, "is_good": is_newest_good}, {"number": 1, "is_good": true}]);
            let record: StackRecord = view(&json!({"releases": releases, "last_result": last_result}));
            release_before_attempt(&record).map(|release| release.number)
        };
        assert_eq!(before(json!({"is_success": false}), true), Some(2));
        assert_eq!(before(json!({"is_success": true, "release": 2}), false), Some(1));
        assert_eq!(before(json!({"is_success": true, "release": 2}), true), None);
        // A rollback has stayed on the release, and found that it fails.
        assert_eq!(before(json!({"is_success": false, "release": 2}), true), None);
    }

    #[test]
    fn a_missing_release_is_refused_with_the_alternatives() {
        assert_eq!(
            target(&json!({"is_success": true}), Some(2)),
            Err("shop has no release 2; name one of these: 1, 3 (unconfirmed)".to_owned())
        );
        let error = named_target(&StackRecord::default(), Some(1)).unwrap_err();
        assert!(error.to_string().contains("is recorded yet"), "{error}");
    }
}
