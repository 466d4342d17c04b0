//! `tepui apply`, `diff`, `rollback` and `delete`: manage a stack that native definitions or Compose files describe.
//!
//! [`read`] collects the facts, [`logic`] makes a plan of them, and [`rollout`] carries it out. A label on each object
//! names its stack, and the master keeps the stack's record and its releases.

pub mod apply;
pub(crate) mod arguments;
pub(crate) mod build_only;
pub mod delete;
pub mod diff;
#[cfg(test)]
mod fixtures;
pub(crate) mod logic;
pub(crate) mod one_off;
mod planning;
pub(crate) mod read;
pub mod rollback;
pub(crate) mod rollout;

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use anyhow::anyhow;
use client::{Chronos, Marathon, Master};
use command_line::connection::{self, ChronosFlag, Connection, MarathonFlag, OptionalMasterFlag};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use command_line::print::{self, visible};
use compose::{Problem, Problems};
use routing::warning::RouteWarning;

use crate::cluster_images::registry::Registry;

pub(crate) use read::agents::silent_agents;
pub use rollout::build::{BuildFlags, BuilderFlags};
pub(crate) use rollout::restart::RestartRelease;

/// Maximum number of requests in parallel.
pub(crate) const MAX_PARALLEL: usize = 32;

/// Ends the error of a timeout.
const RESUME_HINT: &str = "; run the command again to resume";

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
        /// Take over apps, pods and jobs that belong to no stack, or to another one, and a stack of another project.
        adopt: bool,
        /// Start over with empty volumes in place of missing ones. Services that aren't deployed also give up those on
        /// unreachable agents.
        force: bool,
        /// Compose: in writable files and directories, replace the files that both you and a container have changed, and
        /// remove those that the project no longer has. Refused if it would mix binary data of both.
        overwrite_files: bool,
        /// Compose: mount the project's real files and directories, instead of copies. Run the command on an agent's
        /// host; the services that mount them stay there. The stack keeps it, also after `down`.
        in_place: bool,
        /// Treat warnings as errors.
        strict: bool,
        /// Resolve the tags of all images again, and deploy those that have moved.
        pull: bool,
        /// Compose: publish ports on any free port of the agent, instead of the given ones. The stack keeps it.
        dynamic_ports: bool,
        /// Compose: memory limit of services without one, in MB or as a size such as 1G, or none. The stack keeps it.
        default_memory_limit: Option<String>,
        /// Secret with Docker's config.json for pulling the images, instead of that of `tepui image login`, or none.
        /// The stack keeps it.
        pull_secret: Option<String>,
        building: BuildFlags,
    }

    /// Flags of `apply` and `delete`.
    pub struct RunFlags {
        /// Also destroy the persistent and named volumes of what is removed. They go to their agent's trash.
        volumes: bool,
        /// Don't ask before volumes are destroyed.
        yes: bool,
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        /// Stop waiting after this time, with exit code 1. Running the command again resumes it.
        timeout: Option<Duration>,
    }
}

pub(crate) struct Clients {
    pub marathon: Marathon,
    pub chronos: Chronos,
    pub master: Master,
    registry: Option<Registry>,
    servers: logic::port_holders::Servers,
    /// Whether this is a cluster of `tepui server`, which always has Chronos and DNS.
    is_joined: bool,
    /// Whether nothing says that the cluster has a Chronos.
    pub is_chronos_optional: bool,
}

impl Clients {
    pub async fn connect(flags: &Flags) -> Result<Clients, CommandError> {
        let connection = Connection::new(flags);
        let marathon = connection.marathon()?;
        let chronos = connection.chronos()?;
        let master = marathon.registration(connection.optional_masters()?).await.map_err(failed)?.master;
        let is_joined = flags.context.is_some() || flags.local_server.is_some();
        let is_chronos_optional = !is_joined && !flags.typed::<ChronosFlag>().chronos.is_given();
        let registry = Box::pin(Registry::find(flags, &master)).await?;
        let view = match &flags.context {
            Some(context) => Some(&context.profile.view),
            None => flags.local_server.as_ref().map(|server| &*server.view),
        };
        let servers = view.map(logic::port_holders::Servers::of).unwrap_or_default();
        Ok(Clients { marathon, chronos, master, registry, servers, is_joined, is_chronos_optional })
    }
}

/// The problems of a stack, which are collected so that one run reports all of them.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    /// Warnings that `--strict` doesn't turn into errors.
    notes: Vec<Problem>,
    /// The meaning of the `warnings` that are about routes.
    route_warnings: BTreeMap<Problem, RouteWarning>,
}

impl Findings {
    /// Adds the warning that a dry run has given as `text`.
    fn add_scheduler_warning(&mut self, problem: Problem, text: &str) {
        if let Some(warning) = RouteWarning::decode(text) {
            self.route_warnings.insert(problem.clone(), warning);
        }
        self.warnings.push(problem);
    }

    /// Prints the warnings, and fails if there are errors.
    fn report(mut self, is_strict: bool) -> anyhow::Result<()> {
        if is_strict {
            self.errors.append(&mut self.warnings);
        }
        self.warnings.append(&mut self.notes);
        self.warnings.sort();
        self.warnings.dedup();
        arguments::warn(&self.warnings);
        if self.errors.is_empty() { Ok(()) } else { Err(invalid(self.errors)) }
    }
}

pub(crate) fn warn(text: impl std::fmt::Display) {
    print::note(format_args!("tepui: warning: {}", visible(&text.to_string())));
}

/// One error with a line for each problem.
fn invalid(mut problems: Vec<Problem>) -> anyhow::Error {
    problems.sort();
    problems.dedup();
    arguments::invalid(Problems(problems))
}

async fn with_timeout<T>(
    limit: Option<Duration>,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let Some(limit) = limit else { return work.await };
    let expired = |_| anyhow!("not finished after {limit:?}{RESUME_HINT}");
    tokio::time::timeout(limit, work).await.map_err(expired)?
}
