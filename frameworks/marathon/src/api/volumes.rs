//! `/v2/volumes`: lists the persistent volumes of all apps, and restores volumes for `tepui volume restore`.

use std::sync::Arc;

use axum::response::Response;
use model::{AgentId, Resources};
use scheduling::reservation::label;
use security::access::Action::{EditApp, ViewApp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Refusal;
use super::preflight::AgentState;
use super::server::{Api, ApiRequest, ok};
use crate::logic::resize::{take_room, volume_sizes};
use crate::logic::{
    Adoption, Agent, Creation, DiskRoots, FRAMEWORK_LABEL, InstanceId, PathId, Request, ReservationId,
};

/// The body of a POST or PUT.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Restore {
    app: PathId,
    /// The value of the label `marathon_task_id`.
    reservation: String,
    agent_id: String,
    /// The instance whose volumes are replaced.
    instance: Option<String>,
    #[serde(default)]
    disks: DiskRoots,
}

/// A [`Restore`] that was checked.
struct Target {
    app: PathId,
    label: ReservationId,
    agent: Arc<Agent>,
    state: AgentState,
    replaces: Option<ReservationId>,
    disks: DiskRoots,
}

impl Api {
    /// `GET /v2/volumes`
    pub(super) fn list_volumes(&self, request: &ApiRequest) -> Response {
        let view = request.view();
        let resident = view.apps.iter().filter_map(|(id, app)| {
            let spec = &app.record.desired.as_ref().or(app.record.active.as_ref())?.spec;
            let names: Vec<&String> = spec.persistent_volumes().map(|(name, _)| name).collect();
            let role = view.settings.role_of(spec);
            spec.is_resident().then(|| {
                let (volumes, replaced) = (view.volumes(id), view.replaced_volumes(id));
                json!({"id": id, "role": role, "names": names, "volumes": volumes, "replaced": replaced})
            })
        });
        // This includes the reservations of deleted apps.
        let unfiltered_view = request.leader.event_loop.view();
        let labels =
            unfiltered_view.reservations.iter().map(|(id, reservation)| reservation.record.label(id).name());
        ok(&json!({
            "frameworkId": view.framework.as_ref().map(|id| id.as_str()),
            "takesHandovers": true,
            "apps": resident.collect::<Vec<Value>>(),
            "reservations": request.rights.may_all(&[ViewApp]).then(|| labels.collect::<Vec<_>>()),
        }))
    }

    /// Reads and authorizes the body of a restore, and asks the master for the state of the agent that it names.
    async fn read_target(&self, request: &ApiRequest) -> Result<Target, Refusal> {
        let body: Restore =
            serde_json::from_value(request.json()?).map_err(|why| Refusal::no_json(&why.to_string()))?;
        let app = body.app;
        super::permissions::audit_ids([&app]);
        request.require(EditApp, &app)?;
        let view = request.view();
        view.run_spec(&app).ok_or_else(|| Refusal::no_app(&app, None))?;
        let invalid = |path| Refusal::rule(path, "is not a valid id");
        let label = ReservationId::of_name(&body.reservation).ok_or_else(|| invalid("/reservation"))?;
        let read = |text: String| InstanceId::of_name(&text).or_else(|| InstanceId::of_task(&text));
        let instance =
            body.instance.map(|text| read(text).ok_or_else(|| invalid("/instance"))).transpose()?;
        let replaces = view.displaced_reservation(&app, instance.as_ref())?;
        let id = AgentId::new(body.agent_id);
        let state = self.fetch_agent(&id).await?.filter(|agent| !agent.is_deactivated);
        let state =
            state.ok_or_else(|| Refusal::rule("/agentId", "the agent is disconnected or deactivated"))?;
        // The agent's other fields are filled in from its first offer.
        let agent = Agent::new(id, state.host.clone());
        Ok(Target { app, label, agent: Arc::new(agent), state, replaces, disks: body.disks })
    }

    /// `POST /v2/volumes`: creates the volumes of an app on an agent, without an instance.
    pub(super) async fn create_volumes(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let mut target = self.read_target(request).await?;
        if target.label.app != target.app {
            return Err(Refusal::rule("/reservation", format!("is not an id for {}", target.app)));
        }
        target.check_room(request, Resources::none())?;
        scheduling::check_disk(|| true)?;
        let creation = Creation { id: target.label, agent: target.agent, roots: target.disks };
        request.submit(Request::CreateVolumes(Box::new(creation))).await?;
        Ok(ok(&json!({})))
    }

    /// `PUT /v2/volumes`: gives the volumes of a reservation to an app.
    pub(super) async fn adopt_volumes(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let mut target = self.read_target(request).await?;
        request.require(EditApp, &target.label.app)?;
        let held = target.state.held_by(&target.label);
        let Some(volume) = held.volumes().next().cloned() else {
            return Err(Refusal::rule("/reservation", format!("{} has no such volumes", target.agent.host)));
        };
        // The paths of another Marathon's apps say nothing about their owners here.
        if label(&volume, FRAMEWORK_LABEL) != request.view().framework.as_ref().map(|id| id.as_str()) {
            request.require(EditApp, &PathId::root())?;
        }
        if held.volumes().any(|volume| target.state.used.has_volume(volume)) {
            return Err(Refusal::rule("/reservation", "a task uses the volumes"));
        }
        let sizes = volume_sizes(&held);
        target.check_room(request, held)?;
        let Target { app, label, agent, replaces, .. } = target;
        let adoption =
            Adoption { app, label, agent, role: volume.reserved_for().to_string(), sizes, replaces };
        request.submit(Request::AdoptVolumes(Box::new(adoption))).await?;
        Ok(ok(&json!({})))
    }
}

impl Target {
    /// Checks that the agent has room for an instance whose reservation holds these resources. The replaced reservation
    /// frees everything but its volumes.
    fn check_room(&mut self, request: &ApiRequest, mut held: Resources) -> Result<(), Refusal> {
        let view = request.view();
        let (_, goal) = view.run_spec(&self.app).ok_or_else(|| Refusal::no_app(&self.app, None))?;
        if let Some((id, replaced)) =
            self.replaces.as_ref().and_then(|id| Some((id, view.reservations.get(id)?)))
        {
            held.add(
                &self
                    .state
                    .held_by(&replaced.record.label(id))
                    .filter(|resource| resource.volume_id().is_none()),
            );
        }
        take_room(&goal.spec, &held, &mut self.state.free).map_err(|why| {
            Refusal::rule("/", format!("{} lacks resources for an instance: {why}", self.agent.host))
        })
    }
}
