//! Prepares `tepui compose run`: applies everything that a service needs, but not the service itself.

use std::process::ExitCode;

use anyhow::Context as _;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, block_on, failed, usage};
use command_line::process::forbid_core_files;
use compose::stack::Object;
use compose::translate::ids;
use model::stacks::StackChange;

use super::prepare::{Options, plan};
use super::record::Lease;
use super::services::ServiceSelection;
use super::watch::Wait;
use super::{Clients, files, rollout};

pub(crate) struct Prepared {
    /// The service as `apply` would deploy it.
    pub object: Object,
    /// How many of its arguments are its `command`. Those before belong to its `entrypoint`.
    pub command_length: usize,
}

/// The inner error is the exit code after a signal. Services that run are not updated.
pub(crate) fn prepare(
    flags: &Flags,
    project: compose::Options,
    service: &str,
    no_deps: bool,
) -> Result<Result<Prepared, ExitCode>, CommandError> {
    let named = vec![service.to_owned()];
    forbid_core_files();
    let source = files::read(project, &named)?;
    let project = source.project().ok_or_else(|| usage("the files are not a Compose project"))?;
    let command_length = project.services.get(service).map_or(0, |node| node.list("command").len());
    let selection = ServiceSelection { named, no_deps, no_recreate: true, ..ServiceSelection::default() };
    let options = Options { selection, prune: false, ..Options::read(flags)? };
    let name = &source.name();
    let own = ids(name, service);
    let mut prepared = None;
    let code = block_on(async {
        let clients = Clients::connect(flags).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;
        let work = async {
            lease.acquire(false).await?;
            let mut plan = Box::pin(plan(&clients, &source, &options)).await?;
            let object = plan.stack.objects.iter().find(|object| own.contains(&object.id));
            let object = object.context("the service is not in the stack")?.clone();
            plan.skipped.insert(object.id.clone());
            plan.twins.retain(|key| !own.contains(&key.id));
            lease
                .update(StackChange::Begin { origin: plan.origin.clone(), settings: plan.settings.clone() })
                .await?;
            Box::pin(rollout::run(&clients, &plan, Wait::Healthy, false)).await?;
            prepared = Some(Prepared { object, command_length });
            Ok(StackChange::Release)
        };
        lease.guard(Box::pin(work)).await.map_err(failed)
    })?;
    Ok(prepared.ok_or(code))
}
