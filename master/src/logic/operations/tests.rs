//! Tests of the rules and answers of operators' operations. The simulation tests the way of operations with faults.

use std::time::Duration;

use model::{Role, Timestamp};
use security::Caller;
use serde_json::{Value, json};
use wire::link::from_master::Body;
use wire::v1;

use crate::logic::{
    AgentRegistration, CallError, CallId, Effect, Event, LinkId, OperatorAction, State, fixture,
};

struct Master {
    state: State,
    now: Timestamp,
    answers: Vec<Result<(), CallError>>,
    sent: Vec<v1::Operation>,
}

impl Master {
    /// A master with one agent that has these capabilities.
    fn new(capabilities: &[&str]) -> Master {
        let settings = crate::logic::Settings { max_agent_ping_timeouts: 100, ..fixture::settings() };
        let state = State::new(settings, 1, Timestamp::ZERO);
        let mut master = Master { state, now: Timestamp::ZERO, answers: Vec::new(), sent: Vec::new() };
        master.step(Event::Elected(Box::default()));
        let registration = Box::new(AgentRegistration {
            total: model::resources::parse("cpus:4;disk:100;disk(web):10", &Role::star()).unwrap(),
            capabilities: capabilities.iter().map(|name| (*name).to_owned()).collect(),
            ..fixture::registration(1)
        });
        master.step(Event::AgentRegisters { link: LinkId(1), registration });
        master
    }

    fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.state.step(self.now, event, &mut out);
        self.state.check_invariants().unwrap();
        for effect in out {
            match effect {
                Effect::Persist { write_id, .. } => self.step(Event::Persisted { write_id, done: true }),
                Effect::Answer { outcome, .. } => self.answers.push(outcome),
                Effect::ToAgent { message, .. } => {
                    if let Body::ApplyOperation(message) = *message {
                        self.sent.extend(message.operation);
                    }
                }
                _ => {}
            }
        }
    }

    fn request(&mut self, kind: &str, body: &Value) {
        let text = json!({"type": kind, kind.to_lowercase(): body}).to_string();
        let operation = Box::new(wire::json::from_slice(text.as_bytes()).unwrap());
        let action = OperatorAction::Operation { agent: "m-S0".into(), operation };
        self.step(Event::Operator { call: CallId(1), caller: Caller::default(), action });
    }

    /// The agent ends the last operation that it has got.
    fn end(&mut self, state: v1::OperationState) {
        let Some(operation) = self.sent.pop() else { return };
        let uuid = (*operation.uuid.value).try_into().unwrap();
        let status = Box::new(v1::OperationStatus { state: state.into(), ..Default::default() });
        self.step(Event::OperationDone { link: LinkId(1), uuid, status });
    }

    /// Status and text of the answer to an operation that the agent would finish.
    fn call(&mut self, kind: &str, body: &Value) -> String {
        self.request(kind, body);
        self.end(v1::OperationState::OperationFinished);
        let answer = self.answers.pop().expect("an answer");
        answer.map_or_else(|error| format!("{} {}", error.status(), error.text()), |()| "202".to_owned())
    }
}

const CAPABLE: &[&str] = &["AGENT_OPERATION_FEEDBACK"];

fn disk(size: f64, role: &str) -> Value {
    json!({"name": "disk", "type": "SCALAR", "scalar": {"value": size}, "reservations": [{"type": "DYNAMIC", "role": role}]})
}

fn volume(size: f64, role: &str, id: &str) -> Value {
    let mut volume = disk(size, role);
    volume["disk"] = json!({"persistence": {"id": id}, "volume": {"mode": "RW", "container_path": "data"}});
    volume
}

#[test]
fn operations_that_break_a_rule_change_nothing() {
    let mut master = Master::new(CAPABLE);
    assert_eq!(master.call("RESERVE", &json!({"resources": [disk(50.0, "db"), disk(20.0, "b")]})), "202");
    let volumes = [volume(10.0, "db", "v"), volume(10.0, "b", "v")];
    assert_eq!(master.call("CREATE", &json!({"volumes": volumes})), "202");
    let total = master.state.agents.get("m-S0").unwrap().total.clone();
    let [v, of_b] = volumes;
    let fixed = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 10}, "role": "web"});
    let mut labelled = disk(1.0, "db");
    labelled["reservations"][0]["labels"] = json!({"labels": [{"key": "k".repeat(70_000)}]});
    for (kind, body, status, why) in [
        ("RESERVE", json!({"resources": [disk(0.0, "db")]}), 400, "cannot be empty"),
        ("RESERVE", json!({"resources": [disk(0.0004, "db")]}), 400, "value <= 0"),
        ("RESERVE", json!({"resources": [disk(31.0, "db")]}), 409, "does not contain disk:31"),
        ("RESERVE", json!({"resources": [labelled]}), 400, "at most 65536"),
        ("RESERVE", json!({"source": [fixed], "resources": [disk(10.0, "db")]}), 400, "agent's flags"),
        (
            "RESERVE",
            json!({"source": [v], "resources": [disk(10.0, "c")]}),
            400,
            "identical resource quantities",
        ),
        ("RESERVE", json!({"source": [v], "resources": [of_b]}), 400, "'v' is not unique"),
        ("UNRESERVE", json!({"resources": [v]}), 400, "cannot be unreserved directly"),
        ("UNRESERVE", json!({"resources": [disk(41.0, "db")]}), 409, "does not contain"),
        ("CREATE", json!({"volumes": [v]}), 400, "'v' is not unique"),
        ("CREATE", json!({"volumes": [volume(1.0, "db", "../up")]}), 400, "Invalid persistence ID"),
        ("CREATE", json!({"volumes": [disk(1.0, "db")]}), 400, "does not have DiskInfo"),
        ("DESTROY", json!({"volumes": [volume(9.0, "db", "v")]}), 400, "Persistent volumes not found"),
        ("GROW_VOLUME", json!({"volume": v, "addition": disk(1.0, "b")}), 400, "Incompatible resources"),
        ("GROW_VOLUME", json!({"volume": v, "addition": disk(41.0, "db")}), 409, "does not contain"),
        ("SHRINK_VOLUME", json!({"volume": v, "subtract": {"value": 10}}), 400, "must be smaller"),
        ("SHRINK_VOLUME", json!({"volume": v, "subtract": {"value": -1}}), 400, "greater than zero"),
    ] {
        let answer = master.call(kind, &body);
        assert!(answer.starts_with(&status.to_string()) && answer.contains(why), "{kind} {why}: {answer}");
        assert_eq!(master.state.agents.get("m-S0").unwrap().total, total);
    }
    assert!(master.state.operations.is_empty());
}

#[test]
fn older_agents_get_no_operations() {
    let answer = Master::new(&[]).call("RESERVE", &json!({"resources": [disk(1.0, "db")]}));
    assert!(answer.starts_with("400") && answer.ends_with("upgrade it"), "{answer}");
}

#[test]
fn an_operator_waits_for_the_agent_but_not_for_long() {
    let (mut master, body) = (Master::new(CAPABLE), json!({"resources": [disk(1.0, "db")]}));
    master.request("RESERVE", &body);
    assert_eq!(master.answers, []);
    master.end(v1::OperationState::OperationFailed);
    assert_eq!(master.answers.pop().unwrap().unwrap_err().status(), 409);
    master.request("RESERVE", &body);
    master.now = master.now + Duration::from_secs(2);
    master.step(Event::Tick);
    assert_eq!(master.answers, [Ok(())]);
    assert!(
        master.state.operations.values().all(|row| row.is_pending()) && master.state.operations.len() == 1
    );
}
