//! Compares the clients' rule for room with Marathon's placement.

use api::definition::Definition;
use client::room::{Demand, Room};
use client::{Agent, RoleQuotas, view};
use marathon::logic::{Event, Offer};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, launches};

/// The app's role is the second one.
const ROLES: [&str; 3] = ["*", "shop", "other"];

/// The part of an agent that has one role. CPUs are in tenths, which floats can't represent.
#[derive(Clone, Copy, Debug)]
struct Part {
    free: [u32; 2],
    used: [u32; 2],
}

fn parts() -> impl Strategy<Value = [Part; 3]> {
    let part = ([0..30_u32, 0..900], [0..30_u32, 0..900]).prop_map(|(free, used)| Part { free, used });
    prop::array::uniform3(part)
}

fn amounts([cpus, mem]: [u32; 2]) -> [(&'static str, f64); 2] {
    [("cpus", f64::from(cpus) / 10.0), ("mem", f64::from(mem))]
}

fn listed(role: &str, values: [u32; 2]) -> [Value; 2] {
    amounts(values).map(|(name, value)| json!({"name": name, "role": role, "scalar": {"value": value}}))
}

fn summary(values: impl IntoIterator<Item = [u32; 2]>) -> Value {
    amounts(values.into_iter().fold([0, 0], |sum, next| [sum[0] + next[0], sum[1] + next[1]]))
        .into_iter()
        .collect()
}

/// The agent as the master lists it.
fn agent(index: usize, parts: &[Part; 3]) -> Agent {
    let totals = parts.map(|part| [part.free[0] + part.used[0], part.free[1] + part.used[1]]);
    let used: Vec<Value> = ROLES.iter().zip(parts).flat_map(|(role, part)| listed(role, part.used)).collect();
    view(&json!({
        "id": format!("a{index}"), "hostname": format!("a{index}.example.org"),
        "attributes": {"rack": format!("r{}", index % 2)},
        "resources": summary(totals),
        "used_resources": summary(parts.map(|part| part.used)),
        "used_resources_full": used,
        "reserved_resources": {"shop": summary([totals[1]]), "other": summary([totals[2]])},
        "reserved_resources_full": {"shop": listed("shop", totals[1]), "other": listed("other", totals[2])},
    }))
}

/// What the master offers of it to the role `shop`.
fn offered(parts: &[Part; 3]) -> String {
    let text = |(role, part): (&&str, &Part)| {
        amounts(part.free).map(|(name, value)| format!("{name}({role}):{value}"))
    };
    ROLES.iter().zip(&parts[..2]).flat_map(text).collect::<Vec<_>>().join(";")
}

proptest! {
    #[test]
    fn marathon_launches_as_many_instances_as_fit(
        cluster in prop::collection::vec(parts(), 1..5),
        size in [1..20_u32, 32..600],
        count in 1..12_u32,
        accepted in prop::sample::select(vec![json!(null), json!(["*"]), json!(["shop"])]),
        constraints in prop::sample::select(vec![
            json!([]), json!([["hostname", "UNIQUE"]]), json!([["rack", "MAX_PER", "2"]]),
        ]),
    ) {
        let app = json!({
            "cmd": "serve", "role": "shop", "cpus": amounts(size)[0].1, "mem": size[1], "instances": count,
            "portDefinitions": [], "acceptedResourceRoles": accepted, "constraints": constraints,
        });
        let agents: Vec<Agent> = cluster.iter().enumerate().map(|(index, parts)| agent(index, parts)).collect();
        let ids = agents.iter().map(|agent| agent.id.clone()).collect();
        let demand = Demand::of(&Definition::of_app(&app), "*");
        let predicted = Room::new(&agents, &RoleQuotas::default()).fill(&demand, count, &ids);

        let mut scheduler = Scheduler::new();
        scheduler.put("/shop/web", app);
        let mut offers = Vec::new();
        for (index, parts) in cluster.iter().enumerate() {
            offers.push(Offer { role: "shop".to_owned(), ..scheduler.one_offer(index, &offered(parts)) });
        }
        let launched = launches(&scheduler.step(Event::Offers(offers))).len();

        prop_assert_eq!(predicted.values().sum::<u32>() as usize, launched);
    }
}
