//! Returns a stack to an earlier [release](crate::logic::release), also after a failed `apply --rollback`.
//!
//! The release takes the place of the files, and passes through the steps of `apply --prune`. Its number is stored in
//! the stack's settings, so the next rollback resumes one that was interrupted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use client::text::visible;
use model::history::short_commit;
use model::releases::ReleaseSummary;
use model::stacks::{StackChange, StackRecord, StackSettings};

use super::record::Lease;
use super::{Outcome, release, teardown};
use crate::logic::files::in_place;
use crate::logic::health::broken::Broken;
use crate::logic::health::target::Wait;
use crate::logic::planner::losses::Accepted;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::{self, Plan};
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::planner::source::Source;
use crate::logic::release::baseline::Baseline;
use crate::logic::release::{Current, Restored, choice, lost};
use crate::read::broken;
use crate::read::planning::Draft;
use crate::read::release::{fetch_record, require_artifacts};
use crate::read::rollback_target::{Search, search};
use crate::{Clients, RESUME_HINT, progress, with_timeout};

/// For the advice after a failed apply, whose cause may be an outage of the servers.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(5);

/// The record of a stack that exists. A lease creates an empty one for any name, and older versions kept none.
async fn find_record(clients: &Clients, name: &str) -> anyhow::Result<StackRecord> {
    let empty = || StackRecord { name: name.to_owned(), ..StackRecord::default() };
    let record = fetch_record(clients, name).await?.unwrap_or_else(empty);
    if record.history().next().is_none() {
        let snapshot = Box::pin(Snapshot::fetch(clients)).await?;
        if snapshot.owned_by(name).next().is_none() {
            bail!("there is no stack {name} that you may view; `tepui compose ls` lists them");
        }
    }
    Ok(record)
}

/// The [release before the last attempt](choice::release_before_attempt), if it still runs.
async fn surviving_release(clients: &Clients, current: &mut Current) -> anyhow::Result<Option<Restored>> {
    let Some(summary) = choice::release_before_attempt(&current.record).cloned() else { return Ok(None) };
    let restored = Box::pin(current.restore(clients, &summary)).await?;
    let is_running = Box::pin(current.runs(clients, &restored)).await?;
    Ok(is_running.then_some(restored))
}

/// The newest good release that differs from what runs.
async fn default_target(clients: &Clients, current: &mut Current) -> anyhow::Result<Restored> {
    let name = current.record.name.clone();
    let Search { target, skipped, .. } = Box::pin(search(clients, current, choice::is_default)).await?;
    if let Some(restored) = target {
        if !skipped.is_empty() {
            progress::note(format_args!("{name}: skipping these releases: {}", choice::list(&skipped)));
        }
        return Ok(restored);
    }

    if skipped.is_empty() {
        bail!(
            "no release of {name} that differs from what runs is recorded yet; apply the earlier files instead"
        );
    }
    bail!(
        "the other releases of {name} have failed, were rolled back, or were never seen to work: {}; to return to one of them, give its number",
        choice::list(&skipped)
    )
}

/// A rollback that has passed all checks.
pub struct Rollback {
    pub restored: Restored,
    pub plan: Plan,
    /// Whether the release has survived a failed apply, so that the rollback only checks that it works.
    pub stays: bool,
    /// Whether it returns to the release that the last command has rolled back.
    pub undoes: bool,
    /// Says how to reach the release before this one.
    pub further_back: String,
    /// Says how to reach the release before the one that runs.
    pub alternative: String,
    /// If it resumes a rollback, the services that the earlier attempt hasn't broken. Only those are excused.
    spared: Option<BTreeSet<String>>,
}

impl Rollback {
    /// Chooses the release, and plans the return to it. A dry run doesn't hold the lease.
    pub async fn choose(
        clients: &Clients,
        lease: &Lease<'_>,
        name: &str,
        requested: Option<u64>,
        accepted: &Accepted,
    ) -> anyhow::Result<Rollback> {
        let record = Box::pin(find_record(clients, name)).await?;
        let named = choice::named_target(&record, requested)?.cloned();
        let mut current = Box::pin(Current::fetch(clients, record)).await?;
        let refused = |error: anyhow::Error| anyhow!("{error:#}\ntepui: {name}: nothing was changed");

        if named.is_none()
            && let Some(restored) = Box::pin(surviving_release(clients, &mut current)).await?
        {
            let mut rollback = Box::pin(Rollback::plan(clients, lease, restored, &current, accepted))
                .await
                .map_err(refused)?;
            rollback.stays = true;
            // Otherwise the next rollback would resume this one after a failure, and not go further back.
            rollback.plan.settings.rollback_target = None;
            return Ok(rollback);
        }

        let restored = match named {
            Some(summary) => Box::pin(current.restore(clients, &summary)).await?,
            None => Box::pin(default_target(clients, &mut current)).await?,
        };
        let mut rollback =
            Box::pin(Rollback::plan(clients, lease, restored, &current, accepted)).await.map_err(refused)?;

        if choice::unfinished_target(&current.record) == Some(rollback.restored.summary.number)
            && let Some(summary) = current.record.releases.first().cloned()
        {
            let left = Box::pin(current.restore(clients, &summary)).await?;
            rollback.spared = Some(Box::pin(current.spared_since(clients, &left)).await?);
        }
        Ok(rollback)
    }

    pub(super) async fn plan(
        clients: &Clients,
        lease: &Lease<'_>,
        restored: Restored,
        current: &Current,
        accepted: &Accepted,
    ) -> anyhow::Result<Rollback> {
        let record = &current.record;
        let number = restored.summary.number;
        let is_stored = choice::is_stored(record, number);
        if is_stored {
            // From here on, the images and file copies that the checks find are not evicted.
            lease.update(StackChange::HoldRelease(number)).await?;
        }

        in_place::check_release(&restored.stack, &record.settings, &current.snapshot)?;
        lost::check_volumes(&restored, current)?;
        let source = Source::Release(Box::new(restored.clone()));
        let options = Options { prune: true, accepted: accepted.clone(), ..Options::default() };
        let (mut plan, _) = Box::pin(Draft::new(clients, &source, &options)).await?.finish(&options)?;
        Box::pin(require_artifacts(clients, &restored, &plan)).await?;
        restored.adapt(&mut plan);
        plan.down = Box::pin(broken::down(clients, &plan)).await?;
        if !is_stored {
            // No later command could resume the return to a baseline.
            plan.settings.rollback_target = None;
        }

        Ok(Rollback {
            restored,
            plan,
            stays: false,
            spared: None,
            undoes: choice::just_left(record) == Some(number),
            further_back: choice::further_back(record, number),
            alternative: choice::further_back(
                record,
                record.releases.first().map_or(number, |newest| newest.number),
            ),
        })
    }

    /// Lets the `failing` apps that the rollback doesn't change go on failing.
    fn excuse(&mut self, failing: &BTreeSet<String>) {
        self.plan.broken = Broken::new(&self.plan, failing, &Snapshot::default(), true);
    }

    /// The release, a line for each change, and what stays as it is.
    pub fn describe(&self) -> String {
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

        let undo = if self.undoes { ", which undoes the last rollback" } else { "" };
        let notes: String = self.restored.notes.iter().map(|note| visible(note) + "\n").collect();
        format!(
            "{name}: returning to release {number}{commit}{undo}\n{}{notes}{name}: a rollback runs no migration, changes no data \
             and deletes no volume\n",
            self.plan.describe()
        )
    }

    /// Performs a rollback that a user has asked for, and returns the result for the stack's history. Fails if a service
    /// still does.
    pub async fn complete(
        &mut self,
        clients: &Clients,
        lease: &Lease<'_>,
        timeout: Option<Duration>,
    ) -> anyhow::Result<String> {
        // A release that stays is only checked, so each of its failures counts.
        if !self.stays {
            let mut failing = Box::pin(broken::failing(clients, &self.plan)).await?;
            failing.retain(|id| self.spared.as_ref().is_none_or(|spared| spared.contains(id)));
            self.excuse(&failing);
            self.plan.broken.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        }

        progress::result(self.describe().trim_end_matches('\n'));
        let (message, outcome) = with_timeout(timeout, Box::pin(self.run(clients, lease))).await?;
        if let Some(error) = outcome.shortfall.describe(&self.plan, &message) {
            // After a failure in the history, the next rollback would resume this one.
            lease.finish(true, &message).await;
            bail!("{error}\ntepui: {}: {}", self.plan.stack.name, self.further_back);
        }
        Ok(message)
    }

    /// Deploys the release, and records it.
    pub(super) async fn run(
        &self,
        clients: &Clients,
        lease: &Lease<'_>,
    ) -> anyhow::Result<(String, Outcome)> {
        let Rollback { restored, plan, stays, further_back, .. } = self;
        let number = restored.summary.number;

        // The origin keeps its services until the end, since they tell which apps the last apply has stopped.
        lease
            .update(StackChange::Begin { origin: plan.origin.clone(), settings: plan.settings.clone() })
            .await?;

        let changes = async {
            let outcome = Box::pin(super::run(clients, plan, Wait::Works, false)).await?;
            Box::pin(teardown::run(clients, &plan.stack.name, &plan.removal)).await?;
            anyhow::Ok(outcome)
        };
        let outcome = match changes.await {
            Err(error) if *stays => {
                // With a release in this entry, the next rollback doesn't take it for a failed apply.
                Box::pin(release::keep_restored(lease, restored, &Outcome::default())).await;
                bail!("release {number} still runs, but fails: {error:#}\ntepui: {further_back}");
            }
            result => result.with_context(|| format!("the rollback to release {number} has failed"))?,
        };

        let settings = StackSettings {
            separation: plan.separation.result,
            inputs: plan.inputs.clone(),
            ..plan.settings.clone()
        };
        lease.update(StackChange::Begin { origin: restored.final_origin(), settings }).await?;
        Box::pin(release::keep_restored(lease, restored, &outcome)).await;
        let verb = if *stays { "still runs" } else { "rolled back to" };
        Ok((format!("{verb} release {number}"), outcome))
    }
}

/// The baseline, or else the newest good release, as a failed apply finds it.
struct LastGood {
    restored: Restored,
    current: Current,
    /// Whether the stack still has its definitions.
    is_running: bool,
}

async fn find_last_good(
    clients: &Clients,
    name: &str,
    baseline: Option<Baseline>,
) -> anyhow::Result<Option<LastGood>> {
    let record = fetch_record(clients, name).await?.unwrap_or_default();
    let summary = baseline.as_ref().map(|baseline| &baseline.summary).or(choice::last_good(&record));
    let Some(summary) = summary.cloned() else { return Ok(None) };

    let mut current = Box::pin(Current::fetch(clients, record)).await?;
    let restored = match baseline {
        Some(baseline) => Restored::new(&summary, baseline.release, &mut current),
        None => Box::pin(current.restore(clients, &summary)).await?,
    };
    let is_running = Box::pin(current.runs(clients, &restored)).await?;
    Ok(Some(LastGood { restored, current, is_running }))
}

/// Adds to the error of an apply that the last good release still runs, or else the command that returns to it.
pub async fn advise(clients: &Clients, plan: &Plan, cause: anyhow::Error) -> anyhow::Error {
    if !plan.has_changes() && !plan.is_resumed {
        return cause;
    }

    let name = &plan.stack.name;
    let found = with_timeout(Some(ADVICE_TIMEOUT), Box::pin(find_last_good(clients, name, None))).await;
    let Some(last_good) = client::decoration(found).flatten() else { return cause };
    let number = last_good.restored.summary.number;
    if last_good.is_running {
        anyhow!("{cause:#}\ntepui: {name}: still runs release {number}")
    } else if in_place::check_release(&last_good.restored.stack, &plan.settings, &last_good.current.snapshot)
        .is_err()
    {
        cause
    } else {
        anyhow!("{cause:#}\ntepui: `tepui rollback -p {name}` returns the whole stack to release {number}")
    }
}

/// Returns to the last good release after a failed apply. The error has the cause and the result of the rollback.
pub async fn undo(
    clients: &Clients,
    lease: &Lease<'_>,
    failed_plan: &Plan,
    baseline: Option<Baseline>,
    cause: anyhow::Error,
) -> anyhow::Error {
    let name = &failed_plan.stack.name;
    // A rollback leaves nothing to resume.
    let cause = format!("{cause:#}").replace(RESUME_HINT, "");
    let result = Box::pin(return_to_last_good(clients, lease, failed_plan, baseline, &cause)).await;
    anyhow!(
        "{cause}\ntepui: {name}: {}",
        result.unwrap_or_else(|error| format!("not rolled back: {error:#}"))
    )
}

async fn return_to_last_good(
    clients: &Clients,
    lease: &Lease<'_>,
    failed_plan: &Plan,
    baseline: Option<Baseline>,
    cause: &str,
) -> anyhow::Result<String> {
    let name = &failed_plan.stack.name;
    let has_baseline = baseline.is_some();
    let last_good = Box::pin(find_last_good(clients, name, baseline)).await?;
    let LastGood { restored, current, is_running } = last_good.context("no good release is recorded yet")?;
    // Marathon may still be reverting a service, which the rollback then waits for. It also records a baseline.
    if is_running && !has_baseline && plan::running(&restored.stack, &current.snapshot).is_empty() {
        return Ok(format!(
            "still runs release {}, so there is nothing to roll back",
            restored.summary.number
        ));
    }

    let mut rollback = Box::pin(Rollback::plan(clients, lease, restored, &current, &Accepted::all())).await?;
    rollback.plan.passwords.add_all(&failed_plan.passwords);
    rollback.excuse(&failed_plan.broken.excused);
    rollback.plan.broken.limits_wait = true;
    lease.record_failure(cause).await?;
    progress::result(rollback.describe().trim_end_matches('\n'));
    let result = Box::pin(rollback.run(clients, lease)).await;
    let is_success = result.is_ok();
    let message = result.map_or_else(|error| format!("{error:#}"), |(message, _)| message);
    lease.finish(is_success, &message).await;
    Ok(format!("{message}\ntepui: {name}: {}", rollback.further_back))
}
