//! The planner: makes the plan of a stack from its files and the [facts](super::facts).
//!
//! It does no I/O. When it lacks a fact, it stops with a [question](super::facts::Question), and is run again from the
//! start with the answer among its facts.
//!
//! For example, a project has the services `db` and `web`, and the user has edited a variable of `web`. Early runs ask for
//! the project's translation and for its images. A later one asks for Marathon's dry run, which reports one changed field
//! of `web`, and another for the free room, since `web` is replaced. The last run has no question, and returns a plan
//! that keeps `db` and updates `web`.

use std::collections::BTreeSet;

use anyhow::bail;
use client::text::visible;
use compose::Location;
use compose::stack::{Kind, Stack};
use compose::translate::{self, ids};
use model::overview::FieldChange;
use model::secrets::SecretPath;
use model::stacks::{StackRecord, StackSettings, find_other};

use super::dry_run::{self, Differences, Located};
use super::facts::{Facts, Halt, Question, Step};
use super::findings::Findings;
use super::hazards;
use super::losses;
use super::one_shot;
use super::options::Options;
use super::plan::{self, Plan};
use super::removal::{Removal, Selection, Stop};
use super::repeats;
use super::services::keep_stopped_containers;
use super::snapshot::{Key, Snapshot};
use super::source::Source;
use crate::logic::definitions::define::{Defined, define, service_keys};
use crate::logic::definitions::{
    deployed, dockerenv, mount_diff, mount_points, privileges, restarts, retranslation, unrecognized, workers,
};
use crate::logic::files::project_files::{self, Directory};
use crate::logic::files::{additions, in_place, outdated_secrets, secrets};
use crate::logic::images::{pull_secret, separate_jobs};
use crate::logic::inputs;
use crate::logic::network::default_route::{Assignment, shadowing};
use crate::logic::network::{
    addresses, firewall, networks, openings, port_limits, ports, real_ports, rivals, routes, separation,
    subnet,
};
use crate::logic::order::writers;
use crate::logic::placement::hosts::Hosts;
use crate::logic::placement::{self, capacity, requirements};
use crate::logic::volumes::{
    fills, namesakes, renames, renewal, schedules, shared_paths, succession, volume_owners,
};

/// Makes the plan, and runs all checks on it.
pub fn plan(facts: &Facts, source: &Source, options: &Options) -> Step<(Plan, Findings)> {
    let Facts { snapshot, agents, records, record, .. } = facts;
    let settings = stored_settings(facts, source);
    let exists = snapshot.owned_by(&facts.name).next().is_some() || !settings.volumes.is_empty();
    let remark = if exists { check_origin(facts, options.adopt)? } else { None };

    let mut options = Options {
        may_introduce_dockerenv: dockerenv::may_introduce(
            &StackRecord { settings: settings.clone(), ..record.clone() },
            &records.list,
        ),
        ..options.with_stored(settings)
    };
    if let Some(project) = source.project() {
        routes::record_stand_in(project, &mut options.settings);
        renames::check_name(facts, &options)?;
        in_place::apply_flag(facts, &mut options)?;
    }
    let (mut plan, mut findings) = choose_mounts(facts, source, &options)?;

    in_place::check(facts, source, &plan, &mut findings)?;
    in_place::check_docker(facts, &plan, &options)?;
    renames::check_directory(facts, &plan, &options, &mut findings)?;
    shared_paths::check(&plan, snapshot, &mut findings);
    plan.remarks.extend(in_place::describe_copies(facts, &plan, &options));
    volume_owners::spare_foreign(facts, &mut plan.removal, &plan.stack)?;
    note_unlimited(&plan, &options, &mut findings);
    workers::note(&plan, &options, &mut findings);
    port_limits::note(&plan, snapshot, agents, &mut findings);
    succession::note_volumes(facts, &plan.stack, &mut findings)?;
    succession::check_mount_points(&plan, snapshot, &mut findings);
    hazards::check_one_off(&plan, snapshot, &options, &mut findings);
    namesakes::check(facts, source, &mut plan, &options, &mut findings)?;
    plan::check_deployments(&plan, snapshot, &mut findings);
    separation::complete(&mut plan, snapshot, agents, &mut findings);
    routes::check(&plan, snapshot, &mut findings);
    if let Some(stand_in) = source.project().and_then(|project| project.stand_in.as_ref()) {
        routes::announce(stand_in, &mut plan, snapshot, &mut findings);
    }
    rivals::check(facts, &plan, &mut findings)?;
    openings::check(&plan, snapshot, matches!(source, Source::Release(_)), &mut findings);
    shadowing::check(facts, &plan, &mut findings)?;
    privileges::check(facts, &plan, &mut findings)?;
    inputs::check(facts, source.project(), &mut plan, &options, &mut findings);
    capacity::check(facts, &plan, &mut findings)?;
    outdated_secrets::check_newer(facts, &plan, &mut findings)?;
    mount_points::check(&plan.stack, &mut findings);
    separate_jobs::note(&plan, &facts.snapshot, &mut findings);
    if source.project().is_some() {
        hazards::check(&plan, &options, &mut findings);
    }

    if let Some(project) = source.project() {
        plan.fills = fills::find(&plan, agents);
        plan.renewal = renewal::find(facts, &plan, project, &options.selection, &mut findings);
    }
    plan.writers = writers::find(&plan, snapshot);
    plan.origin = facts.origin.clone();
    plan.remarks.extend(remark);
    if facts.has_agents {
        plan.silent_agents = Some(records.list.down.iter().cloned().collect());
    }
    if let Some(mounts) = &plan.stack.mounts {
        plan.settings.mounts.clone_from(mounts);
    }
    if let Some(backups) = &records.list.backups {
        plan.schedules = schedules::plan(&plan.stack, backups, &mut findings);
    }
    for volume in plan.stack.placement_sets.iter().flat_map(|set| &set.volumes) {
        if volume.external {
            plan.settings.volumes.remove(&volume.path);
        } else if model::replicas::replica_of(&volume.path).is_none() {
            plan.settings.volumes.insert(volume.path.clone());
        }
    }
    plan.settings.volume_order = crate::logic::volumes::backup_order::of(&plan.stack, &plan.settings.volumes);
    repeats::leave_out(&mut plan, source.project(), &options, &mut findings);
    losses::judge(&mut findings, &options.accepted);
    Ok((plan, findings))
}

/// The settings of the stack's record that still apply.
fn stored_settings(facts: &Facts, source: &Source) -> StackSettings {
    let record = &facts.record;
    let mut settings = StackSettings { rollback_target: None, ..record.settings.clone() };
    if facts.has_agents {
        settings.volumes.retain(|path| facts.snapshot.volumes.contains(path));
    }

    // Native definitions may reuse the name of a deleted project if they leave its volumes alone.
    if let Source::Native(native) = source
        && facts.snapshot.owned_by(&facts.name).next().is_none()
        && find_other(&record.origin, &facts.origin).is_some()
    {
        let mut mounted = native.stack.objects.iter().flat_map(|object| object.definition.named_volumes());
        if !mounted.any(|path| settings.volumes.contains(&path)) {
            settings.volumes.clear();
        }
    }
    settings
}

/// Refuses the stack of another project. Returns a remark if it was last applied from another directory.
fn check_origin(facts: &Facts, adopts: bool) -> anyhow::Result<Option<String>> {
    let Facts { name, origin, record, .. } = facts;
    if !adopts && let Some(other_origin) = find_other(&record.origin, origin) {
        bail!(
            "the stack {name} belongs to another project, {}; give this one its own name with -p, or take over that \
             stack and its volumes with --adopt",
            visible(other_origin)
        );
    }

    let directory = &record.origin.directory;
    Ok(match &record.last_result {
        Some(last) if *directory != origin.directory => {
            Some(format!("{name}: last applied from another directory, {directory}, by {}", last.user))
        }
        _ => None,
    })
}

/// The plan in which nested mounts share a volume, unless their services can be placed only without that.
fn choose_mounts(facts: &Facts, source: &Source, options: &Options) -> Step<(Plan, Findings)> {
    let (plan, findings) = choose_networks(facts, source, options.clone())?;
    if !plan.lacks_agent || source.project().is_none() {
        return Ok((plan, findings));
    }

    match choose_networks(facts, source, Options { has_literal_mounts: true, ..options.clone() }) {
        Ok((literal, mut remaining)) if remaining.errors.is_empty() => {
            remaining.notes.extend(findings.errors.iter().map(translate::explain_literal_mounts));
            Ok((literal, remaining))
        }
        Ok(_) | Err(Halt::Fail(_)) => Ok((plan, findings)),
        Err(question) => Err(question),
    }
}

/// The plan in which a deployed service joins further shared networks only if it gets new containers anyway. What can be
/// joined depends on other stacks, whose changes must not restart it.
fn choose_networks(facts: &Facts, source: &Source, mut options: Options) -> Step<(Plan, Findings)> {
    let snapshot = &facts.snapshot;
    let Some(project) = source.project() else { return draft(facts, source, &options) };

    let names = deployed::find(project, snapshot).into_keys();
    let may_share = |name: &String| translate::may_share_networks(project, &project.services[name]);
    options.with_deployed_networks =
        names.filter(|name| may_share(name) && !options.selection.recreates(name)).collect();

    // Plans again until none of them is replaced. One that restarts with its files doesn't count.
    loop {
        let (plan, findings) = draft(facts, source, &options)?;
        let replaced = plan.steps().filter(|(object, action)| {
            let old = snapshot.find(object);
            action.replaces()
                && old.is_none_or(|old| !restarts::keeps_files(action, &old.definition, &object.definition))
        });
        let replaced: BTreeSet<&String> = replaced.map(|(object, _)| &object.id).collect();

        let count = options.with_deployed_networks.len();
        options
            .with_deployed_networks
            .retain(|name| ids(&plan.stack.name, name).iter().all(|id| !replaced.contains(id)));
        if options.with_deployed_networks.len() == count {
            return Ok((plan, findings));
        }
    }
}

/// Warns about missing memory limits when one of those services is created or changed.
fn note_unlimited(plan: &Plan, options: &Options, findings: &mut Findings) {
    if let Some((problem, objects)) = &plan.stack.unlimited
        && !options.is_one_off
        && objects.iter().any(|index| plan.actions[*index].replaces())
    {
        findings.notes.push(problem.clone());
    }
}

/// Makes the plan for one choice of [`Options::with_deployed_networks`]: defines the stack, assigns addresses, ports and agents, has
/// the schedulers compare it, and adds the removals and the changes of files.
fn draft(facts: &Facts, source: &Source, options: &Options) -> Step<(Plan, Findings)> {
    let Facts { snapshot, agents, records, .. } = facts;
    let Defined { mut stack, disabled, passwords, images, mut findings } =
        define(facts, source, options, agents)?;
    images.check(options, agents, &mut findings);
    snapshot.require_chronos(&stack)?;
    if !snapshot.renamed_jobs(&stack).is_empty() {
        return Err(Question::JobNames(Box::new(stack)).into());
    }

    // A release has the pull secret with which it was deployed.
    if !matches!(source, Source::Release(_))
        && let Some(secret) =
            options.settings.pull_secret.as_ref().and_then(|path| path.parse::<SecretPath>().ok())
    {
        pull_secret::add(&mut stack, &secret);
    }

    let mut settings = options.settings.clone();
    if source.is_compose() {
        let imported = dockerenv::imported(&settings, records.all());
        dockerenv::apply(&mut stack, &mut settings, snapshot, &imported, options.may_introduce_dockerenv);
    }

    plan::check_ownership(&stack, snapshot, options.adopt, &mut findings);
    choose_counts(&mut stack, &mut settings, snapshot, source, options)?;
    if let Some(project) = source.project() {
        separation::assign(&mut stack, snapshot, project, &options.selection)?;
    }
    if matches!(source, Source::Native(_)) {
        unrecognized::keep_generations(&mut stack, snapshot);
    }

    let skipped = source.project().map(|project| options.selection.skipped(project, &stack));
    let skipped = skipped.transpose()?.unwrap_or_default();
    shared_paths::label(&mut stack, &mut settings, &options.accepted);

    let addresses = choose_addresses(facts, &mut stack, source, options, &mut findings)?;
    let mut assignment = Assignment::default();
    if source.is_compose() {
        assignment = ports::assign(facts, &mut stack, source.project(), &skipped, options, &mut findings)?;
        real_ports::remember(&mut settings, &stack, snapshot, &skipped, !disabled.is_empty());
        firewall::check(facts, &stack, &mut findings)?;
        requirements::check_agents(&stack, agents, !facts.is_joined, &mut findings);
    }

    let hosts = Hosts::new(facts, &stack, options.settings.hosts.clone())?;
    let cluster = placement::Cluster { snapshot, agents, records, hosts: &hosts };
    let placed = placement::place(&mut stack, &skipped, cluster, options.force, &mut findings);

    let directories = project_files::list(&stack, source.project());
    let secrets = secrets::resolve(facts, &mut stack, &mut findings)?;

    let nodes = if let Source::Native(native) = source { native.nodes.as_slice() } else { &[] };
    let located = Located { stack: &stack, nodes };
    let mut differences = dry_run::compare(facts, located, &skipped, &secrets, &mut findings)?;
    if placed.unpin_changed(&mut stack, &differences.changes) {
        let located = Located { stack: &stack, nodes };
        let repeated = &mut Findings::default();
        differences = dry_run::compare(facts, located, &skipped, &secrets, repeated)?;
    }
    let Differences { changes, restart_keeps_roots, can_keep_instances } = differences;

    let mut plan = Plan {
        stack,
        volumes: placed.volumes,
        given_up: placed.given_up,
        lacks_agent: placed.lacks_agent,
        secrets,
        passwords,
        settings,
        default_routes: assignment.ports,
        is_compose: source.is_compose(),
        ..Plan::default()
    };
    plan.settings.hosts.extend(placed.hosts);
    plan.settings.addresses = addresses;
    plan.settings.pulled.extend(images.moved_for_jobs());
    plan.remarks.extend(images.remark);

    plan.unrecognized = unrecognized::restart(&mut plan.stack, &changes);
    add_actions(&mut plan, changes, snapshot);
    if let Some(project) = source.project() {
        additions::find(facts, &mut plan, &directories, &can_keep_instances, options)?;
        options.selection.adapt(&mut plan, project, snapshot, &mut findings)?;
        // Docker: `run` recreates the edited dependencies that it starts.
        if options.selection.no_recreate && !options.is_one_off {
            keep_stopped_containers(&mut plan, snapshot);
        }
    }
    if source.is_compose() {
        retranslation::keep_files(
            facts,
            &mut plan,
            source.project(),
            &restart_keeps_roots,
            options,
            &mut findings,
        )?;
    }
    if let Some(project) = source.project() {
        one_shot::plan_steps(&mut plan, project, snapshot, options);
        // A job that isn't updated may differ from its planned definition.
        if !options.selection.no_recreate {
            one_shot::repeat_for_other_data(&mut plan, facts)?;
        }
    }
    if let Some(claim) = assignment.claim {
        claim.add_to(&mut plan);
    }

    add_removals(facts, source, &mut plan, &disabled, options, &mut findings)?;
    separate_jobs::note_left_out(&plan, snapshot, &disabled, &mut findings);
    add_file_changes(facts, &mut plan, &directories, options, &mut findings)?;
    Ok((plan, findings))
}

/// Gives a number of instances to the apps and pods whose files have none.
fn choose_counts(
    stack: &mut Stack,
    settings: &mut StackSettings,
    snapshot: &Snapshot,
    source: &Source,
    options: &Options,
) -> anyhow::Result<()> {
    if let Some(project) = source.project() {
        options.selection.reset_counts(stack, project, &mut settings.counted)?;
    }
    plan::keep_counts(stack, snapshot);
    Ok(())
}

/// Compares the directories of the services that get a new container with their volumes.
fn add_file_changes(
    facts: &Facts,
    plan: &mut Plan,
    directories: &[Directory],
    options: &Options,
    findings: &mut Findings,
) -> Step<()> {
    project_files::note_early_copies(plan, directories, &facts.snapshot, options, findings);
    let is_due = |directory: &&Directory| {
        let is_selected = !plan.skipped.contains(&plan.stack.objects[directory.object].id);
        let is_overwritten = is_selected && options.overwrite_files && !options.is_one_off;
        plan.actions[directory.object].is_change() || directory.is_run(options) || is_overwritten
    };
    let directories = directories.iter().filter(is_due).collect();
    let files = project_files::check(facts, &plan.stack, options, directories, findings)?;

    for changes in &files {
        if changes.is_forced() && !options.is_one_off {
            restarts::restart(plan, changes.object, "to overwrite files");
        }
    }
    plan.files = files;
    // A launch brings the new files itself.
    plan.additions.retain(|addition| {
        let index = addition.directory.object;
        !plan.actions[index].is_change() && !plan.skipped.contains(&plan.stack.objects[index].id)
    });
    Ok(())
}

/// Decides about the objects that are no longer in the files.
fn add_removals(
    facts: &Facts,
    source: &Source,
    plan: &mut Plan,
    disabled: &BTreeSet<Key>,
    options: &Options,
    findings: &mut Findings,
) -> Step<()> {
    let Facts { snapshot, agents, .. } = facts;
    let stack = &plan.stack;

    // A skipped service may be deployed as an app, and be a job in the files, or the reverse.
    let services = source.project().into_iter().flat_map(|project| project.services.keys());
    let spared = &service_keys(&facts.name, services) | disabled;
    let mut leftovers = plan::leftovers(stack, snapshot, &spared);
    leftovers.retain(|key| !plan.former_kinds.contains(key));
    if !leftovers.is_empty() && !plan.is_compose {
        let beside = facts.answers.siblings.as_ref().ok_or(Question::Siblings)?;
        for key in leftovers.extract_if(.., |key| beside.contains_key(key)) {
            if options.prune {
                let why = format!("{key} stays, because {} defines it", beside[&key].display());
                findings.notes.push(Location::default().problem(why));
            }
        }
    }

    plan.predecessors = succession::predecessors(plan, snapshot, &leftovers, options.prune, findings);
    let former_apps: Vec<Key> =
        plan.handovers.values().filter(|key| key.kind == Kind::App).cloned().collect();
    let replaced = succession::predecessors(plan, snapshot, &former_apps, true, findings);
    plan.predecessors.extend(replaced);
    if !options.prune {
        let reported = leftovers.drain(..).filter(|key| !snapshot.objects[key].is_stopped());
        let note =
            |key| Location::default().problem(format!("{key} is no longer in the files; --prune removes it"));
        findings.notes.extend(reported.map(note));
    }

    succession::drop_claim_warnings(&leftovers, findings);
    plan.job_order = plan::order_jobs(stack, snapshot, &leftovers, findings);
    let running = plan::running(stack, snapshot);
    let is_blocker = |key: &&Key| running.iter().any(|deployment| deployment.affects(&key.id));
    plan.blockers =
        leftovers.iter().chain(&former_apps).filter(is_blocker).map(|key| Stop::of(key, snapshot)).collect();

    let selection = Selection { keys: leftovers, stack, is_stack_kept: true, destroys: options.volumes };
    plan.removal = Removal::plan(&selection, snapshot, agents);
    plan.is_resumed = !running.is_empty();
    Ok(())
}

/// Turns the results of the dry runs into actions.
fn add_actions(plan: &mut Plan, changes: Vec<Vec<FieldChange>>, snapshot: &Snapshot) {
    let team = plan.stack.name.split('/').next();
    for (object, mut changes) in plan.stack.objects.iter().zip(changes) {
        let role =
            changes.iter().find(|change| change.field == "role").and_then(|change| change.new.as_str());
        let default_role = if object.one_shot { team } else { None };
        if let Some(role) = role.or(default_role) {
            plan.roles.insert(object.id.clone(), role.to_owned());
        }
        if plan.is_compose
            && let Some(deployed) = snapshot.find(object)
        {
            mount_diff::rewrite(&mut changes, &deployed.definition, &object.definition);
        }
        plan.actions.push(plan::action(object, snapshot, changes));
    }
}

/// Gives new networks their subnets, and services their addresses.
fn choose_addresses(
    facts: &Facts,
    stack: &mut Stack,
    source: &Source,
    options: &Options,
    findings: &mut Findings,
) -> Step<addresses::Remembered> {
    let snapshot = &facts.snapshot;
    let remembered = &options.settings.addresses;
    let mut subnets = networks::Subnets { remembered: remembered.clone(), ..networks::Subnets::default() };
    if stack.objects.iter().any(|object| networks::needs_subnet(object, snapshot)) {
        subnets.taken = subnet::taken(&snapshot.networks, facts.addresses()?);
        let records = facts.stack_records()?;
        subnets.reserved =
            records.iter().flat_map(|record| addresses::subnets(&record.settings.addresses)).collect();
    }
    subnet::check_declared(facts, stack, findings)?;
    networks::complete(stack, snapshot, subnets, source.is_compose(), findings);
    addresses::assign(stack, snapshot, remembered, findings);
    Ok(addresses::remember(stack, snapshot))
}
