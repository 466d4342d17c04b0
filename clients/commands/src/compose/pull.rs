//! `tepui compose pull`: pulls the images of services on their agents, and has the next `up` deploy them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::ensure;
use clap::{Arg, ArgMatches, Command};
use client::Masters;
use command_line::connection::Connection;
use command_line::flags::{Flags, all_values};
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::{Node, Options, Project};
use model::image_pull::{ALL_AGENTS, AgentPull, PullRequest, PullState, digest_for, is_tag};
use stack::Clients;
use stack::logic::planner::snapshot::Snapshot;
use stack::read::image_lookup::resolve_all;
use stack::read::images::running;
use stack::rollout::record;

use super::project::Scope;
use super::services::Services;
use super::{pull_agents, redundant, services_argument, switch, with_clients};
use crate::image_pull;
use crate::stack::files;

pub(super) use super::ps::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let policies = ["always", "missing", "if_not_present", "never", "build"];
    let policy = Arg::new("policy").long("policy").value_name("POLICY").value_parser(policies);
    command
        .about("Pull the images of services; the next `up` or `apply` deploys them")
        .after_help("An image is pulled on the agents that run its services, or else on those that can.")
        .arg(switch("quiet", "Print only errors").short('q'))
        .arg(switch("ignore_pull_failures", "Exit with 0 even if an image can't be pulled"))
        .arg(switch("ignore_buildable", "Leave out the services with `build`"))
        .arg(switch("include_deps", "Also pull the images of the named services' dependencies"))
        .arg(policy.help("Replaces the services' `pull_policy`"))
        .args(redundant(["parallel", "no_parallel"]))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let named = all_values(matches, "service");
    let project = files::read_project(options.clone(), &named)?;
    let mut scope = Scope::load(named, options)?;
    if matches.get_flag("include_deps") {
        scope = scope.with_dependencies(options)?;
    }

    let masters = Connection::new(flags).masters()?;
    with_clients(flags, async |clients| {
        if options.name.is_none() || !options.files.is_empty() {
            scope.check_origin(&clients.master).await?;
        }
        let failures = pull(clients, &masters, &project, &scope, matches).await?;
        ensure!(
            failures == 0 || matches.get_flag("ignore_pull_failures"),
            "failed to pull {failures} of the images"
        );
        Ok(ExitCode::SUCCESS)
    })
}

/// Resolves the services' images, pulls them on their agents, and marks them as pulled in the stack's record.
/// Returns the number of images that an agent could not pull.
async fn pull(
    clients: &Clients,
    masters: &Masters,
    project: &Project,
    scope: &Scope,
    matches: &ArgMatches,
) -> anyhow::Result<usize> {
    let is_quiet = matches.get_flag("quiet");
    let (deployed, records, snapshot) = tokio::join!(
        Box::pin(Services::fetch(clients, scope)),
        Box::pin(clients.master.find_stacks(&scope.stack)),
        Box::pin(Snapshot::fetch(clients)),
    );
    let (deployed, stack_record, snapshot) = (deployed?, records?.pop(), snapshot?);
    let secret = stack_record.as_ref().and_then(|record| record.settings.pull_secret.as_ref());
    let eligible = Box::pin(pull_agents::by_service(&clients.master, project, scope, &deployed)).await?;
    let policy = matches.get_one::<String>("policy").map(String::as_str);
    let images = wanted_images(project, scope, policy, matches.get_flag("ignore_buildable"));
    let lookups = image_lookups(images, scope, &deployed, &eligible, secret);

    let mut pinned_images =
        stack_record.as_ref().map(|record| record.settings.images.clone()).unwrap_or_default();
    pinned_images.extend(running(clients, &scope.stack, &snapshot, secret).await?);

    let mut pulled = BTreeSet::new();
    let mut failures = 0;
    for (lookup, resolution) in lookups.iter().zip(resolve_all(&clients.master, &lookups).await) {
        let image = &lookup.image;
        // Fails at once if the registry is down, since a pull would retry for half a minute.
        if resolution.is_outage && !resolution.is_timeout {
            print::note(visible(&format!("tepui: {image}: {}", resolution.message)));
            failures += 1;
            continue;
        }

        if !is_quiet {
            print::line(&format!("pulling {}", visible(image)))?;
        }
        let request = PullRequest { resolve_only: false, prefer_stored: false, ..lookup.clone() };
        let results = Box::pin(image_pull::follow(masters, request, is_quiet)).await?;
        ensure!(!results.is_empty(), "the cluster has no agents");
        if let Some(failure) = results.iter().find(|pull| pull.state != PullState::Present) {
            failures += 1;
            if is_quiet {
                print::note(visible(&format!("tepui: {image} on {}: {}", failure.hostname, failure.message)));
            }
            continue;
        }

        if !lookup.force {
            continue;
        }
        pulled.insert(image.clone());
        if !is_quiet
            && is_tag(image)
            && resolution.message.is_empty()
            && let Some(resolved) = resolution.image
        {
            print::line(&visible(&describe_pulled_tag(image, &resolved.digest, &results, &pinned_images)))?;
        }
    }

    let stack_exists = stack_record.is_some() || !deployed.names(scope).is_empty();
    if !pulled.is_empty() && stack_exists {
        record::mark_pulled(&clients.master, &scope.stack, pulled).await?;
    }
    Ok(failures)
}

/// When the image of a service is pulled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Policy {
    #[default]
    Never,
    Missing,
    Always,
}

impl Policy {
    /// `flag` replaces the service's `pull_policy`. Compose: the tag `latest` always counts as missing.
    fn of(service: &Node, image: &str, flag: Option<&str>) -> Policy {
        let name = image.rsplit('/').next().unwrap_or_default();
        let is_latest = !name.contains(':') || name.ends_with(":latest");
        match flag.or(service.text("pull_policy")) {
            Some("never" | "build") => Policy::Never,
            Some("missing" | "if_not_present") if !is_latest => Policy::Missing,
            _ => Policy::Always,
        }
    }
}

/// The services that have an image, and the most eager of their policies.
#[derive(Default)]
struct Users {
    services: BTreeSet<String>,
    policy: Policy,
}

/// The images to pull for the selected services.
fn wanted_images<'a>(
    project: &'a Project,
    scope: &Scope,
    policy: Option<&str>,
    skips_builds: bool,
) -> BTreeMap<&'a str, Users> {
    let mut images = BTreeMap::<&str, Users>::new();
    for (name, service) in &project.services {
        // A step of `pre_start` that has the image of its service follows that one's `build` and policy.
        let owner = project.steps.get(name).and_then(|owner| project.services.get(owner));
        let service = owner.filter(|owner| owner.get("image") == service.get("image")).unwrap_or(service);
        let is_skipped = skips_builds && service.get("build").is_some();
        if let Some(image) = service.text("image")
            && scope.has(name)
            && !is_skipped
        {
            let users = images.entry(image).or_default();
            users.services.insert(name.clone());
            users.policy = users.policy.max(Policy::of(service, image, policy));
        }
    }
    images.retain(|_, users| users.policy != Policy::Never);
    images
}

/// For each image, a request that resolves it on the agents that run its services, or else on those that can.
fn image_lookups(
    images: BTreeMap<&str, Users>,
    scope: &Scope,
    deployed: &Services,
    eligible: &BTreeMap<String, BTreeSet<String>>,
    secret: Option<&String>,
) -> Vec<PullRequest> {
    let mut lookups = Vec::new();
    for (image, Users { services, policy }) in images {
        let apps = deployed.apps.iter().filter(|app| services.contains(&scope.name_of(&app.id)));
        let mut agents: BTreeSet<String> =
            apps.flat_map(|app| &app.tasks).map(|instance| instance.slave_id.clone()).collect();
        if agents.is_empty() {
            agents.extend(services.iter().filter_map(|name| eligible.get(name)).flatten().cloned());
        }
        if agents.is_empty() {
            agents.insert(ALL_AGENTS.to_owned());
        }

        lookups.push(PullRequest {
            image: image.to_owned(),
            force: policy == Policy::Always,
            secret: secret.cloned(),
            path: format!("/{}", scope.stack),
            agents: agents.into_iter().collect(),
            resolve_only: true,
            prefer_stored: policy == Policy::Missing,
        });
    }
    lookups
}

/// Says whether a pulled tag has another digest than the stack uses for it.
fn describe_pulled_tag(
    image: &str,
    digest: &str,
    results: &[AgentPull],
    pinned_images: &BTreeMap<String, String>,
) -> String {
    let mut old_digests = pinned_images.values().filter_map(|pinned| digest_for(image, pinned));
    if old_digests.all(|old_digest| old_digest == digest) {
        return format!("{image}: up to date, {digest}");
    }
    let has_new_layers = results.iter().any(|pull| pull.total_bytes > 0);
    let note = if has_new_layers { "" } else { ", whose layers were present" };
    format!("{image}: new image {digest}{note}; the next `up` deploys it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_replaces_the_policy_and_latest_is_always_missing() {
        let service = compose::parse("service", b"{pull_policy: never}").unwrap().remove(0);

        for (image, flag, expected) in [
            ("app:1", None, Policy::Never),
            ("app:1", Some("always"), Policy::Always),
            ("app:1", Some("missing"), Policy::Missing),
            ("app:latest", Some("missing"), Policy::Always),
            ("host:5000/app", Some("missing"), Policy::Always),
        ] {
            assert_eq!(Policy::of(&service, image, flag), expected, "{image} {flag:?}");
        }
    }
}
