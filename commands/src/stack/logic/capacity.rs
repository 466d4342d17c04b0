//! Checks that the quota and the agents have room for a plan, before it stops anything.

use std::collections::BTreeMap;

use api::labels::{START_FIRST, UPDATE_ORDER_LABEL, UPDATE_PARALLELISM_LABEL};
use client::{Agent, App, RoleQuota, RoleQuotas};
use compose::stack::{Kind, Object};
use model::overview::amount_text;

use super::amounts::{Amounts, RESOURCES, TOLERANCE};
use super::plan::{Action, Plan};
use crate::stack::read::agents::AgentState;
use crate::stack::rollout::watch::Feed;
use crate::stack::{Clients, Findings};

/// How often room must be lacking before a plan is refused. Instances and the resources in use come from separate requests,
/// so an instance that starts between them, as in a crash loop, seems to belong to someone else.
const READINGS: usize = 3;

/// An app, pod or one-shot job that a plan launches.
struct Demand<'a> {
    object: &'a Object,
    action: &'a Action,
    live: Option<&'a App>,
    /// The agents that may hold resources for its replicas.
    holders: &'a [Agent],
}

fn amount_of(app: &App, resource: &str) -> f64 {
    match resource {
        "cpus" => app.cpus,
        "mem" => app.mem,
        "disk" => app.disk,
        _ => app.gpus,
    }
}

/// What counts against the quota for an app: its instances, and the holds of its replicas.
fn consumed_by(app: &App, holders: &[Agent], resource: &str) -> f64 {
    let held: f64 = holders.iter().map(|agent| agent.held_for(&app.id, resource)).sum();
    amount_of(app, resource) * app.tasks.len() as f64 + held
}

/// Whether a rolling update starts a new instance before it stops an old one. That is the default for several instances.
fn is_start_first<'a>(label: impl Fn(&str) -> Option<&'a str>, count: f64) -> bool {
    label(UPDATE_PARALLELISM_LABEL).is_some()
        && label(UPDATE_ORDER_LABEL).map_or(count > 1.0, |order| order == START_FIRST)
}

impl Demand<'_> {
    /// The amount of a resource that each instance needs: from the definition, else the planned change, else the live app.
    fn each(&self, resource: &str) -> f64 {
        let planned = match self.action {
            Action::Update(changes) => {
                changes.iter().find(|change| change.field == resource).and_then(|change| change.new.as_f64())
            }
            _ => None,
        };
        let defined = self.object.definition.amount(resource).or(planned);
        defined.or(self.live.map(|app| amount_of(app, resource))).unwrap_or_default()
    }

    /// The desired number of instances; `None` for one on each agent.
    fn count(&self) -> Option<f64> {
        self.object.definition.count().number().map(f64::from)
    }

    fn running(&self) -> f64 {
        self.live.map_or(0.0, |app| app.tasks.len() as f64)
    }

    /// How much more of a resource the workload holds after the change; negative if it shrinks.
    fn growth(&self, resource: &str) -> f64 {
        let held = self.live.map_or(0.0, |app| consumed_by(app, self.holders, resource));
        self.count().unwrap_or(self.running()) * self.each(resource) - held
    }

    /// Whether a Compose service needs room for one more instance during its update.
    fn starts_first(&self) -> bool {
        let count = self.count().unwrap_or_default();
        is_start_first(|key| self.object.definition.label(key), count)
            && self.action.replaces()
            && count > 0.0
            && self.running() >= count
    }

    /// Whether the agent is active and meets the workload's constraints.
    fn accepts(&self, state: &AgentState) -> bool {
        state.agent.active && state.agent.meets_all(self.object.definition.constraints())
    }
}

/// Adds an error to `findings` if a quota or the agents lack room for the plan. Skipped if there are errors already.
pub(crate) async fn check(
    clients: &Clients,
    plan: &Plan,
    agents: &[AgentState],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    if !findings.errors.is_empty() || !plan.steps().any(|step| launches(&step)) {
        return Ok(());
    }
    for reading in 0..READINGS {
        // The stack's holds can only add to its quota, so they are read once that seems too small.
        let holders = if reading > 0 { clients.master.agents().await? } else { Vec::new() };
        findings.errors.clear();
        check_once(clients, plan, agents, &holders, findings).await?;
        if findings.errors.is_empty() {
            break;
        }
    }
    Ok(())
}

fn launches((object, action): &(&Object, &Action)) -> bool {
    !matches!(action, Action::Keep) && (object.one_shot || matches!(object.kind, Kind::App | Kind::Pod))
}

/// Compares the plan with one reading of the instances and the quotas.
async fn check_once(
    clients: &Clients,
    plan: &Plan,
    agents: &[AgentState],
    holders: &[Agent],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let live = Feed::new(&clients.marathon, &plan.stack.name).next().await?.apps;
    // A user who may not see the quotas learns of them when an instance waits.
    let quotas: RoleQuotas = clients.master.get("/roles").await.unwrap_or_default();

    let find = |id: &str| live.iter().find(|app| app.id == id);
    let demands = plan.steps().filter(launches).map(|(object, action)| Demand {
        object,
        action,
        live: find(&object.id),
        holders,
    });
    // Resident apps have their reservations, and what an adopted app holds is unknown.
    let is_known = |demand: &Demand<'_>| {
        let is_resident = demand.live.is_some_and(|app| {
            app.container.volumes.items().iter().any(|volume| volume.persistent_name().is_some())
        });
        !is_resident
            && (demand.live.is_some() || demand.object.one_shot || matches!(demand.action, Action::Create))
    };
    let demands: Vec<Demand<'_>> = demands.filter(is_known).collect();

    let stops = plan.predecessors.iter().map(|old| &old.stop).chain(&plan.blockers);
    let stopped = stops.map(|stop| &stop.key).chain(&plan.former_kinds);
    let stopped: Vec<&App> = stopped.filter_map(|key| find(&key.id)).collect();

    for quota in &quotas.roles {
        check_quota(quota, &demands, &stopped, holders, plan, findings);
    }
    if !agents.is_empty() {
        check_room(&demands, &stopped, agents, &plan.roles, findings);
    } else if demands.iter().any(|demand| demand.running() > 0.0) {
        let state = |agent: Agent| AgentState { agent, ..AgentState::default() };
        let agents: Vec<AgentState> = clients.master.agents().await?.into_iter().map(state).collect();
        check_room(&demands, &stopped, &agents, &plan.roles, findings);
    }
    Ok(())
}

/// Refuses the restart of a service if its quota has no room for the instance that starts first.
pub(crate) async fn check_restart(clients: &Clients, app: &App) -> anyhow::Result<()> {
    // Replicas that keep their addresses or their files restart like a single instance.
    let labels = [model::services::ONE_HOST_LABEL, model::replicas::KEPT_ROOT_LABEL];
    let count =
        if labels.iter().any(|label| app.labels.contains_key(*label)) { 1.0 } else { app.instances as f64 };
    if app.tasks.len() as u64 != app.instances || !is_start_first(|key| app.labels.get(key)?.as_str(), count)
    {
        return Ok(());
    }
    let quotas: RoleQuotas = clients.master.get("/roles").await.unwrap_or_default();
    let Some(role) = quotas.roles.iter().find(|role| role.name == app.role) else { return Ok(()) };
    for resource in RESOURCES {
        let Some(limit) = role.quota.limit.scalar(resource) else { continue };
        let available = (limit - role.quota.consumed.scalar(resource).unwrap_or_default()).max(0.0);
        anyhow::ensure!(
            amount_of(app, resource) <= available + TOLERANCE,
            "{}: the quota of {} has no room for the instance that starts first; use `tepui compose stop` and `start`, \
             or set update_config.order to stop-first",
            app.id,
            app.role
        );
    }
    Ok(())
}

/// Reports each resource for which the peak demand during the rollout exceeds what is left of a role's quota.
fn check_quota(
    role: &RoleQuota,
    demands: &[Demand<'_>],
    stopped: &[&App],
    holders: &[Agent],
    plan: &Plan,
    findings: &mut Findings,
) {
    let name = &role.name;
    let has_role = |demand: &&Demand<'_>| {
        plan.roles.get(&demand.object.id).or(demand.live.map(|app| &app.role)) == Some(name)
    };
    let role_demands: Vec<&Demand<'_>> = demands.iter().filter(has_role).collect();
    for resource in RESOURCES {
        let Some(limit) = role.quota.limit.scalar(resource) else { continue };
        let held = |app: &&App| consumed_by(app, holders, resource);
        let freed: f64 = stopped.iter().map(held).sum();
        let left = (limit - role.quota.consumed.scalar(resource).unwrap_or_default() + freed).max(0.0);

        // The growth of all apps up to this one's phase, plus one instance for a one-shot job or a start-first update,
        // plus the predecessors that stop in a later phase.
        let peak = |demand: &Demand<'_>| {
            let apps = role_demands
                .iter()
                .filter(|other| !other.object.one_shot && other.object.phase <= demand.object.phase);
            let is_extra = demand.object.one_shot || demand.starts_first();
            let stops_later = |app: &&&App| {
                plan.predecessors
                    .iter()
                    .any(|old| old.stop.key.id == app.id && old.phase > demand.object.phase)
            };
            apps.map(|app| app.growth(resource)).sum::<f64>()
                + stopped.iter().filter(stops_later).map(held).sum::<f64>()
                + if is_extra { demand.each(resource) } else { 0.0 }
        };

        let worst =
            role_demands.iter().map(|demand| (demand, peak(demand))).max_by(|a, b| a.1.total_cmp(&b.1));
        if let Some((demand, needed)) = worst.filter(|(_, needed)| *needed > left + TOLERANCE) {
            let [needed, left, limit] = [needed, left, limit].map(|amount| amount_text(resource, amount));
            let order = if demand.starts_first() { ", set update_config.order to stop-first" } else { "" };
            findings.errors.push(demand.object.location.problem(format!(
                "the stack needs {needed} more, but the quota of {name} has {left} of {limit} left; request less{order}, or ask an \
                 administrator to raise the quota"
            )));
        }
    }
}

/// Refuses to stop running instances if their replacements fit nowhere. New apps count only then, since they could
/// take the room that is freed; otherwise they may wait for agents.
fn check_room(
    demands: &[Demand<'_>],
    stopped: &[&App],
    agents: &[AgentState],
    new_roles: &BTreeMap<String, String>,
    findings: &mut Findings,
) {
    let is_replaced = |demand: &Demand<'_>| demand.running() > 0.0 && demand.action.replaces();
    let stops_any = !stopped.is_empty() || demands.iter().any(is_replaced);
    let mut apps: Vec<&Demand<'_>> =
        demands.iter().filter(|demand| stops_any && !demand.object.one_shot).collect();

    let live = demands.iter().filter_map(|demand| demand.live.map(|app| &app.role));
    let roles: Vec<&str> = live.chain(new_roles.values()).map(String::as_str).collect();
    let no_app = App::default();
    let instances_on = |app: &App, state: &AgentState| {
        app.tasks.iter().filter(|task| task.slave_id == state.agent.id).count() as f64
    };
    let taken_by = |app: &App, state: &AgentState, name: &str| {
        amount_of(app, name) * instances_on(app, state) + state.agent.held_for(&app.id, name)
    };
    let unused = |state: &AgentState| {
        Amounts::from_fn(|name| {
            let freed: f64 = stopped.iter().map(|app| taken_by(app, state, name)).sum();
            state.agent.room(name, &roles) + freed
        })
    };
    let mut free: Vec<Amounts> = agents.iter().map(unused).collect();

    // Replaced apps are placed first, beginning with the ones that don't grow, since they make room for the others.
    apps.sort_by_key(|demand| {
        (!is_replaced(demand), RESOURCES.iter().any(|name| demand.growth(name) > TOLERANCE))
    });
    for demand in apps {
        let app = demand.live.unwrap_or(&no_app);
        let needs = Amounts::from_fn(|name| demand.each(name));
        let mut volumes = demand.object.definition.named_volumes();
        volumes.retain(|path| agents.iter().any(|state| state.has_volume(path)));
        let desired = demand.count().unwrap_or(1.0);
        let mut missing = desired;
        let mut candidates = Vec::new();

        let mut places: Vec<_> = agents.iter().zip(&mut free).collect();
        // Agents that already run the app come first, and get back what its old instances hold.
        places.sort_by_key(|(state, _)| instances_on(app, state) < 1.0);
        for (state, free) in places {
            let instances = instances_on(app, state);
            free.add(1.0, Amounts::from_fn(|name| taken_by(app, state, name)));
            let has_volumes = instances > 0.0 || volumes.iter().all(|path| state.has_volume(path));
            if demand.accepts(state) && has_volumes {
                let count = free.places_for(needs).min(missing);
                free.add(-count, needs);
                missing -= count;
                candidates.push(&state.agent);
            }
        }

        if missing > 0.0 {
            findings.errors.push(demand.object.location.problem(format!(
                "the stack keeps running as it is: for {}, \
                 no active agent with its constraints and volumes has room for {missing} of {desired} new \
                 instances ({} each){}; see `tepui agents list`",
                demand.object.id,
                needs.describe(),
                client::describe_holds(candidates)
            )));
        }
    }
}
