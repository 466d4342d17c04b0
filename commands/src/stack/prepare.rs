//! Makes the plan of a stack: reads what it needs from the cluster, and changes nothing.

use std::collections::BTreeSet;
use std::path::PathBuf;

use client::{Permissions, escape};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use compose::stack::{Kind, Stack};
use compose::translate::{self, stack_name, translate};
use compose::{Location, Node, Project};
use model::secrets::SecretPath;
use security::access::Rule;

use super::agents::{self, AgentState};
use super::dry_run::{self, Located};
use super::files::{self, Source};
use super::plan::{self, Action, Plan};
use super::removal::{self, Removal, Selection, Stop};
use super::snapshot::{Key, Snapshot};
use super::subnet;
use super::{Clients, Findings, PlanFlags, invalid, networks, placement, secrets, succession, warn};
use crate::app::status;
use crate::scheduler::definition::parse_amount;
use crate::volume::named::Records;

const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Shorter values, such as `1` or `no`, occur in too many others to be hidden.
const MIN_SECRET_LENGTH: usize = 4;

/// The values of [`PlanFlags`], and `--volumes`.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub prune: bool,
    pub volumes: bool,
    pub adopt: bool,
    pub force: bool,
    pub strict: bool,
    pub dynamic_ports: bool,
    pub default_memory_limit: Option<f64>,
    pub pull_secret: Option<SecretPath>,
}

impl Options {
    pub fn read(flags: &Flags) -> Result<Options, CommandError> {
        let own: PlanFlags = flags.typed();
        let limit = &own.default_memory_limit;
        let megabytes = |text| {
            let amount = parse_amount("mem", text).ok().filter(|amount| *amount > 0.0);
            amount.ok_or_else(|| limit.invalid_value(text, "expected MB, or a size such as 512M or 2G"))
        };
        let pull_secret = own.pull_secret.text().map(str::parse::<SecretPath>).transpose();
        Ok(Options {
            pull_secret: pull_secret.map_err(|why| own.pull_secret.invalid_value("…", why.to_string()))?,
            prune: own.prune.get()?,
            volumes: false,
            adopt: own.adopt.get()?,
            force: own.force.get()?,
            strict: own.strict.get()?,
            dynamic_ports: own.dynamic_ports.get()?,
            default_memory_limit: limit.text().map(megabytes).transpose()?,
        })
    }
}

/// What the files define.
#[derive(Default)]
pub(super) struct Defined {
    pub stack: Stack,
    /// The source of each native object.
    nodes: Vec<Node>,
    /// What the services of inactive profiles would be.
    disabled: BTreeSet<Key>,
    /// The paths of native files.
    files: Vec<PathBuf>,
    /// The values of the variables that look like passwords.
    passwords: Vec<String>,
    pub findings: Findings,
}

/// Translates a Compose project for this cluster, or takes native definitions as they are.
pub(super) async fn define(
    clients: &Clients,
    snapshot: &Snapshot,
    source: Source,
    options: &Options,
    agents: &[AgentState],
) -> anyhow::Result<Defined> {
    let project = match source {
        Source::Compose(project) => project,
        Source::Native(native) => {
            let findings = Findings { errors: native.errors, ..Findings::default() };
            let (stack, nodes, files) = (native.stack, native.nodes, native.files);
            return Ok(Defined { stack, nodes, files, findings, ..Defined::default() });
        }
    };
    let name = stack_name(&project.name);
    let Permissions { policy, roles, .. } =
        clients.master.get(&format!("/access/may?path=/{}", escape(&name))).await?;
    let forbids = |rule| policy.as_ref().is_some_and(|policy| !policy.restrictions().allows(rule));
    let mut allowed =
        agents.iter().flat_map(|state| TIME_ZONE_FILES.map(|path| state.allows_host_path(path)));
    let has_time_zones =
        allowed.clone().any(|is_allowed| is_allowed.is_some()) && allowed.all(|it| it != Some(false));
    let networks = &snapshot.networks;
    let options = translate::Options {
        default_memory_limit: options.default_memory_limit,
        dynamic_ports: options.dynamic_ports,
        networks: networks
            .networks
            .iter()
            .map(|network| &network.name)
            .chain(&networks.cni)
            .cloned()
            .collect(),
        time_zone_files: has_time_zones && !forbids(Rule::HostPaths),
        network: policy.as_ref().and_then(|policy| policy.policy.networks.first().cloned()),
        limits_are_requests: forbids(Rule::BeyondQuota),
    };
    let mut stack = translate(&project, &options).map_err(|problems| invalid(problems.0))?;
    removal::label_external_volumes(&mut stack);
    let homes: Vec<String> = roles.iter().flatten().map(|(_, path)| path.to_string()).collect();
    // At once, since the first refused request ends the command.
    advise_home(&name, &homes).into_iter().for_each(warn);
    let findings = Findings {
        errors: Vec::new(),
        warnings: std::mem::take(&mut stack.warnings),
        notes: std::mem::take(&mut stack.notes),
    };
    let variables = project.environment.iter();
    let passwords =
        variables.filter(|(name, value)| status::is_secret(name) && value.len() >= MIN_SECRET_LENGTH);
    let passwords = passwords.map(|(_, value)| value.clone()).collect();
    Ok(Defined { stack, disabled: disabled(&project, &name), passwords, findings, ..Defined::default() })
}

/// Advice for a user who has roles only at these paths, if the stack is outside of them.
fn advise_home(name: &str, homes: &[String]) -> Option<String> {
    let group = std::path::Path::new("/").join(name);
    let home = homes.first().filter(|_| !homes.iter().any(|home| group.starts_with(home)))?;
    let inside = format!("{}/{}", home.trim_matches('/'), name.rsplit('/').next()?);
    Some(format!("you have no role at /{name}; `-p {inside}` puts the stack into {home}"))
}

fn disabled(project: &Project, name: &str) -> BTreeSet<Key> {
    let keys = project.disabled.iter().flat_map(|service| {
        let [app, job] = translate::ids(name, service);
        [Key { kind: Kind::App, id: app }, Key { kind: Kind::Job, id: job }]
    });
    keys.collect()
}

/// Validates the stack and compares it with the cluster. Prints the warnings, and fails with all errors.
pub(super) async fn plan(clients: &Clients, source: Source, options: &Options) -> anyhow::Result<Plan> {
    let mut snapshot = Snapshot::fetch(clients).await?;
    let needs_agents = options.volumes || matches!(source, Source::Compose(_));
    let records = if needs_agents { Records::fetch(&clients.master).await? } else { Records::default() };
    let agents = if needs_agents { agents::fetch(&clients.master, &records).await? } else { Vec::new() };
    let is_compose = matches!(source, Source::Compose(_));
    let Defined { mut stack, nodes, disabled, files, passwords, mut findings } =
        define(clients, &snapshot, source, options, &agents).await?;
    snapshot.match_job_names(&stack);
    if let Some(secret) = &options.pull_secret {
        super::pull_secret::add(&mut stack, secret);
    }
    snapshot.check_jobs(&stack, options.prune)?;
    plan::check_ownership(&stack, &snapshot, options.adopt, &mut findings);
    plan::keep_counts(&mut stack, &snapshot);
    let taken = match stack.objects.iter().any(|object| networks::needs_subnet(object, &snapshot)) {
        true => subnet::taken(&clients.master, &snapshot.networks).await?,
        false => Vec::new(),
    };
    networks::complete(&mut stack, &snapshot, taken, &mut findings);
    if is_compose {
        placement::check_agents(&stack, &agents, !clients.is_joined, &mut findings);
    }
    let placed = placement::place(&mut stack, &snapshot, &agents, &records, options.force, &mut findings);
    let secrets = secrets::resolve(&clients.master, &mut stack, &mut findings).await?;
    let located = Located { stack: &stack, nodes: &nodes };
    let mut changes = dry_run::compare(clients, located, &snapshot, &secrets, &mut findings).await?;
    if placed.unpin_changed(&mut stack, &changes) {
        let located = Located { stack: &stack, nodes: &nodes };
        changes = dry_run::compare(clients, located, &snapshot, &secrets, &mut Findings::default()).await?;
    }
    let objects = stack.objects.iter().zip(changes);
    let actions = objects.map(|(object, changes)| plan::action(object, &snapshot, changes)).collect();

    let mut leftovers = plan::leftovers(&stack, &snapshot, &disabled);
    if !leftovers.is_empty() {
        let beside = files::defined_beside(&files, &stack);
        for key in leftovers.extract_if(.., |key| beside.contains_key(key)).filter(|_| options.prune) {
            let why = format!("{key} stays, because {} defines it", beside[&key].display());
            findings.notes.push(Location::default().problem(why));
        }
    }
    let predecessors = succession::predecessors(&stack, &snapshot, &leftovers, options.prune, &mut findings);
    succession::note_unmounted(&stack, &snapshot, &mut findings);
    if !options.prune {
        let reported = leftovers.drain(..).filter(|key| !snapshot.objects[key].is_stopped());
        let note =
            |key| Location::default().problem(format!("{key} is no longer in the files; --prune removes it"));
        findings.notes.extend(reported.map(note));
    }
    let job_order = plan::order_jobs(&stack, &snapshot, &leftovers, &mut findings);
    let running = plan::running(&stack, &snapshot);
    let is_blocker = |key: &&Key| running.iter().any(|deployment| deployment.affects(&key.id));
    let blockers = leftovers.iter().filter(is_blocker).map(|key| Stop::of(key, &snapshot)).collect();
    let selection =
        Selection { keys: leftovers, stack: &stack, is_stack_kept: true, destroys: options.volumes };
    let removal = Removal::plan(&selection, &snapshot, &agents);
    let is_resumed = !running.is_empty();
    let plan = Plan {
        stack,
        actions,
        job_order,
        volumes: placed.volumes,
        secrets,
        is_resumed,
        blockers,
        predecessors,
        removal,
        passwords,
    };
    plan::check_deployments(&plan, &snapshot, &mut findings);
    note_outages(&plan, &snapshot, &mut findings);
    findings.report(options.strict).map(|()| plan)
}

/// Reports unchanged apps that lack instances, because `apply` doesn't wait for them.
fn note_outages(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    for (object, _) in plan.steps().filter(|(_, action)| matches!(action, Action::Keep) && !plan.is_resumed) {
        let Some(app) = snapshot.find(object).map(|deployed| &deployed.json) else { continue };
        let (running, wanted, id) = (&app["tasksRunning"], &app["instances"], &object.id);
        if running.as_u64() < wanted.as_u64() {
            let text =
                format!("only {running} of {wanted} instances of {id} run; see `tepui app explain {id}`");
            findings.notes.push(Location::default().problem(text));
        }
    }
}
