//! `--in_place`: ties a stack to the project's directory on one agent, and refuses whatever would give its services
//! other files in place of their data.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{anyhow, ensure};
use api::definition::Definition;
use api::labels::{IN_PLACE_LABEL, IN_PLACE_PREFIX, PROJECT_PATHS_LABEL};
use client::text::visible;
use compose::Location;
use compose::stack::{Kind, Object, Stack};
use compose::translate::{InPlace, ids};
use model::project_files::{SINGLE_FILE, is_project_volume};
use model::stacks::{HostPath, MountPlace, StackSettings};
use security::access::{self, Rule};

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::planner::source::Source;

/// The stack's setting.
pub fn stored(settings: &StackSettings) -> Option<InPlace> {
    settings.hosts.iter().find_map(|(key, host)| {
        Some(InPlace { directory: key.strip_prefix(IN_PLACE_PREFIX)?.to_owned(), host: host.clone() })
    })
}

/// Removes the setting, and what the record has because of it.
pub fn forget(settings: &mut StackSettings) {
    let Some(place) = stored(settings) else { return };
    settings
        .hosts
        .retain(|key, _| !key.starts_with(IN_PLACE_PREFIX) && !Path::new(key).starts_with(&place.directory));
    settings.mounts.retain(|mount| mount.place != MountPlace::Host);
}

fn refuse<T>(message: &str) -> Step<T> {
    Err(anyhow!(visible(message)).into())
}

/// Enters the flag into the settings.
pub fn apply_flag(facts: &Facts, options: &mut Options) -> Step<()> {
    let name = &facts.name;
    let old = stored(&options.settings);
    match (options.in_place, &old) {
        (None, _) | (Some(false), None) => return Ok(()),
        (Some(false), Some(old)) => {
            return refuse(&format!(
                "{name} has its data in {old}, and never switches to a copy; to leave that host, import the directories \
                 with `tepui volume import`, and mount them as named volumes"
            ));
        }
        (Some(true), Some(old)) if !options.adopt => return require_place(facts, old),
        (Some(true), _) => {}
    }

    let Some(place) = find_place(facts, old.as_ref())? else {
        return refuse(&format!(
            "--in_place: {}. Without the flag, the services get copies",
            explain_no_agent(facts)
        ));
    };
    if old.as_ref() == Some(&place) {
        return Ok(());
    }

    // Only the first command of a stack records the settings of a `run`.
    if options.is_one_off && facts.record.last_result.is_some() {
        return refuse(&format!(
            "{name} doesn't run in {place}; first run `tepui compose -p {name} up -d --in_place`"
        ));
    }

    if let Some(old) = &old {
        check_move(facts, options, old, &place)?;
    }

    forget(&mut options.settings);
    options.settings.hosts.insert(format!("{IN_PLACE_PREFIX}{}", place.directory), place.host);
    Ok(())
}

/// Requires that the project has moved with its data, and is not just another checkout.
fn check_move(facts: &Facts, options: &Options, old: &InPlace, new: &InPlace) -> Step<()> {
    let Facts { name, agents, .. } = facts;
    if running(facts).any(|definition| definition.label(PROJECT_PATHS_LABEL).is_some()) {
        return refuse(&format!(
            "{name} still runs in {old}; run `tepui compose -p {name} stop`, and then move its data"
        ));
    }
    if !options.selection.named.is_empty() {
        return refuse(&format!("the other services would stay in {old}; run `up` for the whole project"));
    }

    let written = options.settings.mounts.iter().filter(|mount| mount.is_writable);
    let pairs: Vec<[String; 2]> = written
        .map(|mount| {
            [old, new].map(|place| format!("{}/{}", place.directory, mount.name.trim_start_matches("./")))
        })
        .collect();
    if pairs.is_empty() {
        return Ok(());
    }

    let located = facts.located(&pairs.iter().flatten().map(String::as_str).collect())?;
    // `None` if the agent hasn't answered.
    let has_files = |place: &InPlace, path: &str| {
        let state = agents.iter().find(|state| state.agent.hostname == place.host)?;
        Some(located.get(&state.agent.id)?.get(path) == Some(&HostPath::Present))
    };
    for [from, to] in pairs.iter().filter(|[_, to]| has_files(new, to) != Some(true)) {
        let host = &old.host;
        match has_files(old, from) {
            Some(true) => {
                return refuse(&format!("{to} lacks the data of {from} on {host}; move it here first"));
            }
            None if !options.force => {
                return refuse(&format!(
                    "{to} has no files, and {host} may have some in {from}; restore them, or give --force to start without"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The stack's apps and scheduled services that aren't stopped.
pub fn running(facts: &Facts) -> impl Iterator<Item = &Definition> {
    let deployed =
        facts.snapshot.owned_by(&facts.name).map(move |key| &facts.snapshot.objects[key].definition);
    deployed.filter(|definition| is_running(definition))
}

pub fn is_running(definition: &Definition) -> bool {
    (definition.app().is_some() || definition.is_scheduled_service()) && !definition.is_stopped()
}

/// The path of the stack's workload policy, if that forbids host paths.
fn forbidding_policy(facts: &Facts) -> Option<&access::Path> {
    let policy = facts.answers.permissions.as_ref()?.policy.as_ref()?;
    (!policy.restrictions().allows(Rule::HostPaths)).then_some(&policy.path)
}

/// The project's directory with the agent on this machine. Of several agents, that of the `old` place wins.
fn find_place(facts: &Facts, old: Option<&InPlace>) -> Step<Option<InPlace>> {
    if let Some(path) = forbidding_policy(facts) {
        // A stack that has its data in place never switches to a copy.
        let alternative = if old.is_none() {
            "deploy without the flag and fetch files with `tepui compose cp`, or "
        } else {
            ""
        };
        return refuse(&format!(
            "--in_place needs host paths, which the workload policy of {path} forbids; {alternative}{}",
            access::advise_exemption(path)
        ));
    }

    let local_ids = facts.local_agents()?;
    let connected = facts.agents.iter().filter(|state| state.volumes.is_some()).map(|state| &state.agent);
    let (local, others): (Vec<_>, Vec<_>) = connected.partition(|agent| local_ids.contains(&agent.id));
    let former = local.iter().find(|agent| old.is_some_and(|old| old.host == agent.hostname));
    let Some(agent) = former.or(local.first()) else { return Ok(None) };

    let host = agent.hostname.clone();
    if others.iter().any(|other| other.hostname == host) {
        return refuse(&format!(
            "--in_place pins services to the name {host}, which another agent has too; give one of them another --hostname"
        ));
    }
    Ok(Some(InPlace { host, directory: facts.origin.directory.clone() }))
}

fn explain_no_agent(facts: &Facts) -> String {
    if facts.is_remote_client {
        return "no agent runs on this machine; put the project on an agent's host, and run the command there".to_owned();
    }
    format!(
        "no agent on this machine can mount {}; it must be up to date and connected, and its --host_access or \
         --host_path_volume_dirs must allow that directory",
        facts.origin.directory
    )
}

/// Requires that the command runs in the directory that the stack mounts.
fn require_place(facts: &Facts, place: &InPlace) -> Step<()> {
    let advice = match find_place(facts, Some(place))? {
        Some(here) if here == *place => return Ok(()),
        Some(_) => {
            ". If the project has moved here with its data, give --in_place --adopt; if this is another project, name it with -p"
                .to_owned()
        }
        None if facts.is_remote_client => ", for example over ssh".to_owned(),
        None => format!(". Now {}", explain_no_agent(facts)),
    };
    refuse(&format!("{} runs --in_place, in {place}; run the command there{advice}", facts.name))
}

/// Checks a plan whose services mount something in place.
pub fn check(facts: &Facts, source: &Source, plan: &Plan, findings: &mut Findings) -> Step<()> {
    let Some(place) = stored(&plan.settings) else { return Ok(()) };
    let objects = plan.stack.objects.iter();
    let users: Vec<&Object> =
        objects.filter(|object| object.definition.label(PROJECT_PATHS_LABEL).is_some()).collect();
    if source.project().is_some() {
        if !users.is_empty() {
            require_place(facts, &place)?;
        }
        check_copies(facts, plan, findings)?;
    }

    let agent = facts.agents.iter().map(|state| &state.agent).find(|agent| agent.hostname == place.host);
    for Object { id, definition, location, .. } in users {
        let is_excluded = agent.is_some_and(|agent| !agent.meets_all(definition.constraints()));
        if is_excluded || definition.pinned_host() != Some(place.host.as_str()) {
            findings.errors.push(location.problem(format!(
                "{id} mounts {place}, but its placement excludes that host; remove its constraints"
            )));
        }

        for path in definition.named_volumes() {
            let mut holders =
                facts.records.all().filter(|copy| copy.path == path && !copy.is_lost()).peekable();
            if holders.peek().is_some() && holders.all(|copy| copy.host != place.host) {
                drop_advice_to_start_over(&path, findings);
                findings.errors.push(location.problem(format!(
                    "{id} mounts {place}; bring its volume there with `tepui volume move {path} {}`",
                    place.host
                )));
            }
        }
    }
    Ok(())
}

/// Placement and the schedulers take the pin for the user's constraint, and offer an empty volume instead.
fn drop_advice_to_start_over(volume: &str, findings: &mut Findings) {
    let advice = format!("`tepui volume create {volume} AGENT`");
    findings.errors.retain(|error| !error.message.contains(&advice));
}

/// Refuses to start a second writer beside Docker's. The locks of databases don't work across containers.
/// A dry run passes, since it prepares the move while Docker still runs.
pub fn check_docker(facts: &Facts, plan: &Plan, options: &Options) -> Step<()> {
    let Some(place) = stored(&plan.settings) else { return Ok(()) };
    let in_use: BTreeSet<&str> = running(facts).flat_map(Definition::written_host_paths).collect();
    let selected = plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id));
    let paths: Vec<String> = selected
        .flat_map(|object| object.definition.written_host_paths())
        .filter(|path| Path::new(path).starts_with(&place.directory) && !in_use.contains(path))
        .map(str::to_owned)
        .collect();
    if paths.is_empty() || options.is_dry_run || options.force {
        return Ok(());
    }

    let Some((path, container)) = facts.docker_writers(paths)?.first_key_value() else { return Ok(()) };
    refuse(&format!(
        "Docker's container {container} still mounts {path}, and two writers can corrupt its data; run `docker compose \
         stop` first, or give --force if they may share it"
    ))
}

/// Refuses to leave a copy that holds data, or that may get some when its service stops.
fn check_copies(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    let Facts { name, snapshot, .. } = facts;
    let was_in_place = stored(&facts.record.settings).is_some();
    let deployed = snapshot.owned_by(name).map(|key| &snapshot.objects[key].definition);
    let mounted: BTreeSet<String> = deployed.flat_map(Definition::named_volumes).collect();

    let directory = format!("/{name}");
    let mut copies = if was_in_place { &snapshot.volumes & &mounted } else { snapshot.volumes.clone() };
    copies.retain(|path| {
        Path::new(path).parent() == Some(Path::new(&directory))
            && is_project_volume(path)
            && !plan.stack.volumes.contains_key(path)
    });
    if copies.is_empty() {
        return Ok(());
    }

    let stop = format!("`tepui compose -p {} stop`", facts.name);
    let with_data = facts.copies_with_data(copies.clone())?;
    for volume in &copies {
        let message = if with_data.contains(volume) {
            format!(
                "--in_place: containers have written to the copy {volume}; run {stop}, and choose which data to keep. To keep \
                 the project's files, run `tepui volume delete {volume}`. Only if the copy is the newer one, first run `tepui \
                 volume export {volume} copy.tar`, move its source in the project aside, and unpack the archive in its place \
                 with `sudo tar --numeric-owner --exclude=.tepui-copied -xpf copy.tar -C DIR` (a single file is named \
                 {SINGLE_FILE}). Then repeat this command"
            )
        } else if running(facts).any(|definition| definition.named_volumes().contains(volume)) {
            format!(
                "--in_place: a service may still write to the copy {volume} when it stops; run {stop}, and \
                 this command again"
            )
        } else {
            continue;
        };
        findings.errors.push(Location::default().problem(message));
    }
    Ok(())
}

/// Refuses a release that would switch a service to copies, or to another directory.
pub fn check_release(release: &Stack, settings: &StackSettings, snapshot: &Snapshot) -> anyhow::Result<()> {
    let Some(place) = stored(settings).map(|place| place.to_string()) else { return Ok(()) };
    for object in release.objects.iter().filter(|object| object.kind != Kind::Network) {
        let label = object.definition.label(IN_PLACE_LABEL);
        // A partial `up` has left this service as it was.
        let is_deployed =
            snapshot.find(object).is_some_and(|old| old.definition.label(IN_PLACE_LABEL) == label);
        ensure!(
            is_deployed || label == Some(place.as_str()),
            "that release didn't run --in_place in {}, and a rollback never switches to a copy or another directory; deploy \
             its Compose file there with `tepui compose -p {} up -d`",
            visible(&place),
            release.name
        );
    }
    Ok(())
}

/// Says that nothing is written back: when a service gets a new writable copy, and for each one-off container.
pub fn describe_copies(facts: &Facts, plan: &Plan, options: &Options) -> Option<String> {
    let Facts { name, snapshot, .. } = facts;
    let mut sources = BTreeSet::new();
    let mut exports = BTreeSet::new();
    for mount in plan.stack.mounts.iter().flatten().filter(|mount| mount.is_writable) {
        let MountPlace::Volume { volume, .. } = &mount.place else { continue };
        let service_ids = ids(name, &mount.service);
        let Some(object) = plan.stack.objects.iter().find(|object| service_ids.contains(&object.id)) else {
            continue;
        };

        let is_new = !snapshot.volumes.contains(volume)
            && snapshot.find(object).is_none_or(|old| !old.definition.named_volumes().contains(volume));
        let is_due = if options.is_one_off {
            options.selection.named.contains(&mount.service)
        } else {
            is_new && !plan.skipped.contains(&object.id)
        };
        if is_due {
            sources.insert(mount.name.as_str());
            exports.insert(format!("`tepui volume export {volume} FILE.tar`"));
        }
    }
    if sources.is_empty() {
        return None;
    }

    // `compose cp` reaches only the mounts of a running service.
    let advice = if options.is_one_off {
        format!("fetch it with {}", Vec::from_iter(exports).join(" and "))
    } else if forbidding_policy(facts).is_some() {
        "`tepui compose cp` fetches files".to_owned()
    } else {
        "on an agent's host, `up --in_place` mounts the real files".to_owned()
    };
    let sources = Vec::from_iter(sources).join(", ");
    Some(format!(
        "{name}: what containers write to {sources} stays in a copy, and is not written back; {advice}"
    ))
}
