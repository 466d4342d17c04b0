//! Checks that an agent can take volumes and the instances that run on them, before those are stopped. No I/O.

use anyhow::{bail, ensure};
use api::definition::{AppDefinition, Definition};
use client::room::{AgentRoom, Amounts, Demand, RESOURCES, milli};
use client::text::visible;
use client::{Agent, App, RoleQuotas, WithJson};
use model::overview::amount_text;

use super::Volume;

/// The specific host ports that an app needs: those of its port mappings, and with `requirePorts` the defined ones.
fn fixed_ports(app: &WithJson<App>) -> Vec<u16> {
    let app = AppDefinition::from_json(&app.json);
    let required = if app.require_ports.get() == Some(&true) { app.port_definitions.items() } else { &[] };
    let fields = app
        .port_mappings()
        .iter()
        .map(|mapping| &mapping.host_port)
        .chain(required.iter().map(|definition| &definition.port));
    fields.filter_map(|port| port.get().copied()).filter(|port| *port != 0).collect()
}

/// Fails unless the agent takes tasks, and has the resources and ports for the instances that follow the volumes.
/// `moved` are the volumes that come from another agent, and `apps` their users.
pub fn check(agent: &Agent, moved: &[&Volume], apps: &[WithJson<App>]) -> anyhow::Result<()> {
    let Some(first) = moved.first() else { return Ok(()) };
    let host = visible(&agent.hostname);
    ensure!(
        agent.active && !agent.deactivated && !agent.moving_tasks,
        "{host} is drained or deactivated, and starts no tasks; choose another agent, or run `tepui agents reactivate {host}`"
    );

    // Reservations are made of unreserved resources.
    let disk: f64 = moved.iter().map(|volume| volume.size).sum();
    let amounts = Amounts::from_fn(|name| if name == "disk" { disk } else { 0.0 });
    let mut demands = vec![Demand { amounts, ..Demand::of_role("*") }];
    for app in apps {
        let count_on = |id: &str| app.tasks.iter().filter(|task| task.slave_id == id).count();
        // The other instances of a resident app have their own volumes.
        let max_instances = if moved.iter().all(|volume| volume.record.is_none()) { 1 } else { usize::MAX };
        let count = count_on(&first.agent_id).min(max_instances);
        demands.push(demand_of(app, count));

        let id = visible(&app.id);
        let is_unique = app.constraints.iter().any(|constraint| *constraint == ["hostname", "UNIQUE"]);
        ensure!(
            !is_unique || count_on(&agent.id) == 0,
            "{id} allows one instance per host, and has one on {host}"
        );

        let is_taken = |port: &u16| !agent.resources.has_port(*port) || agent.used_resources.has_port(*port);
        if count > 0
            && let Some(port) = fixed_ports(app).into_iter().find(is_taken)
        {
            bail!("{id} needs the port {port}, which is not free on {host}; choose another agent");
        }
    }

    let mut room = AgentRoom::new(agent);
    let mut taken = Amounts::default();
    for demand in &demands {
        let free = room.free_for(demand);
        if let Some(name) = RESOURCES.into_iter().find(|name| free.get(name) < demand.amounts.get(name)) {
            bail!(
                "the users of {} need {}, but {host} has {} free{}; make room there, or choose another agent",
                first.reference(),
                amount_text(name, demands.iter().map(|demand| demand.amounts.get(name).as_f64()).sum()),
                amount_text(name, (free.get(name) + taken.get(name)).as_f64()),
                client::describe_holds([agent])
            );
        }
        room.take_amounts(demand, 1);
        taken.add(demand.amounts);
    }
    Ok(())
}

/// What `count` instances of an app need together, without their volumes.
fn demand_of(app: &WithJson<App>, count: usize) -> Demand {
    let amounts = Amounts::from_fn(|name| app.amount(name) * count as f64);
    Demand { amounts, ..Demand::of(&Definition::of_app(&app.json), &app.role) }
}

/// Checks that the disk quota has room for a second copy, since replaced persistent volumes keep their reservations.
pub fn check_quota(quotas: &RoleQuotas, old: &[Volume]) -> anyhow::Result<()> {
    for role in &quotas.roles {
        let Some(limit) = role.quota.limit.scalar("disk") else { continue };
        let needed: f64 =
            old.iter().filter(|volume| volume.role == role.name).map(|volume| volume.size).sum();
        let available = (limit - role.quota.consumed.amount("disk")).max(0.0);
        ensure!(
            milli(needed) <= milli(available),
            "the new copy needs {}, but the quota of {} has {} left; delete replaced volumes, or ask an admin",
            amount_text("disk", needed),
            visible(&role.name),
            amount_text("disk", available)
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_destination_must_be_active_and_have_room() {
        let volume = Volume { agent_id: "a1".to_owned(), size: 50.0, ..Volume::default() };
        let container = json!({"portMappings": [{"hostPort": 80}]});
        let apps =
            [view(&json!({"id": "/db", "mem": 64, "tasks": [{"slaveId": "a1"}], "container": container}))];
        let fits = |is_active: bool, used| {
            let total = json!({"mem": 100, "disk": 100, "ports": "[80-90]"});
            let agent = view(&json!({"active": is_active, "resources": total, "used_resources": used}));
            check(&agent, &[&volume], &apps).is_ok()
        };
        assert!(fits(true, json!({"mem": 36, "disk": 50})) && !fits(false, json!({})));
        for used in [json!({"mem": 37}), json!({"disk": 51}), json!({"ports": "[80-80]"})] {
            assert!(!fits(true, used));
        }
    }
}
