//! Checks that the quota and the agents have room for a plan, before it stops anything.

use std::collections::BTreeMap;

use api::definition::Definition;
use api::labels::{START_FIRST, UPDATE_ORDER_LABEL, UPDATE_PARALLELISM_LABEL};
use client::room::{self, AgentRoom, Amounts, RESOURCES, milli};
use client::{Agent, App, Capacity, RoleQuota, WorkloadShare};
use compose::stack::{Kind, Object};
use model::overview::amount_text;

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::{Action, Plan};

/// An app, pod or one-shot job that a plan launches.
struct Demand<'a> {
    object: &'a Object,
    action: &'a Action,
    live: Option<&'a App>,
    usage: &'a Usage<'a>,
}

/// The stack's part of the resources in use: its instances, and the holds of its replicas.
struct Usage<'a> {
    agents: &'a [Agent],
    /// By app.
    shares: BTreeMap<&'a str, Vec<&'a WorkloadShare>>,
}

impl<'a> Usage<'a> {
    fn new(capacity: &'a Capacity) -> Usage<'a> {
        let mut by_app = BTreeMap::<_, Vec<_>>::new();
        for share in &capacity.shares {
            by_app.entry(share.path.as_str()).or_default().push(share);
        }
        Usage { agents: &capacity.slaves, shares: by_app }
    }

    /// What counts against the quota for an app.
    fn consumed_by(&self, app: &App, resource: &str) -> f64 {
        let shares = self.shares.get(app.id.as_str()).into_iter().flatten();
        shares.map(|share| share.resources.amount(resource)).sum()
    }

    /// Gives back what an app takes on an agent.
    fn release(&self, app: &App, room: &mut AgentRoom<'_>) {
        room.release(&app.role, Amounts::from_fn(|name| self.taken_by(app, room.agent, name)));
    }

    /// What an app takes on one agent.
    fn taken_by(&self, app: &App, agent: &Agent, resource: &str) -> f64 {
        let share =
            self.shares.get(app.id.as_str()).into_iter().flatten().find(|share| share.agent_id == agent.id);
        share.map_or(0.0, |share| share.resources.amount(resource))
    }
}

fn instances_on(app: &App, agent: &Agent) -> u32 {
    app.tasks.iter().map(|task| u32::from(task.slave_id == agent.id)).sum()
}

/// Whether a rolling update starts a new instance before it stops an old one. That is the default for several instances.
fn is_start_first<'a>(label: impl Fn(&str) -> Option<&'a str>, count: f64) -> bool {
    label(UPDATE_PARALLELISM_LABEL).is_some()
        && label(UPDATE_ORDER_LABEL).map_or(count > 1.0, |order| order == START_FIRST)
}

/// Whether the old instances of an app serve until their replacements work.
pub fn updates_start_first(app: &Definition) -> bool {
    // One on each agent counts as several.
    is_start_first(|key| app.label(key), app.count().number().map_or(2.0, f64::from))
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
        defined.or(self.live.map(|app| app.amount(resource))).unwrap_or_default()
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
        let held = self.live.map_or(0.0, |app| self.usage.consumed_by(app, resource));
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

    /// The most instances that an agent takes. A deactivated one only takes back the replicas that have their room there.
    fn limit_on(&self, agent: &Agent) -> u32 {
        if agent.active {
            return u32::MAX;
        }
        let Some(app) = self.live else { return 0 };
        if !agent.deactivated || self.object.kind != Kind::App || self.starts_first() {
            return 0;
        }

        let has_room = RESOURCES.iter().any(|name| self.usage.taken_by(app, agent, name) > 0.0);
        instances_on(app, agent).max(u32::from(has_room))
    }
}

fn launches((object, action): &(&Object, &Action)) -> bool {
    !matches!(action, Action::Keep) && (object.one_shot || matches!(object.kind, Kind::App | Kind::Pod))
}

/// Adds an error to `findings` if a quota or the agents lack room for the plan. Skipped if there are errors already.
pub fn check(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    if !findings.errors.is_empty() || !plan.steps().any(|step| launches(&step)) {
        return Ok(());
    }

    let live = facts.live_apps()?;
    let capacity = facts.capacity()?;
    let usage = &Usage::new(capacity);

    let find = |id: &str| live.iter().find(|app| app.id == id);
    let demands = plan.steps().filter(launches).map(|(object, action)| Demand {
        object,
        action,
        live: find(&object.id),
        usage,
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
    let stopped = stops.map(|stop| &stop.key).chain(plan.deleted_first());
    let stopped: Vec<&App> = stopped.filter_map(|key| find(&key.id)).collect();

    for quota in &capacity.roles {
        check_quota(quota, &demands, &stopped, usage, plan, findings);
    }
    if !facts.agents.is_empty() || demands.iter().any(|demand| demand.running() > 0.0) {
        check_room(&demands, &stopped, usage, &facts.agents, &plan.roles, findings);
    }
    Ok(())
}

/// Whether the restart of a service needs room for one more instance.
pub fn restarts_start_first(app: &App) -> bool {
    // Replicas that keep their addresses or their files restart like a single instance.
    let labels = [model::services::ONE_HOST_LABEL, model::replicas::KEPT_ROOT_LABEL];
    let count =
        if labels.iter().any(|label| app.labels.contains_key(*label)) { 1.0 } else { app.instances as f64 };
    app.tasks.len() as u64 == app.instances && is_start_first(|key| app.labels.get(key)?.as_str(), count)
}

/// Fails if the quota of a service has no room for that instance.
pub fn require_spare_quota(app: &App, quotas: &[RoleQuota]) -> anyhow::Result<()> {
    let Some(role) = quotas.iter().find(|role| role.name == app.role) else { return Ok(()) };
    anyhow::ensure!(
        Amounts::left_of(role).places_for(Amounts::from_fn(|name| app.amount(name))) > 0,
        "{}: the quota of {} has no room for the instance that starts first; use `tepui compose -p {} stop` and \
         `start`, or set update_config.order to stop-first",
        app.id,
        app.role,
        app.labels.get(model::services::STACK_LABEL).and_then(|stack| stack.as_str()).unwrap_or("STACK")
    );
    Ok(())
}

/// Reports each resource for which the peak demand during the rollout exceeds what is left of a role's quota.
fn check_quota(
    role: &RoleQuota,
    demands: &[Demand<'_>],
    stopped: &[&App],
    usage: &Usage<'_>,
    plan: &Plan,
    findings: &mut Findings,
) {
    let name = &role.name;
    let has_role = |demand: &&Demand<'_>| {
        plan.roles.get(&demand.object.id).or(demand.live.map(|app| &app.role)) == Some(name)
    };
    let role_demands: Vec<&Demand<'_>> = demands.iter().filter(has_role).collect();
    let prerequisites: BTreeMap<&str, _> =
        plan.stack.needs.keys().map(|id| (id.as_str(), plan.stack.prerequisites(id))).collect();
    for resource in RESOURCES {
        let Some(limit) = role.quota.limit.scalar(resource) else { continue };
        let held = |app: &&App| usage.consumed_by(app, resource);
        let freed: f64 = stopped.iter().map(held).sum();
        let left = (limit - role.quota.consumed.scalar(resource).unwrap_or_default() + freed).max(0.0);

        // The growth of all apps that don't wait for this one, plus one instance for a one-shot job or a start-first
        // update, plus the predecessors that stop only after that job.
        let peak = |demand: &Demand<'_>| {
            let is_later =
                |id: &str| prerequisites.get(id).is_some_and(|ids| ids.contains(demand.object.id.as_str()));
            let apps =
                role_demands.iter().filter(|other| !other.object.one_shot && !is_later(&other.object.id));
            let is_extra = demand.object.one_shot || demand.starts_first();
            let stops_later = |app: &&&App| {
                let mut predecessors = plan.predecessors.iter().filter(|old| old.stop.key.id == app.id);
                demand.object.one_shot && predecessors.any(|old| old.users.iter().all(|user| is_later(user)))
            };
            apps.map(|app| app.growth(resource)).sum::<f64>()
                + stopped.iter().filter(stops_later).map(held).sum::<f64>()
                + if is_extra { demand.each(resource) } else { 0.0 }
        };

        let worst =
            role_demands.iter().map(|demand| (demand, peak(demand))).max_by(|a, b| a.1.total_cmp(&b.1));
        if let Some((demand, needed)) = worst.filter(|(_, needed)| milli(*needed) > milli(left)) {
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
    usage: &Usage<'_>,
    states: &[AgentState],
    new_roles: &BTreeMap<String, String>,
    findings: &mut Findings,
) {
    let is_replaced = |demand: &Demand<'_>| demand.running() > 0.0 && demand.action.replaces();
    let stops_any = !stopped.is_empty() || demands.iter().any(is_replaced);
    let mut apps: Vec<&Demand<'_>> =
        demands.iter().filter(|demand| stops_any && !demand.object.one_shot).collect();

    let states: BTreeMap<&String, &AgentState> =
        states.iter().map(|state| (&state.agent.id, state)).collect();
    let no_app = App::default();

    let mut rooms: Vec<AgentRoom<'_>> = usage.agents.iter().map(AgentRoom::new).collect();
    for room in &mut rooms {
        stopped.iter().for_each(|app| usage.release(app, room));
    }

    // Replaced apps are placed first, beginning with the ones that don't grow, since they make room for the others.
    apps.sort_by_key(|demand| {
        (!is_replaced(demand), RESOURCES.iter().any(|name| milli(demand.growth(name)) > milli(0.0)))
    });
    for demand in apps {
        let app = demand.live.unwrap_or(&no_app);
        let role = new_roles.get(&demand.object.id).unwrap_or(&app.role);
        let amounts = Amounts::from_fn(|name| demand.each(name));
        let needs = room::Demand { amounts, ..room::Demand::of(&demand.object.definition, role) };
        let mut volumes = demand.object.definition.named_volumes();
        volumes.retain(|path| states.values().any(|state| state.has_volume(path)));
        let desired = demand.object.definition.count().number().unwrap_or(1);
        let mut missing = desired;
        let mut candidates = Vec::new();
        let mut closed = None;

        let mut ordered: Vec<_> = rooms.iter_mut().collect();
        // Agents that already run the app come first, and get back what its old instances hold.
        ordered.sort_by_key(|room| instances_on(app, room.agent) == 0);
        for room in ordered {
            let agent = room.agent;
            usage.release(app, room);

            let state = states.get(&agent.id);
            let has_volumes = instances_on(app, agent) > 0
                || volumes.iter().all(|path| state.is_some_and(|state| state.has_volume(path)));
            if !has_volumes || !agent.meets_all(demand.object.definition.constraints()) {
                continue;
            }

            let places = room.places_for(&needs).min(missing);
            let count = places.min(demand.limit_on(agent));
            room.take_amounts(&needs, count);
            missing -= count;
            if agent.active {
                candidates.push(agent);
            } else if agent.deactivated && count < places {
                closed = Some(&agent.hostname);
            }
        }

        if missing > 0 {
            let remedy = match closed {
                Some(host) => {
                    format!("{host} has room, but is deactivated; run `tepui agents reactivate {host}`")
                }
                None => "see `tepui agents list`".to_owned(),
            };
            findings.errors.push(demand.object.location.problem(format!(
                "the stack keeps running as it is: for {}, \
                 no active agent with its constraints and volumes has room for {missing} of {desired} new \
                 instances ({} each){}; {remedy}",
                demand.object.id,
                amounts.describe(),
                client::describe_holds(candidates)
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    /// The errors of replacing an instance of 64 MB with one of `mem`, while 100 MB of quota and agent are all in use.
    /// Marathon lists `tasks`, and the master `shares`.
    fn errors(mem: u32, tasks: &Value, shares: &Value) -> String {
        errors_on(true, json!({"instances": 1, "mem": mem}), tasks, shares)
    }

    /// The same for any `change` of the app, on an agent that is active or deactivated.
    fn errors_on(is_active: bool, mut change: Value, tasks: &Value, shares: &Value) -> String {
        let full = json!({"mem": 100});
        let app = json!({"id": "/shop/web", "role": "shop", "instances": 1, "mem": 64, "tasks": tasks});
        let mut facts = Facts {
            name: "shop".to_owned(),
            snapshot: snapshot(json!([{"id": "/shop/web"}])),
            ..Facts::default()
        };
        facts.probes.apps = Some(vec![view(&app)]);
        facts.probes.capacity = Some(view(&json!({
            "roles": [{"name": "shop", "quota": {"limit": full, "consumed": full}}],
            "slaves": [{
                "id": "a1", "hostname": "h1", "active": is_active, "deactivated": !is_active, "resources": full,
                "used_resources": full,
            }],
            "shares": shares,
        })));

        change["id"] = json!("/shop/web");
        let stack = stack(json!([change]));
        let plan = Plan { stack, actions: vec![Action::Create], ..Plan::default() };
        let mut findings = Findings::default();
        assert!(check(&facts, &plan, &mut findings).is_ok());
        findings.errors.into_iter().map(|error| error.message).collect()
    }

    fn shares(path: &str) -> Value {
        json!([{"path": path, "agent_id": "a1", "resources": {"mem": 64}}])
    }

    #[test]
    fn instance_that_marathon_has_not_listed_belongs_to_its_app() {
        let no_tasks = json!([]);
        assert_eq!(errors(64, &no_tasks, &shares("/shop/web")), "");
        assert!(errors(64, &no_tasks, &shares("/shop/other")).contains("the quota of shop"));
    }

    #[test]
    fn deactivated_agent_takes_back_its_replicas_but_no_further_ones() {
        let tasks = json!([{"slaveId": "a1"}]);
        let shares = shares("/shop/web");
        assert_eq!(errors_on(false, json!({"instances": 1, "mem": 64}), &tasks, &shares), "");

        let refusal = errors_on(false, json!({"instances": 2, "mem": 32}), &tasks, &shares);
        assert!(refusal.contains("1 of 2") && refusal.contains("tepui agents reactivate h1"), "{refusal}");
    }

    #[test]
    fn only_growth_needs_quota_and_room() {
        let tasks = json!([{"slaveId": "a1"}]);
        let shares = shares("/shop/web");
        assert_eq!(errors(64, &tasks, &shares), "");

        let refusal = errors(65, &tasks, &shares);
        assert!(refusal.contains("the quota of shop") && refusal.contains("no active agent"), "{refusal}");
    }
}
