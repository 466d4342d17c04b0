//! `tepui apply`, `diff` and `delete`: manage a stack that native definitions or Compose files describe.
//!
//! [`files`] reads the files, and [`snapshot`] the cluster. [`prepare`] has the servers validate the stack, and makes a
//! plan with the pure functions of [`plan`], [`placement`] and [`removal`]. [`rollout`] carries it out. There is no state
//! file: a label on each object names its stack.

mod agents;
pub mod apply;
pub mod delete;
pub mod diff;
mod dry_run;
mod files;
#[cfg(test)]
mod fixtures;
pub mod native;
mod networks;
mod placement;
mod plan;
mod prepare;
mod pull_secret;
mod removal;
mod rollout;
mod secrets;
mod snapshot;
mod subnet;
mod succession;
mod teardown;

use std::future::Future;
use std::time::Duration;

use anyhow::anyhow;
use client::{Chronos, Marathon, Master};
use command_line::connection::{self, ChronosFlag, Connection, MarathonFlag, OptionalMasterFlag};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use command_line::print::{self, visible};
use compose::{Problem, Problems};

/// Maximum number of requests in parallel.
const MAX_PARALLEL: usize = 32;

model::flags! {
    /// The servers of the cluster.
    pub struct ServerFlags {
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        master: OptionalMasterFlag,
        connection: connection::ConnectionFlags,
    }

    /// Flags of `apply` and `diff`.
    pub struct PlanFlags {
        /// Remove the stack's apps, pods, jobs and networks that are no longer in the files.
        prune: bool,
        /// Take over apps, pods and jobs that belong to no stack, or to another one.
        adopt: bool,
        /// Start over with empty volumes in place of missing ones, or those that an unreachable agent may have.
        force: bool,
        /// Treat warnings as errors.
        strict: bool,
        /// Compose: publish ports on any free port of the agent, instead of the given ones.
        dynamic_ports: bool,
        /// Compose: memory limit of services without one, in MB or as a size such as 1G. Default: unlimited.
        default_memory_limit: Option<String>,
        /// Secret with Docker's config.json for pulling the images, instead of that of `tepui image login`.
        pull_secret: Option<String>,
    }

    /// Flags of `apply` and `delete`.
    pub struct RunFlags {
        /// Also destroy the persistent and named volumes of what is removed. They go to their agent's trash.
        volumes: bool,
        /// Don't ask before volumes are destroyed.
        yes: bool,
        /// Stop waiting after this time, with exit code 1. Running the command again resumes it.
        timeout: Option<Duration>,
    }
}

struct Clients {
    marathon: Marathon,
    chronos: Chronos,
    master: Master,
    /// Whether this is a cluster of `tepui server`, which always has Chronos and DNS.
    is_joined: bool,
    /// Whether nothing says that the cluster has a Chronos.
    is_chronos_optional: bool,
}

impl Clients {
    async fn connect(flags: &Flags) -> Result<Clients, CommandError> {
        let connection = Connection::new(flags);
        let marathon = connection.marathon()?;
        let chronos = connection.chronos()?;
        let master = marathon.registration(connection.optional_masters()?).await.map_err(failed)?.master;
        let is_joined = flags.context.is_some() || flags.local_server.is_some();
        let is_chronos_optional = !is_joined && !flags.typed::<ChronosFlag>().chronos.is_given();
        Ok(Clients { marathon, chronos, master, is_joined, is_chronos_optional })
    }
}

/// The problems of a stack, which are collected so that one run reports all of them.
#[derive(Debug, Default)]
struct Findings {
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    /// Warnings that `--strict` doesn't turn into errors.
    notes: Vec<Problem>,
}

impl Findings {
    /// Prints the warnings, and fails if there are errors.
    fn report(mut self, is_strict: bool) -> anyhow::Result<()> {
        if is_strict {
            self.errors.append(&mut self.warnings);
        }
        self.warnings.append(&mut self.notes);
        self.warnings.sort();
        self.warnings.dedup();
        super::compose::warn(&self.warnings);
        if self.errors.is_empty() { Ok(()) } else { Err(invalid(self.errors)) }
    }
}

fn warn(text: impl std::fmt::Display) {
    print::note(format_args!("tepui: warning: {}", visible(&text.to_string())));
}

/// One error with a line for each problem.
fn invalid(mut problems: Vec<Problem>) -> anyhow::Error {
    problems.sort();
    problems.dedup();
    super::compose::invalid(Problems(problems))
}

async fn with_timeout(
    limit: Option<Duration>,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let Some(limit) = limit else { return work.await };
    let expired = |_| anyhow!("not finished after {limit:?}; run the command again to resume");
    tokio::time::timeout(limit, work).await.map_err(expired)?
}
