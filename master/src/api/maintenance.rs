//! Maintenance and draining: the older routes, and the parts of operator calls and their responses.

use std::collections::BTreeMap;

use http::Method;
use model::{AgentId, FrameworkId, Timestamp};
use security::Caller;
use security::access::Action;
use serving::audit::set_target;
use serving::responses::need_method;
use wire::json::JsonError;
use wire::query::Query;
use wire::v1;
use wire::v1::allocator::InverseOfferStatus;
use wire::v1::allocator::inverse_offer_status::Status;
use wire::v1::maintenance::ClusterStatus;
use wire::v1::maintenance::cluster_status::DrainingMachine;
use wire::v1::master::Call;
use wire::v1::master::call::Type;

use super::{Api, ErrorResponse, HttpRequest, HttpResult, audit, bad_request, messages, need_post, operator};
use crate::logic::{Framework, InverseOffer, MaintenanceAction, OperatorAction, time_info};
use crate::view::{ClientView, View};

/// Maximum number of characters of an invalid body that an error shows.
const MAX_SHOWN: usize = 200;

/// The older routes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MaintenancePage {
    Schedule,
    Status,
    MachineDown,
    MachineUp,
}

/// Handles a request to one of the older routes. The Content-Type is ignored, as in Mesos.
pub async fn handle(api: &Api, page: MaintenancePage, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    match page {
        MaintenancePage::Schedule => need_method(request.method(), &[Method::GET, Method::POST])?,
        MaintenancePage::Status => need_method(request.method(), &[Method::GET])?,
        MaintenancePage::MachineDown | MaintenancePage::MachineUp => need_post(request.method())?,
    }

    if request.method() == Method::GET {
        let json: fn(&ClientView<'_>) -> Vec<u8> = match page {
            MaintenancePage::Schedule => |view| wire::json::to_vec(&schedule(view)),
            _ => |view| wire::json::to_vec(&status(view)),
        };
        return api.encode_jsonp(request.uri(), caller, json).await;
    }

    let body = api.bodies.read(request).await?;
    let action = match page {
        MaintenancePage::MachineDown => {
            wire::json::list_from_slice(&body).map(MaintenanceAction::MachinesDown)
        }
        MaintenancePage::MachineUp => wire::json::list_from_slice(&body).map(MaintenanceAction::MachinesUp),
        _ => wire::json::from_slice(&body).map(MaintenanceAction::UpdateSchedule),
    };
    let action = action.map_err(|error| bad_request(describe(&error, &body)))?;

    match &action {
        MaintenanceAction::UpdateSchedule(schedule) => set_target(audit::scheduled_names(schedule)),
        MaintenanceAction::MachinesDown(ids) | MaintenanceAction::MachinesUp(ids) => {
            set_target(audit::machine_names(ids));
        }
        _ => {}
    }
    operator::operate(api, OperatorAction::Maintenance(action), caller).await
}

/// Describes why the JSON body of an older route is invalid. Mesos: same messages.
fn describe(error: &JsonError, body: &[u8]) -> String {
    match error {
        JsonError::Syntax { at, .. } => {
            let (before, rest) = body.split_at((*at).min(body.len()));
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            let rest = String::from_utf8_lossy(rest);
            let near: String = rest.chars().take_while(|c| *c != '\n').take(MAX_SHOWN).collect();
            format!("syntax error at line {line} near: {near}")
        }
        JsonError::Type { path, .. } if path.is_empty() => "Unexpected JSON type parsed".to_owned(),
        JsonError::Type { path, found, .. } => {
            // The last field of the path without its index: `b` of `a.b[2]`.
            let name = path.rsplit('.').next().and_then(|last| last.split('[').next());
            match name.filter(|name| !name.is_empty()) {
                Some(name) => format!("Not expecting a JSON {found} for field '{name}'"),
                None => "Expecting a JSON object".to_owned(),
            }
        }
        error => error.to_string(),
    }
}

/// The action of an operator call about maintenance; none for other calls. With `?move_tasks=true`, which Mesos doesn't
/// have, a drain begins with moving tasks.
pub fn action(kind: Type, call: &Call, query: &Query) -> Result<Option<MaintenanceAction>, ErrorResponse> {
    let move_tasks = if kind == Type::DrainAgent { query.get("move_tasks") } else { None };
    let moves_first = match move_tasks {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(bad_request("Expecting 'move_tasks' to be true or false")),
    };

    // A closure, so that `?` yields `None` if the call lacks the field of its type.
    let action = || {
        Some(match kind {
            Type::UpdateMaintenanceSchedule => {
                MaintenanceAction::UpdateSchedule(call.update_maintenance_schedule.as_ref()?.schedule.clone())
            }
            Type::StartMaintenance => {
                MaintenanceAction::MachinesDown(call.start_maintenance.as_ref()?.machines.clone())
            }
            Type::StopMaintenance => {
                MaintenanceAction::MachinesUp(call.stop_maintenance.as_ref()?.machines.clone())
            }
            Type::DrainAgent => {
                let drain = call.drain_agent.as_ref()?;
                let max_grace_period = drain.max_grace_period.map(|period| {
                    let seconds_as_nanos = period.seconds.saturating_mul(1_000_000_000);
                    v1::DurationInfo { nanoseconds: seconds_as_nanos.saturating_add(period.nanos.into()) }
                });
                let config = v1::DrainConfig { max_grace_period, mark_gone: Some(drain.mark_gone()) };
                MaintenanceAction::Drain { agent: (&drain.agent_id).into(), config, moves_first }
            }
            Type::DeactivateAgent => {
                MaintenanceAction::Deactivate((&call.deactivate_agent.as_ref()?.agent_id).into())
            }
            Type::ReactivateAgent => {
                MaintenanceAction::Reactivate((&call.reactivate_agent.as_ref()?.agent_id).into())
            }
            _ => return None,
        })
    };
    Ok(action())
}

/// Mesos: the schedule is empty for a client that may not see it.
pub fn schedule(view: &ClientView<'_>) -> v1::maintenance::Schedule {
    if !view.may(Action::GetMaintenanceSchedule) {
        return v1::maintenance::Schedule::default();
    }
    view.schedule.to_wire()
}

/// The scheduled machines, with the last answer of each framework to an inverse offer for one of their agents.
pub fn status(view: &ClientView<'_>) -> ClusterStatus {
    if !view.may(Action::GetMaintenanceStatus) {
        return ClusterStatus::default();
    }

    let schedule = &view.schedule;
    let machine_key = |id: &v1::MachineId| (id.hostname.clone(), id.ip.clone());
    let mut answers: BTreeMap<_, BTreeMap<&FrameworkId, (Status, Timestamp)>> = BTreeMap::new();
    for ((framework, agent), row) in view.inverse_offers.iter() {
        let machine = view.agents.get(agent).and_then(|agent| schedule.machine_of(&agent.facts));
        if let Some(machine) = machine
            && let Some((status, at)) = row.answer
            && view.frameworks.contains(framework)
        {
            // The latest answer among the machine's agents counts.
            let machine_answers = answers.entry(machine_key(&machine.id)).or_default();
            if machine_answers.get(framework).is_none_or(|(_, latest_at)| at > *latest_at) {
                machine_answers.insert(framework, (status, at));
            }
        }
    }

    let draining = schedule.machines().filter(|machine| !machine.is_down).map(|machine| {
        let answers = answers.remove(&machine_key(&machine.id)).unwrap_or_default();
        let statuses = answers.into_iter().map(|(framework, (status, at))| InverseOfferStatus {
            status: status.into(),
            framework_id: framework.into(),
            timestamp: time_info(at),
        });
        DrainingMachine { id: machine.id.clone(), statuses: statuses.collect() }
    });
    ClusterStatus { draining_machines: draining.collect(), down_machines: schedule.down_machines() }
}

/// Builds the message of an inverse offer. Mesos: it has no resources, which stands for all of the agent.
pub fn inverse_offer(offer: &InverseOffer) -> v1::InverseOffer {
    v1::InverseOffer {
        id: (&offer.id).into(),
        url: Some(messages::url(&offer.agent)),
        framework_id: (&offer.framework).into(),
        agent_id: Some((&offer.agent.id).into()),
        unavailability: offer.unavailability,
        resources: Vec::new(),
    }
}

/// The inverse offers that a framework currently holds.
pub fn inverse_offers_of(framework: &Framework, view: &View) -> Vec<v1::InverseOffer> {
    // Keys are (framework, agent), and the empty agent id sorts first.
    let rows_from_framework = view.inverse_offers.range((framework.id.clone(), AgentId::from(""))..);
    let framework_rows = rows_from_framework.take_while(|(key, _)| key.0 == framework.id);
    framework_rows.filter_map(|(_, row)| row.held_by(framework)).map(inverse_offer).collect()
}
