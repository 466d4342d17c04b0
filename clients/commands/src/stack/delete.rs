//! `tepui delete`: removes a stack, and keeps its data unless told otherwise.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print;
use model::stacks::StackChange;

use super::arguments::{self, args};
use super::{connect, interaction};

use super::files;
use super::hooked_tasks::HookedTasks;
use super::{RunFlags, ServerFlags};
use stack::logic::files::in_place;
pub use stack::logic::planner::deletion::Request;
use stack::logic::planner::deletion::{self, Deletion};
use stack::logic::planner::facts::Facts;
use stack::logic::planner::source::Source;
use stack::logic::release::Current;
use stack::logic::volumes::records::Records;
use stack::progress::warn;
use stack::read::{self, agents, siblings};
use stack::rollout::record::Lease;
use stack::rollout::{kept_images, release, secrets, teardown};
use stack::{Clients, with_timeout};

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
             `tepui app delete APP`, `tepui job delete JOB` or `tepui stop TASK`.",
        )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    execute(&flags, arguments::options(matches)?, Request::default())
}

/// The `depends_on` of a project, as pairs of app ids.
fn dependencies_in(project: &compose::Project, stack: &str) -> Vec<(String, String)> {
    let id = |service: &str| {
        let [app, _] = compose::translate::ids(stack, service);
        app
    };
    let mut pairs = Vec::new();
    for (service, node) in &project.services {
        pairs.extend(node.map("depends_on").map(|(dependency, _)| (id(service), id(dependency))));
    }
    pairs
}

pub fn execute(flags: &Flags, project: compose::Options, mut request: Request<'_>) -> CommandResult {
    let run_flags: RunFlags = flags.typed();
    request.volumes |= run_flags.volumes.get()?;
    request.yes |= run_flags.yes.get()?;
    let force_unlock = run_flags.force_unlock.get()?;
    let timeout = run_flags.timeout.get()?;

    let source = match files::name_without_files(&project)? {
        Some(name) => Source::named(name),
        None => files::read(compose::Options { starts_nothing: true, ..project }, &[])?,
    };
    let name = &source.name();

    block_on(async {
        let clients = connect(flags).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;
        let mut hooked = HookedTasks::default();
        let work = async {
            with_timeout(timeout, lease.acquire(force_unlock)).await?;
            let mut facts = Box::pin(read_facts(&clients, &source, request.volumes)).await?;
            let decision =
                read::decide(&clients, &source, &mut facts, |facts| deletion::plan(facts, &source, request));
            let Deletion { mut removal, last_change, hosts, warnings } = Box::pin(decision).await?;
            removal.dependencies =
                source.project().map(|project| dependencies_in(project, name)).unwrap_or_default();
            warnings.into_iter().for_each(warn);
            let images = deletion::plan_images(&facts, &source, request, &removal);

            let services: Vec<_> =
                facts.snapshot.objects.values().map(|object| object.definition.clone()).collect();
            hooked = HookedTasks::read(&clients.master, name, &services).await?;

            let mut current = Current::new(facts.record, facts.snapshot, &facts.records);
            if removal.is_empty() {
                Box::pin(siblings::note(&clients.master, name, &current.record, &facts.origin)).await;
            }
            // The name of a native stack needn't be one of the user's paths.
            if removal.is_empty() && (source.project().is_some() || name.contains('/')) {
                stack::read::access::require_role(&clients.master, name).await?;
            }

            let _ = print::text(&removal.describe());
            interaction::confirm(&removal, request.yes).await?;

            let is_deleted = matches!(last_change, StackChange::Delete(_));
            // Users who deploy with `down` and `up -d` would otherwise never have a good release.
            if !request.volumes {
                let confirmation = Box::pin(release::confirm(&clients, &lease, &mut current));
                if tokio::time::timeout(CONFIRM_TIMEOUT, confirmation).await.is_err() {
                    warn(format_args!(
                        "it is unknown whether the last release works: the check took too long"
                    ));
                }
            }

            let changes = async {
                // Record where the services have written to host paths, before their definitions go.
                if !hosts.is_empty() {
                    lease.update(StackChange::KeepHosts(hosts)).await?;
                }
                if source.project().is_none() && request.volumes && request.services.is_empty() {
                    lease.update(StackChange::KeepImages(BTreeMap::new())).await?;
                } else if let Err(error) = Box::pin(kept_images::remember(&clients, &lease, name)).await {
                    warn(format_args!("the next `apply` resolves the tags of {name} again: {error:#}"));
                }
                if is_deleted {
                    Box::pin(super::one_off::stop_all(&clients.master, name)).await?;
                }
                teardown::run(&clients, name, &removal).await?;
                Box::pin(kept_images::remove(&clients, &lease, name, &images)).await?;
                if is_deleted && request.volumes {
                    lease.update(StackChange::DropReleases).await?;
                }
                let is_in_place = in_place::stored(&current.record.settings).is_some();
                if is_in_place && is_deleted && request.volumes && !request.keeps_directories {
                    Box::pin(forget_directory(&clients, &lease, name)).await?;
                }
                // The restore of a backup needs the files of its release.
                let now = jiff::Timestamp::now().as_duration().as_secs().unsigned_abs();
                let has_backups =
                    current.record.releases.iter().any(|release| release.backed_up_until > Some(now));
                if is_deleted && (request.volumes || !has_backups) {
                    secrets::prune_deleted(&clients, name).await
                } else {
                    secrets::prune(&clients, name, None).await
                }
            };
            with_timeout(timeout, Box::pin(changes)).await?;

            let outcome = match last_change {
                _ if removal.is_empty() && images.builds.is_empty() => "nothing to delete",
                StackChange::Release if request.services.is_empty() => "deleted in part",
                _ => "deleted",
            };
            let subject =
                if request.services.is_empty() { name.clone() } else { request.services.join(", ") };
            let _ = print::line(&format!("{subject}: {outcome}"));
            Ok(last_change)
        };
        let code = interaction::guard(&lease, Box::pin(work)).await.map_err(failed)?;
        hooked.check_stops(&clients.master).await.map_err(failed)?;
        Ok(code)
    })
}

/// Ends `--in_place` for a stack that is deleted with all its data. The project's files stay.
async fn forget_directory(clients: &Clients, lease: &Lease<'_>, name: &str) -> anyhow::Result<()> {
    let Some(mut record) = read::release::fetch_record(clients, name).await? else { return Ok(()) };
    print::note(format_args!("{name}: no longer runs --in_place; the project's files stay"));
    in_place::forget(&mut record.settings);
    Ok(lease.update(StackChange::Begin { origin: record.origin, settings: record.settings }).await?)
}

/// Asks the agents only if volumes may go, so that a silent one doesn't delay a plain `down`.
async fn read_facts(clients: &Clients, source: &Source, destroys: bool) -> anyhow::Result<Facts> {
    let mut facts = Box::pin(read::facts(clients, source, false)).await?;
    facts.records = Records::fetch(&clients.master).await?;
    facts.snapshot.volumes = facts.records.all().map(|record| record.path.clone()).collect();
    if destroys || facts.records.all().any(|record| model::replicas::replica_of(&record.path).is_some()) {
        facts.agents = agents::fetch(&clients.master, &facts.records).await?;
    }
    Ok(facts)
}
