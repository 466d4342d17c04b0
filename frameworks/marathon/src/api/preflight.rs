//! Preflight checks: refuses a change that would kill instances whose successors are known to be unable to start.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::secrets::SecretPath;
use model::volumes::Obstacle;
use model::{AgentId, Resource, Resources};
use scheduling::reservation::label;
use scheduling::stack_volumes;
use security::access::{AccessRecord, Path};
use serde_json::Value;
use serving::clock;
use wire::query::encode;

use super::Refusal;
use super::admission::Admission;
use super::change::rollback;
use super::dry_run::DryRun;
use super::server::{Api, ApiRequest};
use super::stack_plan::Planned;
use crate::logic::plan::update_bounds;
use crate::logic::resize::{exceeded_limit, needs_more, take_room};
use crate::logic::{
    Change, CheckEvent, Count, DeploymentId, Event, PathId, Quotas, RESERVATION_LABEL, ReservationId, Spec,
    Stage, Target, View,
};
use crate::service::quotas;

const MASTER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a change waits for agents to report their volumes. Clients give up after 10 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ApiRequest {
    /// Waits while a change needs a new volume, and agents have yet to report theirs after an upgrade or a restore.
    /// Returns the view with their reports if it has waited.
    pub(super) async fn await_volume_reports(&self, view: &View, change: &Change) -> Option<Arc<View>> {
        let lacks_reports = |view: &View| {
            change.apps.iter().any(|(id, app)| {
                app.target.as_ref().zip(view.run_spec(id)).is_some_and(|(target, (_, goal))| {
                    kills_first(target)
                        && matches!(view.bound_agents(id, goal, target), Err(Obstacle::Unlisted { .. }))
                })
            })
        };
        let deadline = tokio::time::Instant::now() + REPORT_TIMEOUT;
        let mut newer: Option<Arc<View>> = None;
        while lacks_reports(newer.as_deref().unwrap_or(view)) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            newer = Some(self.view());
        }
        newer
    }
}

/// A registered agent, as the master describes it.
pub(super) struct AgentState {
    pub host: String,
    pub is_deactivated: bool,
    /// Why it takes no new tasks although it is connected, such as a full disk.
    problem: Option<String>,
    /// Whether its disk is too full even for the tasks whose volumes it has.
    is_out_of_disk: bool,
    /// Unreserved resources that are neither used nor held for a replica.
    pub free: Resources,
    pub used: Resources,
    reserved: Resources,
}

impl AgentState {
    /// Reads an agent from `/slaves`; none if it isn't there.
    fn read(answer: &Value, id: &AgentId) -> Option<AgentState> {
        AgentState::from_entry(answer["slaves"].as_array()?.iter().find(|agent| agent["id"] == id.as_str())?)
    }

    pub(super) fn from_entry(agent: &Value) -> Option<AgentState> {
        let used = read_resources([&agent["used_resources_full"]]).allocated_to(None);
        let mut free = read_resources([&agent["unreserved_resources_full"]]);
        free.subtract_up_to(&used);

        let by_role = agent["reserved_resources_full"].as_object();
        let is_active = agent["active"] == true;
        Some(AgentState {
            host: agent["hostname"].as_str()?.to_owned(),
            is_deactivated: agent["deactivated"] == true,
            problem: if is_active { agent["problem"].as_str().map(str::to_owned) } else { None },
            is_out_of_disk: agent["out_of_disk"] == true,
            free,
            used,
            reserved: read_resources(by_role.into_iter().flat_map(|roles| roles.values())),
        })
    }

    /// Why an instance with a volume here would get no successor, once it is stopped.
    pub(super) fn refusal(&self, is_low_on_disk: bool, frees_roots: bool) -> Option<String> {
        let host = &self.host;
        if self.is_deactivated {
            return Some(format!("its agent on {host} is deactivated or drained; reactivate it first"));
        }
        // An agent that is low on disk still takes the tasks whose volumes it has.
        if is_low_on_disk && (!self.is_out_of_disk || frees_roots) {
            return None;
        }
        Some(format!("its agent on {host} takes no new tasks: {}", self.problem.as_ref()?))
    }

    /// The resources of the reservation with this label.
    pub(super) fn held_by(&self, reservation: &ReservationId) -> Resources {
        let name = reservation.name();
        self.reserved.filter(|resource| label(resource, RESERVATION_LABEL) == Some(name.as_str()))
    }
}

/// Sums JSON lists of resources in Mesos' format. Entries that can't be read are skipped.
fn read_resources<'a>(lists: impl IntoIterator<Item = &'a Value>) -> Resources {
    let read = |resource: &Value| {
        Resource::from_wire(&wire::json::from_slice(resource.to_string().as_bytes()).ok()?).ok()
    };
    lists.into_iter().filter_map(Value::as_array).flatten().filter_map(read).collect()
}

/// Whether a rollout may kill an instance before its successor runs.
fn kills_first(target: &Target) -> bool {
    target.spec.is_resident()
        || target.count == Count::All
        || target.spec.has_chosen_addresses()
        || target.spec.has_exclusive_volume()
        || target.spec.upgrade_strategy.minimum_health_capacity.as_f64() < 1.0
}

/// Whether the update order in an app's labels stops an instance first, as it does for a single replica.
fn has_stop_first_order(target: &Target) -> bool {
    target.count.number().is_some_and(|count| update_bounds(count, &target.spec).0 < count)
}

/// Why the master can't give an app its secrets, according to its `/secrets`.
fn secret_obstacle(
    id: &PathId,
    spec: &Spec,
    secret_list: &Value,
    planned_secrets: &[String],
) -> Option<String> {
    let listed = secret_list["secrets"].as_array()?;
    spec.tasks().flat_map(|container| spec.secret_uses(container)).find_map(|secret_use| {
        let path: SecretPath = secret_use.source.parse().ok()?;
        // Access is checked before existence, so that the client learns nothing about the secrets of others.
        if let Err(why) = path.check_use(id.as_str()) {
            return Some(why.to_string());
        }

        let find = |path: &SecretPath| listed.iter().find(|secret| secret["path"] == path.as_str());
        match find(&path).or_else(|| find(&path.in_top_level_of(id.as_str())?)) {
            Some(secret) => Some(format!("the secret {path} can't be read: {}", secret["problem"].as_str()?)),
            None if secret_list["partial"] == true || planned_secrets.contains(&secret_use.source) => None,
            // Suggest the name as the app has it, since a member's plain name resolves to the team's path.
            None => {
                let name = if path.folder() == "/" { secret_use.source.as_str() } else { path.as_str() };
                Some(format!("there is no secret {path}; create it with `tepui secret set {name}`"))
            }
        }
    })
}

/// Whether a change launches instances in a role that can have a quota.
fn may_meet_quota(view: &View, grants: &AccessRecord, change: &Change) -> bool {
    let enforces_role = |group: PathId| match change.groups.get(&group) {
        Some(changed) => changed.as_ref().is_some_and(|group| group.enforce_role),
        None => {
            view.groups.get(&group).map_or(view.settings.new_groups_enforce_role, |group| group.enforce_role)
        }
    };
    let mut targets = change.apps.iter().filter_map(|(id, app)| Some((id, app.target.as_ref()?)));
    targets.any(|(id, target)| {
        let has_role = view.settings.role_of(&target.spec) != "*"
            || target.spec.is_resident()
            || id.top().is_some_and(enforces_role)
            || grants.restrictions_at(&Path::of(id.as_str())).is_some();
        has_role && target.count != Count::Number(0)
    })
}

fn no_master() -> Refusal {
    Refusal::new(
        503,
        "The master doesn't answer, so the agents' free resources are unknown; nothing was changed",
    )
}

impl Api {
    pub(super) async fn fetch_from_master(&self, path: &str) -> Option<Value> {
        self.context.master.get(path, MASTER_TIMEOUT).await
    }

    /// Asks the master for an agent; none if that isn't registered.
    pub(super) async fn fetch_agent(&self, id: &AgentId) -> Result<Option<AgentState>, Refusal> {
        let answer = self.fetch_from_master(&format!("/slaves?slave_id={}", encode(id.as_str()))).await;
        Ok(AgentState::read(&answer.ok_or_else(no_master)?, id))
    }

    /// The quotas that apply to a change. The logic gets them first: the poll may not have seen a new quota yet, and the
    /// first offer would take all instances.
    async fn refresh_quotas(&self, request: &ApiRequest, change: &Change) -> Arc<Quotas> {
        let event_loop = &request.leader.event_loop;
        let view = event_loop.view();
        if may_meet_quota(&view, &request.grants, change)
            && let Some(roles) = self.fetch_from_master("/roles").await
        {
            let quotas = Arc::new(quotas::read(&roles));
            event_loop.send_event(Event::Check(CheckEvent::Quotas(quotas.clone()))).await;
            return quotas;
        }
        view.quotas.clone()
    }

    /// Completes and checks a change as [`Admission::admit`] does.
    pub(super) async fn admit(&self, request: &ApiRequest, change: &mut Change) -> Result<(), Refusal> {
        let quotas = self.refresh_quotas(request, change).await;
        let view = request.leader.event_loop.view();
        let admission =
            Admission { view: &view, grants: &request.grants, rights: &request.rights, quotas: &quotas };
        // A client that may not make the change learns nothing about the policy there.
        let admitted = admission
            .admit(change)
            .and_then(|()| scheduling::check_disk(|| view.needs_room(change)).map_err(Refusal::from));
        admitted.or_else(|refusal| request.check_change(change).and(Err(refusal)))
    }

    /// Refuses new mounts of volumes whose stack the client may not edit, and the networks of such apps.
    pub(super) async fn check_stack_volumes(
        &self,
        request: &ApiRequest,
        view: &View,
        change: &Change,
    ) -> Result<(), Refusal> {
        let may_edit = |path: &str| stack_volumes::may_edit(&request.rights, path);
        // A client that may not make the change learns nothing about the volumes there.
        for (id, app) in change.apps.iter().filter(|(id, _)| may_edit(id.as_str())) {
            let Some(target) = &app.target else { continue };
            if let Some(docker) = target.spec.docker() {
                stack_volumes::require_network_owner(&request.rights, &docker.parameters)
                    .map_err(|error| Refusal::from(error).about(id))?;
            }

            let requested = view.volumes_beyond_reach(id, &target.spec, &may_edit);
            let deployed =
                view.run_spec(id).map(|(_, goal)| view.volumes_beyond_reach(id, &goal.spec, &may_edit));
            let checked = stack_volumes::require_unowned(
                &self.context.master,
                requested,
                &deployed.unwrap_or_default(),
            )
            .await;
            checked.map_err(|error| Refusal::from(error).about(id))?;
        }
        Ok(())
    }

    /// Checks the rollback of a deployment like a change to the earlier definitions.
    pub(super) async fn check_rollback(
        &self,
        request: &ApiRequest,
        id: &DeploymentId,
    ) -> Result<(), Refusal> {
        let view = request.leader.event_loop.view();
        let mut change = rollback(&view, id);
        let quotas = self.refresh_quotas(request, &change).await;
        Admission { view: &view, grants: &request.grants, rights: &request.rights, quotas: &quotas }
            .check(&change)?;
        // Nothing is lost if no instance of the new definition runs.
        change.apps.retain(|app, _| {
            let config = view.run_spec(app).map(|(_, goal)| goal.config);
            view.instances_of(app)
                .any(|(_, instance)| instance.has_started() && Some(instance.record.config) == config)
        });
        Box::pin(self.check_earlier_versions(&view, &change, &Planned::default())).await?;
        self.check_successors(&view, &change, &[], false).await
    }

    /// Checks the apps whose instances a change would replace. The `planned` secrets count as existing. With
    /// `checks_all_secrets`, a missing secret also refuses a change that would keep the old instances running.
    pub(super) async fn check_successors(
        &self,
        view: &View,
        change: &Change,
        planned: &[String],
        checks_all_secrets: bool,
    ) -> Result<(), Refusal> {
        let mut secrets = None;
        let mut room = Room::default();
        for (id, app) in &change.apps {
            let (Some(target), Some((_, goal))) = (&app.target, view.run_spec(id)) else { continue };
            let is_same = !target.restart && *goal.spec == target.spec;
            let is_checked = checks_all_secrets || kills_first(target) || has_stop_first_order(target);
            if is_same || target.count == Count::Number(0) || !is_checked {
                continue;
            }

            let mut obstacle = None;
            if !target.spec.secrets.is_empty() && view.instances_of(id).next().is_some() {
                if secrets.is_none() {
                    secrets = Some(self.fetch_from_master("/secrets").await.unwrap_or_default());
                }
                obstacle =
                    secrets.as_ref().and_then(|answer| secret_obstacle(id, &target.spec, answer, planned));
            }
            if obstacle.is_none() && kills_first(target) {
                obstacle = self
                    .agent_obstacle(view, id, &target.spec, needs_more(&goal.spec, &target.spec), &mut room)
                    .await?;
            }
            if obstacle.is_none() && kills_first(target) {
                obstacle = match view.bound_agents(id, goal, target) {
                    Ok(agents) => {
                        self.first_refusal(view, id, agents, target.spec.recreates_roots(&goal.spec)).await
                    }
                    Err(why) => Some(why.to_string()),
                };
            }

            // Definitions also differ in values that the logic assigns, such as service ports. Only a dry run is exact.
            if let Some(why) = obstacle
                && DryRun::new(view, clock::now(), Change { force: true, ..change.clone() })?
                    .replaces(view, id)
            {
                return Err(Refusal::rule(
                    "/",
                    format!("{id} is not changed, because a new instance can't start: {why}"),
                )
                .about(id));
            }
        }
        Ok(())
    }

    /// Why not all instances of an app could start, in the state after a dry run.
    pub(super) async fn find_blocker(
        &self,
        request: &ApiRequest,
        after: &View,
        id: &PathId,
    ) -> Option<String> {
        let spec = &after.run_spec(id)?.1.spec;
        if !spec.secrets.is_empty()
            && let Some(why) = secret_obstacle(id, spec, &self.fetch_from_master("/secrets").await?, &[])
        {
            return Some(why);
        }
        after.start_obstacle(request.now, id)
    }

    /// Why the first of these agents that takes no instance of an app refuses it; `None` also if the master doesn't answer.
    async fn first_refusal(
        &self,
        view: &View,
        app: &PathId,
        agents: BTreeSet<AgentId>,
        frees_roots: bool,
    ) -> Option<String> {
        for id in agents {
            let Some(mut agent) = self.fetch_agent(&id).await.ok()? else { continue };
            agent.is_deactivated &= !view.may_return_to(app, &id);

            if let Some(why) = agent.refusal(view.is_low_on_disk(&id), frees_roots) {
                return Some(why);
            }
        }
        None
    }

    /// Why an agent with volumes of an app can't run an instance of its new definition. If the definition `grows`, the
    /// additional resources are claimed in `room`, and checked against the quotas.
    async fn agent_obstacle(
        &self,
        view: &View,
        app: &PathId,
        spec: &Spec,
        grows: bool,
        room: &mut Room,
    ) -> Result<Option<String>, Refusal> {
        let is_active = |reservation: &crate::logic::Reservation| {
            reservation.has_place(spec) && reservation.stage > Stage::Requested
        };
        let reservations: Vec<_> =
            view.reservations_of(app).filter(|(_, reservation)| is_active(reservation)).collect();

        for (id, reservation) in reservations {
            let agent = match room.agents.entry(reservation.agent.id.clone()) {
                Entry::Occupied(cached) => cached.into_mut(),
                Entry::Vacant(vacant) => match self.fetch_agent(vacant.key()).await {
                    Ok(agent) => vacant.insert(agent),
                    Err(refusal) => return if grows { Err(refusal) } else { Ok(None) },
                },
            };

            let host = &reservation.agent.host;
            let Some(agent) = agent else {
                if grows {
                    return Ok(Some(format!(
                        "its agent on {host} is disconnected, so its free resources are unknown"
                    )));
                }
                continue;
            };
            if view.instances.contains(&reservation.instance_id(id))
                && let Some(why) = agent.refusal(view.is_low_on_disk(&reservation.agent.id), false)
            {
                return Ok(Some(why));
            }

            if grows {
                // What `take_room` takes is the difference of the free resources before and after.
                let mut taken = agent.free.clone();
                if let Err(why) = take_room(spec, &agent.held_by(&reservation.label(id)), &mut agent.free) {
                    return Ok(Some(format!("{host}, which has its volumes, lacks resources: {why}")));
                }
                taken.subtract_up_to(&agent.free);
                room.taken.entry(reservation.role.clone()).or_default().add(&taken);
            }
        }

        if !grows || room.taken.is_empty() {
            return Ok(None);
        }
        let quotas = quotas::read(&self.fetch_from_master("/roles").await.unwrap_or_default());
        let exceeded = room.taken.iter().find_map(|(role, taken)| exceeded_limit(&quotas, role, taken));
        Ok(exceeded.map(|(limit, needed)| format!("{limit}; the change needs {needed} more")))
    }
}

/// The agents that a change concerns, without the resources that its apps have claimed so far.
#[derive(Default)]
struct Room {
    agents: BTreeMap<AgentId, Option<AgentState>>,
    /// The claimed resources, by role.
    taken: BTreeMap<String, Resources>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::schema::{Cluster, read_app};

    #[test]
    fn missing_and_unreadable_secrets_fail_preflight() {
        let app = json!({
            "id": "db", "cmd": "serve", "env": {"KEY": {"secret": "key"}}, "secrets": {"key": {"source": "/key"}},
        });
        let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
        let app = read_app(&app, &PathId::root(), &cluster).unwrap();
        let obstacle = |answer: Value| secret_obstacle(&app.id, &app.spec, &answer, &[]);
        assert_eq!(secret_obstacle(&app.id, &app.spec, &json!({"secrets": []}), &["/key".to_owned()]), None);
        assert!(obstacle(json!({"secrets": []})).unwrap().contains("there is no secret /key"));
        assert!(
            obstacle(json!({"secrets": [{"path": "/key", "problem": "no key"}]}))
                .unwrap()
                .ends_with("no key")
        );
        for harmless in
            [json!({"secrets": [{"path": "/key"}]}), json!({"secrets": [], "partial": true}), Value::Null]
        {
            assert_eq!(obstacle(harmless), None);
        }
    }
}
