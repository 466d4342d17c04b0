//! `tepui apply`: makes the cluster run what the files define.
//!
//! ```text
//!   files::read      reads the Compose files or native definitions
//!    ▼
//!   Lease::acquire   waits for other commands on this stack (--dry_run takes no lease)
//!    ▼
//!   planning::plan   validates, builds images, validates again, and compares with the cluster
//!    ▼               ──▶ an error or --dry_run ends here, and no workload has changed
//!   confirm          asks before volumes are destroyed
//!    ▼
//!   broken::find     notes the services that don't work, and that the plan doesn't change
//!    ▼
//!   release::review  marks the release of an earlier `compose up -d` as good, if the stack works
//!    ▼
//!   Begin            records the apply in the stack's history
//!    ▼
//!   rollout::run     creates networks, volumes and secrets, and stops what is in the way
//!    │               sends each app and runs each one-shot job as soon as its dependencies allow it
//!    ▼               waits until all apps work
//!   teardown::run    deletes what --prune removes
//!    ▼
//!   secrets::prune   deletes unused copies of mounted files
//!    ▼
//!   release::keep    records what the stack runs now
//!    ▼
//!   Finish           records the result, and releases the lease
//! ```
//!
//! A failure after `Begin` undoes nothing, except with `--rollback`. Each step can be repeated, so the same command resumes.
//! A service that was [broken](stack::logic::health::broken) before fails the command only after the last step.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::bail;
use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print;
use command_line::process::forbid_core_files;
use model::stacks::StackChange;
use stack::logic::planner::facts::Facts;
use stack::logic::planner::options::Options;
use stack::logic::planner::plan::Plan;
use stack::logic::planner::services::ServiceSelection;
use stack::rollout::rollback;

use super::arguments::{self, args};
use super::build::prebuilt;
use super::{PlanFlags, RunFlags, ServerFlags, connect, files, interaction, planning};

pub use stack::logic::definitions::single_run::Decisive;
pub use stack::logic::health::target::Wait;
use stack::read::{broken, stand_in};
use stack::rollout::record::Lease;
use stack::rollout::{Outcome, release, secrets, teardown};
use stack::{Clients, rollout, with_timeout};

model::flags! {
    pub struct ApplyFlags {
        plan: PlanFlags,
        /// Validate and print the changes, without making them.
        dry_run: bool,
        /// After a failure, return the whole stack to its last good release. The exit code is still 1.
        rollback: bool,
        run: RunFlags,
        servers: ServerFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<ApplyFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS
        .add_to(command.args(args()))
        .about("Create or update a stack from Compose files or native definitions, and wait until it works")
        .after_help(
            "Everything is validated before anything changes. Ctrl-C stops only the waiting, and the same command \
             resumes.",
        )
}

/// What `tepui compose up` adds to the flags.
#[derive(Debug, Default)]
pub struct Request {
    pub selection: ServiceSelection,
    pub prune: bool,
    /// Also start the services that have finished with success.
    pub rerun: bool,
    /// Leave new and changed services stopped.
    pub only_creates: bool,
    /// Deploy what `compose build` has made.
    pub uses_prebuilt: bool,
    /// Make `--no_build` the default.
    pub keeps_images: bool,
    pub decisive: Decisive,
    pub wait: Wait,
    pub timeout: Option<std::time::Duration>,
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    execute(&flags, arguments::options(matches)?, Request::default())
}

/// Plans and applies a stack under its lease, in the steps of the diagram above. `tepui compose up` uses it too.
pub fn execute(flags: &Flags, project: compose::Options, request: Request) -> CommandResult {
    let Request { selection, prune, rerun, wait, .. } = request;
    let run_flags: RunFlags = flags.typed();
    let mut options =
        Options { volumes: run_flags.volumes.get()?, selection, ..planning::read_options(flags)? };
    options.prune |= prune;
    options.decisive = request.decisive;
    if request.keeps_images {
        options.building.is_wanted.get_or_insert(false);
    }
    if options.volumes && !options.prune {
        return Err(usage("--volumes destroys the data of what --prune removes; give both, or neither"));
    }

    let apply_flags: ApplyFlags = flags.typed();
    options.is_dry_run = apply_flags.dry_run.get()?;
    let rolls_back = apply_flags.rollback.get()?;
    let is_confirmed = run_flags.yes.get()?;
    let force_unlock = run_flags.force_unlock.get()?;
    let timeout = run_flags.timeout.get()?.or(request.timeout);

    forbid_core_files();
    options.is_name_implied = project.name.is_none();
    let mut source = files::read(project, &options.selection.named)?;
    let name = &source.name();
    if let Some(project) = source.project() {
        options.selection.respell(project);
    }

    block_on(async {
        let clients = connect(flags).await.map_err(|error| files::prefer_own_errors(&source, error))?;
        stand_in::keep(&clients, &mut source).await.map_err(failed)?;
        if request.uses_prebuilt
            && let Some(project) = source.project()
        {
            options.building.prebuilt =
                Box::pin(prebuilt::undeployed(&clients, project, &options)).await.map_err(failed)?;
        }
        if options.is_dry_run {
            let (plan, _) = Box::pin(planning::plan(&clients, &source, &options)).await.map_err(failed)?;
            print::line(&format!("{}{name}: dry run, nothing was changed", plan.describe()))
                .map_err(failed)?;
            return Ok(ExitCode::SUCCESS);
        }

        let lease = Lease::new(&clients.master, name).map_err(failed)?;
        let work = async {
            with_timeout(timeout, lease.acquire(force_unlock)).await?;
            let (mut plan, mut facts) = Box::pin(planning::plan(&clients, &source, &options)).await?;
            // A closed pipe must not end the command with success before anything is applied.
            let _ = print::text(&plan.describe());
            interaction::confirm(&plan.removal, is_confirmed).await?;
            plan.broken = Box::pin(broken::find(&clients, &plan, &mut facts)).await?;

            // Without changes, a rollout that waits judges the running release itself.
            let baseline = if rolls_back || plan.has_changes() || wait != Wait::Works {
                Box::pin(release::review(&clients, &lease, &plan, &mut facts, rolls_back)).await?
            } else {
                None
            };
            lease
                .update(StackChange::Begin { origin: plan.origin.clone(), settings: plan.settings.clone() })
                .await?;

            plan.broken.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
            let changes = async {
                let outcome = if request.only_creates {
                    Box::pin(rollout::create::run(&clients, &plan)).await?
                } else if rolls_back {
                    rollout::run_strictly(&clients, &plan, rerun).await?
                } else {
                    rollout::run(&clients, &plan, wait, rerun).await?
                };
                // A withheld service may still need what the files no longer have.
                if outcome.shortfall.withheld.is_empty() {
                    Box::pin(remove_unused(&clients, &plan, &facts, options.prune)).await?;
                }
                Ok(outcome)
            };
            let outcome = match with_timeout(timeout, Box::pin(changes)).await {
                Ok(outcome) => outcome,
                Err(cause) => {
                    let error = if rolls_back {
                        Box::pin(rollback::undo(&clients, &lease, &plan, baseline, cause)).await
                    } else {
                        Box::pin(rollback::advise(&clients, &plan, cause)).await
                    };
                    Box::pin(stack::rollout::outdated_secrets::note_after_failure(&clients, &plan.stack))
                        .await;
                    return Err(error);
                }
            };

            if outcome.shortfall.withheld.is_empty()
                && let Some(project) = source.project()
                && let Err(error) = prebuilt::mark_deployed(project, &options)
            {
                stack::progress::warn(format_args!(
                    "the next `up` may deploy the last `compose build` again: {error:#}"
                ));
            }
            Box::pin(conclude(&clients, &lease, &plan, &facts, &outcome)).await
        };
        interaction::guard(&lease, Box::pin(work)).await.map_err(failed)
    })
}

/// Records what a rollout has left, and returns the result for the stack's history. Fails if a service still does.
async fn conclude(
    clients: &Clients,
    lease: &Lease<'_>,
    plan: &Plan,
    facts: &Facts,
    outcome: &Outcome,
) -> anyhow::Result<StackChange> {
    let shortfall = &outcome.shortfall;
    let is_complete = shortfall.withheld.is_empty();
    let settings = stack::logic::images::kept_images::after_apply(plan);
    if is_complete && settings != plan.settings {
        lease.update(StackChange::Begin { origin: plan.origin.clone(), settings }).await?;
    }

    let has_changed = plan.has_changes() || plan.is_resumed || outcome.has_started;
    let unchanged = if has_changed { None } else { Some(&facts.snapshot) };
    if !shortfall.is_total(plan) {
        Box::pin(release::keep(clients, lease, plan, outcome, unchanged)).await;
    }
    Box::pin(stack::rollout::outdated_secrets::note(clients, &plan.stack)).await;

    if let Some(error) = shortfall.describe(plan, shortfall.result(plan)) {
        bail!(error);
    }
    let message = if has_changed { "applied" } else { "up to date" };
    let _ = print::line(&format!("{}: {message}", plan.stack.name));
    Ok(StackChange::Finish { is_success: true, message: message.to_owned() })
}

/// Carries out the removals of a plan, and deletes unused copies of mounted files.
async fn remove_unused(
    clients: &Clients,
    plan: &Plan,
    facts: &Facts,
    is_pruning: bool,
) -> anyhow::Result<()> {
    let name = &plan.stack.name;
    teardown::run(clients, name, &plan.removal).await?;

    let facts = if plan.has_changes() || plan.is_resumed { None } else { Some(facts) };
    let applied = secrets::Applied { stack: &plan.stack, is_pruning, facts };
    match secrets::prune(clients, name, Some(applied)).await {
        // The stack works, and the next apply tries again.
        Err(error) if !is_pruning => {
            stack::progress::warn(format_args!("unused copies of mounted files were not deleted: {error:#}"));
            Ok(())
        }
        result => result,
    }
}
