//! `tepui apply`, `diff`, `rollback` and `delete`: manage a stack that native definitions or Compose files describe.
//!
//! The crate [`stack`] plans and deploys. This module adds the flags, the terminal, the user's files and the builds.

pub mod apply;
pub(crate) mod arguments;
mod build;
pub(crate) mod build_only;
mod checkout;
pub mod delete;
pub mod diff;
pub(crate) mod edited_files;
pub(crate) mod files;
pub(crate) mod hooked_tasks;
pub(crate) mod interaction;
pub(crate) mod one_off;
pub(crate) mod origin;
pub(crate) mod outdated_files;
pub(crate) mod planning;
pub mod rollback;
pub(crate) mod stop_timeout;

use std::time::Duration;

use command_line::connection::{self, ChronosFlag, Connection, MarathonFlag, OptionalMasterFlag};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use stack::Clients;
use stack::logic::network::port_holders::Servers;

pub(crate) use self::build::push;
pub use self::build::{BuildFlags, BuilderFlags};
use self::checkout::LocalFiles;
use crate::cluster_images::registry;

model::flags! {
    /// The servers of the cluster.
    pub struct ServerFlags {
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        master: OptionalMasterFlag,
        connection: connection::ConnectionFlags,
    }

    /// The flag of each command that makes a plan.
    pub struct AcceptFlag {
        /// Go on despite these losses, each as the refusal has named it, such as port:3000.
        accept: Option<String>,
    }

    /// Flags of `apply` and `diff`.
    pub struct PlanFlags {
        losses: AcceptFlag,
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

pub(crate) async fn connect(flags: &Flags) -> Result<Clients, CommandError> {
    let connection = Connection::new(flags);
    let mut marathon = connection.marathon()?;
    let mut chronos = connection.chronos()?;
    stop_timeout::apply(flags, &mut marathon, &mut chronos).await.map_err(failed)?;
    let master = marathon.registration(connection.optional_masters()?).await.map_err(failed)?.master;
    let is_joined = flags.context.is_some() || flags.local_server.is_some();
    let is_chronos_optional = !is_joined && !flags.typed::<ChronosFlag>().chronos.is_given();
    let registry = Box::pin(registry::find(flags, &master)).await?;
    let view = match &flags.context {
        Some(context) => Some(&context.profile.view),
        None => flags.local_server.as_ref().map(|server| &*server.view),
    };

    Ok(Clients {
        servers: view.map(Servers::of).unwrap_or_default(),
        checkout: Some(Box::new(LocalFiles)),
        marathon,
        chronos,
        master,
        registry,
        is_joined,
        is_chronos_optional,
    })
}
