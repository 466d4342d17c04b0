//! Makes the plan of a stack: reads what it needs from the cluster, and changes no workload.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::addresses;
use anyhow::bail;
use client::masking::Passwords;
use client::{Permissions, escape};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::visible;
use compose::stack::{Kind, Stack};
use compose::translate::{self, Earlier, EarlierServices, LackingBehaviours, stack_name, translate};
use compose::{Location, Node, Project};
use model::overview::FieldChange;
use model::secrets::SecretPath;
use model::stacks::StackSettings;

use super::default_route::{Assignment, shadowing};
use super::dockerenv;
use super::dry_run::{self, Located};
use super::hosts::Hosts;
use super::images::{self, Images};
use super::plan::{self, Plan};
use super::removal::{self, Removal, Selection, Stop};
use super::services::ServiceSelection;
use super::snapshot::{Key, Snapshot};
use super::{capacity, earlier_rules, mount_diff, privileges, unrecognized, volume_owners};
use super::{networks, placement, succession};
use crate::scheduler::definition::parse_amount;
use crate::stack::read::access;
use crate::stack::read::agents::{self, AgentState};
use crate::stack::read::files::{self, Source};
use crate::stack::read::{origin, subnet};
use crate::stack::rollout::build::{Building, Work};
use crate::stack::rollout::secrets;
use crate::stack::{Clients, Findings, PlanFlags, invalid, warn};
use crate::volume::named::Records;

/// The values of [`PlanFlags`], and `--volumes`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub prune: bool,
    pub volumes: bool,
    pub adopt: bool,
    pub force: bool,
    pub overwrite_files: bool,
    pub strict: bool,
    pub pull: bool,
    /// The plan is only printed.
    pub is_diff: bool,
    /// No image is pushed.
    pub is_dry_run: bool,
    pub building: Building,
    /// The plan is for `compose run` of the named service.
    pub is_one_off: bool,
    pub selection: ServiceSelection,
    /// The settings from the flags; while a plan is made, completed from the stack's record.
    pub settings: StackSettings,
    pub given: GivenSettings,
    /// See [`translate::Options::earlier`].
    pub earlier: EarlierServices,
    /// See [`translate::Options::lacking`].
    pub lacking: LackingBehaviours,
    /// The cluster is too old for the current format of the translation.
    pub is_old_cluster: bool,
    /// See [`translate::MountFacts::lacks_subpaths`].
    pub lacks_subpaths: bool,
    /// See [`translate::MountFacts::is_literal`].
    pub has_literal_mounts: bool,
    /// See [`dockerenv::may_introduce`].
    pub may_introduce_dockerenv: bool,
}

/// The settings that the command line overrides.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GivenSettings {
    dynamic_ports: bool,
    default_memory_limit: bool,
    pull_secret: bool,
}

impl Options {
    pub fn read(flags: &Flags) -> Result<Options, CommandError> {
        let plan_flags: PlanFlags = flags.typed();
        let limit = &plan_flags.default_memory_limit;
        let megabytes = |text| {
            let amount = parse_amount("mem", text).ok().filter(|amount| *amount > 0.0);
            amount.ok_or_else(|| limit.invalid_value(text, "expected MB, a size such as 512M or 2G, or none"))
        };
        let is_set = |text: &&str| !text.trim().eq_ignore_ascii_case("none");
        let pull_secret =
            plan_flags.pull_secret.text().filter(is_set).map(str::parse::<SecretPath>).transpose();
        let pull_secret =
            pull_secret.map_err(|why| plan_flags.pull_secret.invalid_value("…", why.to_string()))?;

        Ok(Options {
            prune: plan_flags.prune.get()?,
            adopt: plan_flags.adopt.get()?,
            force: plan_flags.force.get()?,
            overwrite_files: plan_flags.overwrite_files.get()?,
            strict: plan_flags.strict.get()?,
            pull: plan_flags.pull.get()?,
            building: Building::read(flags)?,
            settings: StackSettings {
                dynamic_ports: plan_flags.dynamic_ports.get()?,
                default_memory_limit: limit.text().filter(is_set).map(megabytes).transpose()?,
                pull_secret: pull_secret.map(|path| path.to_string()),
                ..StackSettings::default()
            },
            given: GivenSettings {
                dynamic_ports: plan_flags.dynamic_ports.is_given(),
                default_memory_limit: limit.is_given(),
                pull_secret: plan_flags.pull_secret.is_given(),
            },
            ..Options::default()
        })
    }

    /// Completes the flags with the stored settings.
    pub fn with_stored(&self, mut settings: StackSettings) -> Options {
        if self.given.dynamic_ports {
            settings.dynamic_ports = self.settings.dynamic_ports;
        }
        if self.given.default_memory_limit {
            settings.default_memory_limit = self.settings.default_memory_limit;
        }
        if self.given.pull_secret {
            settings.pull_secret.clone_from(&self.settings.pull_secret);
        }
        if let Some(registry) = &self.building.registry {
            settings.build_registry.clone_from(registry);
        }
        Options { settings, ..self.clone() }
    }
}

/// What the files define.
#[derive(Default)]
pub(crate) struct Defined {
    pub stack: Stack,
    /// The source of each native object.
    nodes: Vec<Node>,
    /// What is not pruned: the services of inactive profiles, and in a rollback the one-shot jobs.
    pub disabled: BTreeSet<Key>,
    /// The paths of native files.
    files: Vec<PathBuf>,
    /// The values of the variables that look like passwords.
    passwords: Passwords,
    images: Images,
    pub findings: Findings,
}

/// Translates a Compose project for this cluster, or takes native definitions or a release as they are.
pub(crate) async fn define(
    clients: &Clients,
    snapshot: &Snapshot,
    source: &Source,
    options: &Options,
    agents: &[AgentState],
) -> anyhow::Result<Defined> {
    let project = match source {
        Source::Compose(project) => project,
        Source::Release(restored) => {
            return Ok(Defined {
                stack: restored.stack.clone(),
                disabled: restored.spared.clone(),
                passwords: restored.passwords.clone(),
                ..Defined::default()
            });
        }
        Source::Native(native) => {
            let findings = Findings { errors: native.errors.clone(), ..Findings::default() };
            let mut stack = native.stack.clone();
            if options.pull {
                stack.objects.iter_mut().for_each(images::pull);
            }
            return Ok(Defined {
                stack,
                nodes: native.nodes.clone(),
                files: native.files.clone(),
                findings,
                ..Defined::default()
            });
        }
    };

    let name = stack_name(&project.name);
    let permissions: Permissions =
        clients.master.get(&format!("/access/may?path=/{}", escape(&name))).await?;
    let inputs = super::translation::Inputs { project, snapshot, options, agents, permissions: &permissions };
    let mut translation = Box::pin(super::translation::options(clients, inputs)).await;
    if !options.is_old_cluster {
        earlier_rules::drop_refused(project, &mut translation);
    }
    let mut stack = translate(project, &translation).map_err(|problems| invalid(problems.0))?;
    // This warning is printed now, not with the findings, since the first refused request ends the command.
    access::advise(&name, permissions.roles.as_deref().unwrap_or_default()).into_iter().for_each(warn);

    let mut findings = Findings::default();
    let images = loop {
        let inputs = images::Inputs { project, draft: &stack, translation: &translation, agents, options };
        let images = Box::pin(Images::choose(clients, &inputs)).await?;
        translation.images = images.declared();
        if options.building.is_allowed() {
            translation.build.missing.extend(images.missing());
        }
        let build_count = stack.builds.len();
        stack = translate(project, &translation).map_err(|problems| invalid(problems.0))?;
        // A build that replaces a missing image has another name, so the images are chosen again if builds were added.
        if stack.builds.len() == build_count {
            break images;
        }
    };

    images.pin(&mut stack);
    options.selection.complete(&mut stack, project, snapshot)?;
    removal::label_external_volumes(&mut stack);
    findings.warnings.append(&mut stack.warnings);
    findings.notes.append(&mut stack.notes);

    let mut passwords = Passwords::default();
    project.environment.iter().for_each(|(name, value)| passwords.add(name, value));
    Ok(Defined {
        stack,
        disabled: disabled(project, &name),
        passwords,
        images,
        findings,
        ..Defined::default()
    })
}

/// The app and job keys that the services of inactive profiles would have in the stack `name`.
fn disabled(project: &Project, name: &str) -> BTreeSet<Key> {
    let keys = project.disabled.iter().flat_map(|service| {
        let [app, job] = translate::ids(name, service);
        [Key { kind: Kind::App, id: app }, Key { kind: Kind::Job, id: job }]
    });
    keys.collect()
}

/// Validates the stack, makes its images, and compares it with the cluster. Prints the warnings, and fails with all errors.
pub(crate) async fn plan(clients: &Clients, source: &Source, options: &Options) -> anyhow::Result<Plan> {
    let (mut plan, mut findings, work) = Box::pin(validate(clients, source, options)).await?;
    let is_valid = findings.errors.is_empty() && (!options.strict || findings.warnings.is_empty());
    if is_valid
        && !work.is_empty()
        && let Some(project) = source.project()
    {
        let mut options = options.clone();
        let made = Box::pin(work.run(clients, project, &options)).await?;
        options.building.made = Some(made);
        // The definitions depend on the images, and the cluster may have changed during a long build.
        (plan, findings, _) = Box::pin(validate(clients, source, &options)).await?;
    }
    findings.report(options.strict).map(|()| plan)
}

/// Reads the cluster, makes the plan and runs all checks on it. Also returns the images that remain to be made.
async fn validate(
    clients: &Clients,
    source: &Source,
    options: &Options,
) -> anyhow::Result<(Plan, Findings, Work)> {
    let master = &clients.master;
    let name = source.name();
    let needs_agents = options.volumes || source.is_compose();
    let fetch_from_master = async {
        let records = if needs_agents { Records::fetch_complete(master).await? } else { Records::default() };
        let agents = if needs_agents { agents::fetch(master, &records).await? } else { Vec::new() };
        anyhow::Ok((records, agents, master.find_stacks(&name).await?))
    };
    let (snapshot, master_state) =
        tokio::join!(Box::pin(Snapshot::fetch(clients)), Box::pin(fetch_from_master));
    let mut snapshot = snapshot?;
    let (records, agents, stack_records) = master_state?;

    // `find_stacks` gives `None` if the master is too old to keep records of stacks.
    let is_old_cluster = stack_records.is_none();
    let mut record = stack_records.unwrap_or_default().pop().unwrap_or_default();
    record.settings.volumes.retain(|path| !needs_agents || records.all().any(|volume| volume.path == *path));

    let origin = origin::of(source);
    let is_deployed = snapshot.owned_by(&name).next().is_some();
    // Native definitions may reuse the name of a deleted project if they leave its volumes alone.
    if let Source::Native(native) = source
        && !is_deployed
        && origin::find_other(&record.origin, &origin).is_some()
    {
        let mut mounted = native.stack.objects.iter().flat_map(|object| object.definition.named_volumes());
        if !mounted.any(|path| record.settings.volumes.contains(&path)) {
            record.settings.volumes.clear();
        }
    }

    let exists = is_deployed || !record.settings.volumes.is_empty();
    if exists
        && !options.adopt
        && let Some(other_origin) = origin::find_other(&record.origin, &origin)
    {
        bail!(
            "the stack {name} belongs to another project, {}; give this one its own name with -p, or take over that \
             stack and its volumes with --adopt",
            visible(other_origin)
        );
    }

    if exists
        && record.origin.directory != origin.directory
        && let Some(last) = &record.last_result
        && options.building.made.is_none()
    {
        let text = format!(
            "{name}: last applied from another directory, {}, by {}",
            record.origin.directory, last.user
        );
        command_line::print::note(visible(&text));
    }

    record.settings.rollback_target = None;
    let lacks_subpaths =
        !records.list.mounts_subpaths || agents.iter().any(|state| state.mounts_subpaths == Some(false));
    let may_introduce_dockerenv =
        !is_old_cluster && dockerenv::may_introduce(&record, &records.list, &agents);
    let mut options = Options {
        is_old_cluster,
        lacks_subpaths,
        may_introduce_dockerenv,
        ..options.with_stored(record.settings)
    };
    snapshot.volumes = records.all().map(|record| record.path.clone()).collect();
    let (mut plan, mut findings) =
        Box::pin(choose_mounts(clients, source, &mut options, &mut snapshot, &agents, &records)).await?;

    volume_owners::spare_foreign(master, &mut plan.removal, &plan.stack, &snapshot, &records).await?;
    note_unlimited(&plan, &options, &mut findings);
    let fetched_records = needs_agents.then_some(&records);
    Box::pin(succession::note_volumes(master, &plan.stack, &snapshot, fetched_records, &mut findings)).await;
    super::namesakes::note(source, &plan.stack, &records, &mut findings);
    plan::check_deployments(&plan, &snapshot, &mut findings);
    super::separation::complete(&mut plan, &snapshot, &agents, &mut findings);
    super::routes::check(&plan, &snapshot, &mut findings);
    Box::pin(shadowing::check(clients, &plan, &snapshot, &mut findings)).await;
    Box::pin(privileges::check(master, &plan, &agents, &mut findings)).await;
    Box::pin(capacity::check(clients, &plan, &agents, &mut findings)).await?;
    Box::pin(super::replica_volumes::check_scheduler(&clients.marathon, &plan, &mut findings)).await;
    Box::pin(super::outdated_secrets::check_newer(clients, &plan, &mut findings)).await;
    super::mount_points::check(&plan.stack, &mut findings);

    plan.origin = origin;
    if let Some(mounts) = &plan.stack.mounts {
        plan.settings.mounts.clone_from(mounts);
    }
    plan.schedules = super::schedules::plan(&plan.stack, records.list.backups.as_ref(), &mut findings);
    for volume in plan.stack.placement_sets.iter().flat_map(|set| &set.volumes) {
        if volume.external {
            plan.settings.volumes.remove(&volume.path);
        } else {
            plan.settings.volumes.insert(volume.path.clone());
        }
    }

    let work =
        source.project().map(|project| Work::select(&plan.stack, project, &options, &agents, &mut findings));
    Ok((plan, findings, work.transpose()?.unwrap_or_default()))
}

/// The plan in which nested mounts share a volume, unless their services can be placed only without that.
async fn choose_mounts(
    clients: &Clients,
    source: &Source,
    options: &mut Options,
    snapshot: &mut Snapshot,
    agents: &[AgentState],
    records: &Records,
) -> anyhow::Result<(Plan, Findings)> {
    let (plan, findings) =
        Box::pin(choose_rules(clients, source, options, snapshot, agents, records)).await?;
    if plan.lacks_agent && source.project().is_some() {
        let mut literal = Options { has_literal_mounts: true, ..options.clone() };
        let retried = Box::pin(choose_rules(clients, source, &mut literal, snapshot, agents, records)).await;
        if let Ok((plan, mut remaining)) = retried
            && remaining.errors.is_empty()
        {
            remaining.notes.extend(findings.errors.iter().map(translate::explain_literal_mounts));
            *options = literal;
            return Ok((plan, remaining));
        }
    }
    Ok((plan, findings))
}

/// The plan in which only the services that are replaced anyway get the current rules.
async fn choose_rules(
    clients: &Clients,
    source: &Source,
    options: &mut Options,
    snapshot: &mut Snapshot,
    agents: &[AgentState],
    records: &Records,
) -> anyhow::Result<(Plan, Findings)> {
    let Some(project) = source.project() else {
        return Box::pin(draft(clients, source, options, snapshot, agents, records)).await;
    };

    let has_old_agent = agents.iter().any(|state| state.keeps_files == Some(false));
    let newest = options
        .is_old_cluster
        .then_some(Earlier::FirstFormat)
        .or(has_old_agent.then_some(Earlier::SecondFormat));
    let mut unchanged = if options.is_old_cluster {
        earlier_rules::Unchanged::default()
    } else {
        earlier_rules::candidates(project, snapshot, options)
    };

    // Plans again until none of the services that keep their earlier rules is replaced.
    loop {
        options.earlier.clone_from(&unchanged.earlier);
        options.lacking.clone_from(&unchanged.lacking);
        if let Some(newest) = newest {
            earlier_rules::limit(&mut options.earlier, newest, project, snapshot);
        }
        let draft = Box::pin(draft(clients, source, options, snapshot, agents, records)).await?;
        if !unchanged.drop_replaced(&draft.0, snapshot) {
            return Ok(draft);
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

/// Makes the plan for one choice of [`Options::earlier`]: defines the stack, assigns addresses, ports and agents, has
/// the schedulers compare it, and adds the removals and the changes of files.
async fn draft(
    clients: &Clients,
    source: &Source,
    options: &Options,
    snapshot: &mut Snapshot,
    agents: &[AgentState],
    records: &Records,
) -> anyhow::Result<(Plan, Findings)> {
    let Defined { mut stack, nodes, disabled, files, passwords, images, mut findings } =
        define(clients, snapshot, source, options, agents).await?;
    images.check(options, agents, &mut findings);
    snapshot.match_job_names(&stack);
    let snapshot = &*snapshot;

    // A release has the pull secret with which it was deployed.
    if !matches!(source, Source::Release(_))
        && let Some(secret) =
            options.settings.pull_secret.as_ref().and_then(|path| path.parse::<SecretPath>().ok())
    {
        super::pull_secret::add(&mut stack, &secret);
    }

    let mut settings = options.settings.clone();
    if source.is_compose() {
        dockerenv::apply(&mut stack, &mut settings, snapshot, options.may_introduce_dockerenv);
    }

    snapshot.check_jobs(&stack, options.prune)?;
    plan::check_ownership(&stack, snapshot, options.adopt, &mut findings);
    plan::keep_counts(&mut stack, snapshot);
    if let Some(project) = source.project() {
        super::separation::assign(&mut stack, snapshot, project, &options.selection)?;
    }
    if matches!(source, Source::Native(_)) {
        unrecognized::keep_generations(&mut stack, snapshot);
    }

    let addresses =
        Box::pin(choose_addresses(clients, &mut stack, snapshot, source, options, &mut findings)).await?;
    let mut assignment = Assignment::default();
    if source.is_compose() {
        let project = source.project();
        let assigning =
            super::ports::assign(clients, &mut stack, snapshot, agents, project, options, &mut findings);
        assignment = Box::pin(assigning).await?;
        super::firewall::check(&clients.master, &stack, agents, &mut findings).await;
        super::requirements::check_agents(&stack, agents, !clients.is_joined, &mut findings);
    }

    let hosts =
        Box::pin(Hosts::fetch(clients, &stack, snapshot, agents, options.settings.hosts.clone())).await?;
    let cluster = placement::Cluster { snapshot, agents, records, hosts: &hosts };
    let placed = placement::place(&mut stack, cluster, options.force, &mut findings);

    let directories = super::project_files::list(&stack, source.project());
    let secrets = secrets::resolve(&clients.master, &mut stack, &mut findings).await?;
    let located = Located { stack: &stack, nodes: &nodes };
    let skipped = source.project().map(|project| options.selection.skipped(project, &stack));
    let skipped = skipped.transpose()?.unwrap_or_default();
    let mut changes =
        dry_run::compare_selected(clients, located, &skipped, snapshot, &secrets, &mut findings).await?;
    if placed.unpin_changed(&mut stack, &changes) {
        let located = Located { stack: &stack, nodes: &nodes };
        let repeated = &mut Findings::default();
        changes = dry_run::compare_selected(clients, located, &skipped, snapshot, &secrets, repeated).await?;
    }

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

    plan.unrecognized = unrecognized::restart(&mut plan.stack, &changes);
    add_actions(&mut plan, changes, snapshot);
    if let Some(project) = source.project() {
        options.selection.adapt(&mut plan, project, snapshot)?;
    }
    if let Some(claim) = assignment.claim {
        claim.add_to(&mut plan);
    }

    add_removals(&mut plan, &files, &disabled, snapshot, agents, options, &mut findings);
    super::project_files::note_early_copies(&plan, &directories, snapshot, options, &mut findings);
    let is_due = |directory: &&super::project_files::Directory| {
        let is_selected = !plan.skipped.contains(&plan.stack.objects[directory.object].id);
        let is_overwritten = is_selected && options.overwrite_files && !options.is_one_off;
        plan.actions[directory.object].is_change() || directory.is_run(options) || is_overwritten
    };
    let directories = directories.iter().filter(is_due).collect();
    let comparison =
        super::project_files::Comparison { stack: &plan.stack, snapshot, agents, options, directories };
    plan.files = Box::pin(super::project_files::check(&clients.master, comparison, &mut findings)).await;

    for object in Vec::from_iter(
        plan.files
            .iter()
            .filter(|changes| changes.is_forced() && !options.is_one_off)
            .map(|changes| changes.object),
    ) {
        super::restarts::restart(&mut plan, object, "to overwrite files");
    }
    Ok((plan, findings))
}

/// Decides about the objects that are no longer in the files.
fn add_removals(
    plan: &mut Plan,
    files: &[PathBuf],
    disabled: &BTreeSet<Key>,
    snapshot: &Snapshot,
    agents: &[AgentState],
    options: &Options,
    findings: &mut Findings,
) {
    let stack = &plan.stack;
    let mut leftovers = plan::leftovers(stack, snapshot, disabled);
    leftovers.retain(|key| !plan.former_kinds.contains(key));
    if !leftovers.is_empty() {
        let beside = files::defined_beside(files, stack);
        for key in leftovers.extract_if(.., |key| beside.contains_key(key)) {
            if options.prune {
                let why = format!("{key} stays, because {} defines it", beside[&key].display());
                findings.notes.push(Location::default().problem(why));
            }
        }
    }

    plan.predecessors = succession::predecessors(stack, snapshot, &leftovers, options.prune, findings);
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
    plan.blockers = leftovers.iter().filter(is_blocker).map(|key| Stop::of(key, snapshot)).collect();

    let selection = Selection { keys: leftovers, stack, is_stack_kept: true, destroys: options.volumes };
    plan.removal = Removal::plan(&selection, snapshot, agents);
    plan.is_resumed = !running.is_empty();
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
async fn choose_addresses(
    clients: &Clients,
    stack: &mut Stack,
    snapshot: &Snapshot,
    source: &Source,
    options: &Options,
    findings: &mut Findings,
) -> anyhow::Result<addresses::Remembered> {
    let remembered = &options.settings.addresses;
    let mut subnets = networks::Subnets { remembered: remembered.clone(), ..networks::Subnets::default() };
    if stack.objects.iter().any(|object| networks::needs_subnet(object, snapshot)) {
        subnets.taken = subnet::taken(&clients.master, &snapshot.networks).await?;
        let records = clients.master.find_stacks("").await?.unwrap_or_default();
        subnets.reserved =
            records.iter().flat_map(|record| addresses::subnets(&record.settings.addresses)).collect();
    }
    networks::complete(stack, snapshot, subnets, source.is_compose(), findings);
    addresses::assign(stack, snapshot, remembered, findings);
    Ok(addresses::remember(stack, snapshot))
}
