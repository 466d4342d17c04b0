//! Asks the master which agents take new tasks, for the advice about instances that share a host.

use std::sync::Arc;

use api::constraints::number_text;
use model::AgentId;
use model::problems::Problem;
use scheduling::Agent;
use serde_json::Value;

use super::overview::MASTER_TIMEOUT;
use super::preflight::AgentState;
use super::server::{Api, ApiRequest};
use crate::logic::view::OpenAgent;

impl Api {
    /// Empty if the master doesn't answer, which is a problem of its own.
    pub(super) async fn spread_advice(&self, request: &ApiRequest) -> Vec<Problem> {
        let view = request.view();
        if !view.has_crowded_apps() {
            return Vec::new();
        }

        let answer: Value = self.context.master.get("/slaves", MASTER_TIMEOUT).await.unwrap_or_default();
        let listed = answer["slaves"].as_array().into_iter().flatten();
        view.spread_advice(request.now, &Vec::from_iter(listed.filter_map(read_open_agent)))
    }
}

/// Reads an entry of `/slaves`; `None` if the agent takes no new tasks.
fn read_open_agent(listed: &Value) -> Option<OpenAgent> {
    let state = AgentState::from_entry(listed)?;
    if listed["active"] != true || state.refusal(false, false).is_some() {
        return None;
    }

    let domain = |part: &str| listed["domain"]["fault_domain"][part]["name"].as_str().map(str::to_owned);
    let attribute = |(name, value): (&String, &Value)| {
        let text = value.as_str().map_or_else(|| number_text(&value.to_string()), str::to_owned);
        (name.clone(), text)
    };
    let agent = Agent {
        id: AgentId::new(listed["id"].as_str()?),
        host: state.host,
        region: domain("region"),
        zone: domain("zone"),
        attributes: listed["attributes"].as_object().into_iter().flatten().map(attribute).collect(),
    };

    let has_gpus = listed["resources"]["gpus"].as_f64().is_some_and(|gpus| gpus > 0.0);
    Some(OpenAgent { agent: Arc::new(agent), free: state.free, has_gpus })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_agents_that_take_tasks_are_open() {
        let mem =
            |value: u32| json!([{"name": "mem", "type": "SCALAR", "scalar": {"value": value}, "role": "*"}]);
        let listed = json!({
            "id": "S1", "hostname": "a1", "active": true, "attributes": {"rack": "r1", "level": 2.0},
            "unreserved_resources_full": mem(100), "used_resources_full": mem(30),
        });
        let open = read_open_agent(&listed).unwrap();
        assert_eq!(open.free.mem().to_string(), "70");
        assert_eq!([open.agent.value("rack"), open.agent.value("level")], [Some("r1"), Some("2")]);

        for (field, value) in
            [("active", json!(false)), ("deactivated", json!(true)), ("problem", json!("it doesn't answer"))]
        {
            let mut closed = listed.clone();
            closed[field] = value;
            assert!(read_open_agent(&closed).is_none(), "{field}");
        }
    }
}
