//! `tepui delete`: removes a stack, and keeps its data unless told otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, visible};
use compose::stack::Kind;
use model::stacks::StackChange;

use super::arguments::{self, args};
use super::logic::placement::PlacedVolume;
use super::logic::prepare::{self, Defined, Options};
use super::logic::removal::{Removal, Selection};
use super::logic::snapshot::{Key, Snapshot};
use super::logic::{earlier_rules, volume_owners};
use super::read::files::{self, Source};
use super::read::{agents, origin};
use super::rollout::record::Lease;
use super::rollout::{release, secrets, teardown};
use super::{Clients, RunFlags, ServerFlags, invalid, warn, with_timeout};

/// How long the check of the running release may delay a deletion. It waits for agents that don't answer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

model::flags! {
    pub struct DeleteFlags {
        run: RunFlags,
        servers: ServerFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS
        // `tepui rm` is what users of Docker type for a container.
        .add_to(command.alias(None::<&str>).args(args()))
        .about("Remove the apps, pods, jobs and networks of a stack; its data stays")
        .after_help(
            "With -p and no -f, no file is read and the whole stack of that name is removed. For a single object, use \
             `tepui app delete APP`, `tepui job delete JOB` or `tepui stop TASK`.\n\nExample: tepui delete -f shop/",
        )
}

/// What `tepui compose down` adds to the flags.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// Only these services; empty for all.
    pub services: &'a [String],
    pub volumes: bool,
    /// With `volumes`, keep the volumes that stand for directories of the project.
    pub keeps_directories: bool,
    pub yes: bool,
    /// Also remove what is no longer in the files.
    pub orphans: bool,
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    execute(&flags, arguments::options(matches)?, Request::default())
}

pub fn execute(flags: &Flags, project: compose::Options, mut request: Request<'_>) -> CommandResult {
    let run_flags: RunFlags = flags.typed();
    request.volumes |= run_flags.volumes.get()?;
    request.yes |= run_flags.yes.get()?;
    let force_unlock = run_flags.force_unlock.get()?;
    let timeout = run_flags.timeout.get()?;

    let source = match files::name_without_files(&project)? {
        Some(name) => Source::named(name),
        None => files::read(project, &[])?,
    };
    let name = &source.name();

    block_on(async {
        let clients = Clients::connect(flags).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;
        let work = async {
            with_timeout(timeout, lease.acquire(force_unlock)).await?;
            let (removal, last_change, hosts) = Box::pin(plan(&clients, &source, request)).await?;
            // The name of a native stack needn't be one of the user's paths.
            if removal.is_empty() && (source.project().is_some() || name.contains('/')) {
                super::read::access::require_role(&clients.master, name).await?;
            }

            let _ = print::text(&removal.describe());
            teardown::confirm(&removal, request.yes).await?;

            let is_deleted = matches!(last_change, StackChange::Delete(_));
            // Users who deploy with `down` and `up -d` would otherwise never have a good release.
            if !request.volumes {
                let confirmation = Box::pin(release::confirm(&clients, &lease, name));
                if tokio::time::timeout(CONFIRM_TIMEOUT, confirmation).await.is_err() {
                    warn(format_args!("failed to check in time whether the last release works"));
                }
            }

            let changes = async {
                keep_hosts(&lease, name, hosts).await?;
                if source.project().is_none() && request.volumes && request.services.is_empty() {
                    lease.update(StackChange::KeepImages(BTreeMap::new())).await?;
                } else if let Err(error) =
                    Box::pin(super::logic::kept_images::remember(&clients, &lease, name)).await
                {
                    warn(format_args!("the next `apply` resolves the tags of {name} again: {error:#}"));
                }
                if is_deleted {
                    Box::pin(super::one_off::stop_all(&clients.master, name)).await?;
                }
                teardown::run(&clients, name, &removal).await?;
                if is_deleted && request.volumes {
                    Box::pin(release::drop_all(&clients, &lease, name)).await?;
                }
                if is_deleted {
                    secrets::prune_deleted(&clients, name).await
                } else {
                    secrets::prune(&clients, name, None).await
                }
            };
            with_timeout(timeout, Box::pin(changes)).await?;

            let outcome = match last_change {
                _ if removal.is_empty() => "nothing to delete",
                StackChange::Release if request.services.is_empty() => "deleted in part",
                _ => "deleted",
            };
            let subject =
                if request.services.is_empty() { name.clone() } else { request.services.join(", ") };
            let _ = print::line(&format!("{subject}: {outcome}"));
            Ok(last_change)
        };
        lease.guard(Box::pin(work)).await.map_err(failed)
    })
}

/// Records where the services have written to host paths, before their definitions go.
async fn keep_hosts(lease: &Lease<'_>, name: &str, hosts: BTreeMap<String, String>) -> anyhow::Result<()> {
    let listed = Vec::from_iter(hosts.iter().map(|(path, host)| format!("{path} on {host}"))).join(", ");
    if hosts.is_empty() {
        return Ok(());
    }
    match lease.update(StackChange::KeepHosts(hosts)).await {
        Err(client::Error::Refused { status: http::StatusCode::BAD_REQUEST, .. }) => {
            warn(format_args!(
                "the master is too old to remember the hosts of {name} ({listed}); pin these services in the file"
            ));
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Selects the objects of the files, or all of the stack if it was only named. Also returns what happens to its record,
/// and the hosts for it to keep.
async fn plan(
    clients: &Clients,
    source: &Source,
    request: Request<'_>,
) -> anyhow::Result<(Removal, StackChange, BTreeMap<String, String>)> {
    let destroys = request.volumes;
    let records = crate::volume::named::Records::fetch(&clients.master).await?;
    let volumes = records.all().map(|record| record.path.clone()).collect();
    let snapshot = &Snapshot { volumes, ..Snapshot::fetch(clients).await? };
    let record =
        clients.master.find_stacks(&source.name()).await?.unwrap_or_default().pop().unwrap_or_default();
    let options = Options::default().with_stored(record.settings);
    let Defined { mut stack, disabled, findings, .. } =
        prepare::define(clients, snapshot, source, &options, &[]).await?;

    // A stack that was only named with `-p` has no files, and so no objects.
    let is_selected_by_name = stack.objects.is_empty();
    let is_whole = request.services.is_empty();
    let selected: BTreeSet<String> =
        request.services.iter().flat_map(|name| compose::translate::ids(&stack.name, name)).collect();
    // The volumes of other services stay, even if those aren't deployed.
    stack.objects.retain(|object| is_whole || selected.contains(&object.id));
    let stack = &stack;

    // Errors must stop the command: invalid definitions are left out, and a stack without objects selects everything.
    if !findings.errors.is_empty() {
        return Err(invalid(findings.errors));
    }
    if !is_selected_by_name
        && let Some(other_origin) = origin::find_other(&record.origin, &origin::of(source))
    {
        let name = &stack.name;
        bail!(
            "the stack {name} belongs to another project, {}; `tepui delete -p {name}` deletes it anyway",
            visible(other_origin)
        );
    }
    snapshot.check_jobs(stack, true)?;

    let mut defined: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
    // A service may have been deployed as a job and be an app now, or the reverse.
    for deployed in source
        .project()
        .into_iter()
        .flat_map(|project| earlier_rules::deployed(project, snapshot).into_values())
    {
        defined.insert(Key::new(if deployed.job().is_some() { Kind::Job } else { Kind::App }, deployed.id()));
    }

    let is_selected = |key: &Key| {
        if is_whole {
            is_selected_by_name || request.orphans || defined.contains(key)
        } else {
            selected.contains(&key.id)
        }
    };
    let (keys, kept_keys): (Vec<Key>, Vec<Key>) =
        snapshot.owned_by(&stack.name).cloned().partition(is_selected);

    for key in kept_keys.iter().filter(|key| is_whole && !snapshot.objects[*key].is_stopped()) {
        let why = if disabled.contains(key) { "its profile isn't active" } else { "it isn't in the files" };
        warn(format_args!("{key} stays, because {why}; `tepui delete -p {}` removes all", stack.name));
    }
    for key in
        defined.iter().filter(|key| is_whole && snapshot.objects.contains_key(*key) && !keys.contains(key))
    {
        warn(format_args!("{key} stays, because it doesn't belong to the stack {}", stack.name));
    }

    let has_replica_volumes = records.all().any(|record| model::replicas::replica_of(&record.path).is_some());
    let agents = if destroys || has_replica_volumes {
        agents::fetch(&clients.master, &records).await?
    } else {
        Vec::new()
    };
    let selection = Selection { keys, stack, is_stack_kept: false, destroys };
    let mut removal = Removal::plan(&selection, snapshot, &agents);
    removal.note_unreachable(records.all());

    // The record knows the volumes that no definition names any more.
    let mut volumes = options.settings.volumes;
    let staying = snapshot.objects.iter().filter(|(key, _)| !selection.keys.contains(key));
    let mounted: BTreeSet<String> =
        staying.flat_map(|(_, deployed)| deployed.definition.named_volumes()).collect();
    let directory = format!("/{}/", stack.name);
    let destroys_all_volumes = destroys && is_selected_by_name && is_whole;
    for path in
        volumes.difference(&mounted).filter(|path| destroys_all_volumes && path.starts_with(&directory))
    {
        removal.add_volume(
            path,
            agents.iter().filter(|state| state.has_volume(path)).map(|state| PlacedVolume::new(path, state)),
        );
    }

    volume_owners::spare_foreign(&clients.master, &mut removal, stack, snapshot, &records).await?;
    if request.keeps_directories {
        removal.keep_project_directories();
    }

    volumes.retain(|path| {
        records.all().any(|record| record.path == *path)
            && removal.volumes.iter().all(|volume| volume.path != *path)
    });
    let record_change =
        if kept_keys.is_empty() { StackChange::Delete(volumes) } else { StackChange::Release };
    Ok((removal, record_change, super::logic::hosts::of_deployed(&stack.name, snapshot)))
}
