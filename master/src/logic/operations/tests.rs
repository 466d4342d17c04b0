//! Tests of the rules and answers of operators' operations. The simulation tests the way of operations with faults.

use std::time::Duration;

use model::{Moment, Role};
use security::Caller;
use serde_json::{Value, json};
use wire::link::from_master::Body;
use wire::v1;

use crate::logic::{
    AgentRegistration, CallError, CallId, Effect, Event, LinkId, OperatorAction, State, fixture,
};

struct Master {
    state: State,
    now: Moment,
    answers: Vec<Result<(), CallError>>,
    sent: Vec<v1::Operation>,
}

impl Master {
    /// A master with one agent of this level.
    fn new(level: u32) -> Master {
        let settings = crate::logic::Settings { max_agent_ping_timeouts: 100, ..fixture::settings() };
        let state = State::new(settings, 1, Moment::ZERO);
        let mut master = Master { state, now: Moment::ZERO, answers: Vec::new(), sent: Vec::new() };
        master.step(Event::Elected(Box::default()));
        let registration = Box::new(AgentRegistration {
            total: model::resources::parse("cpus:4;disk:100;disk(web):10", &Role::star()).unwrap(),
            level,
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
        answer.map_or_else(|error| format!("{} {error}", error.status()), |()| "202".to_owned())
    }
}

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
    let mut master = Master::new(wire::link::LEVEL);
    assert_eq!(master.call("RESERVE", &json!({"resources": [disk(50.0, "db"), disk(20.0, "b")]})), "202");
    let volumes = [volume(10.0, "db", "v"), volume(10.0, "b", "v")];
    assert_eq!(master.call("CREATE", &json!({"volumes": volumes})), "202");
    let total = master.state.agents.get("m-S0").unwrap().total.clone();
    let [v, b_volume] = volumes;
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
        ("RESERVE", json!({"source": [v], "resources": [b_volume]}), 400, "'v' is not unique"),
        ("UNRESERVE", json!({"resources": [v]}), 400, "cannot be unreserved directly"),
        ("UNRESERVE", json!({"resources": [disk(41.0, "db")]}), 409, "does not contain"),
        ("CREATE", json!({"volumes": [v]}), 400, "'v' is not unique"),
        ("CREATE", json!({"volumes": [volume(1.0, "db", "../up")]}), 400, "Invalid persistence ID"),
        ("CREATE", json!({"volumes": [disk(1.0, "db")]}), 400, "does not have DiskInfo"),
        ("DESTROY", json!({"volumes": [volume(9.0, "db", "v")]}), 400, "Persistent volumes not found"),
        ("GROW_VOLUME", json!({"volume": v, "addition": disk(1.0, "b")}), 400, "Incompatible resources"),
        ("GROW_VOLUME", json!({"volume": v, "addition": disk(0.0, "db")}), 400, "greater than zero"),
        ("CREATE", json!({"volumes": [volume(41.0, "db", "w")]}), 409, "does not contain"),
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

/// The agent would delete the one that seems to be gone.
#[test]
fn a_shared_volume_cannot_take_the_place_of_an_equal_one() {
    let mut master = Master::new(wire::link::LEVEL);
    assert_eq!(master.call("RESERVE", &json!({"resources": [disk(10.0, "db"), disk(10.0, "b")]})), "202");
    let [db_volume, b_volume, c_volume] = ["db", "b", "c"].map(|role| {
        let mut volume = volume(10.0, role, "v");
        volume["shared"] = json!({});
        volume
    });
    assert_eq!(master.call("CREATE", &json!({"volumes": [db_volume, b_volume]})), "202");
    let answer = master.call("RESERVE", &json!({"source": [db_volume], "resources": [b_volume]}));
    assert!(answer.contains("'v' is not unique"), "{answer}");
    assert_eq!(master.call("RESERVE", &json!({"source": [db_volume], "resources": [c_volume]})), "202");
}

/// A resource with some fields replaced.
fn with(mut resource: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else { panic!("{fields} is no object") };
    resource.as_object_mut().unwrap().extend(fields);
    resource
}

#[test]
fn resources_that_break_a_rule_are_refused() {
    let (plain, data) =
        (|fields| with(disk(1.0, "db"), fields), |fields| with(volume(1.0, "db", "v"), fields));
    let info = |persistence: Value, mount: Value| {
        data(json!({"disk": {"persistence": persistence, "volume": mount}}))
    };
    let (id, mount) = (json!({"id": "v"}), json!({"mode": "RW", "container_path": "data"}));
    let stack = |kind: &str, role: &str| {
        plain(json!({"reservations": [{"type": "DYNAMIC", "role": "db"}, {"type": kind, "role": role}]}))
    };
    let ports = json!({"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 1, "end": 5}, {"begin": 5, "end": 6}]}});
    let provided = json!({"provider_id": {"value": "p"}});
    for (kind, resources, why) in [
        ("RESERVE", json!([ports]), "overlapping ranges"),
        ("RESERVE", json!([disk(1.0, "*")]), "cannot be reserved"),
        ("RESERVE", json!([plain(json!({"reservations": [], "role": "web"}))]), "not dynamically reserved"),
        ("UNRESERVE", json!([plain(json!({"reservations": [], "role": "web"}))]), "not dynamically reserved"),
        ("RESERVE", json!([plain(json!({"revocable": {}}))]), "cannot be created from revocable"),
        ("RESERVE", json!([plain(json!({"shared": {}}))]), "Only persistent volumes can be shared"),
        ("RESERVE", json!([plain(json!({"name": "cpus", "shared": {}}))]), "cpus cannot be shared"),
        ("RESERVE", json!([plain(json!({"role": "web"}))]), "does not match the role"),
        ("RESERVE", json!([plain(json!({"allocation_info": {"role": "db"}}))]), "with an allocated resource"),
        ("RESERVE", json!([stack("STATIC", "db/a")]), "cannot be STATIC"),
        ("RESERVE", json!([stack("DYNAMIC", "web")]), "not a refinement"),
        ("RESERVE", json!([disk(1.0, "db"), plain(provided.clone())]), "resource provider and some do not"),
        ("UNRESERVE", json!([disk(1.0, "db"), plain(provided.clone())]), "resource provider and some do not"),
        (
            "CREATE",
            json!([volume(1.0, "db", "w"), data(provided.clone())]),
            "resource provider and some do not",
        ),
        ("DESTROY", json!([volume(1.0, "db", "w"), data(provided)]), "resource provider and some do not"),
        ("CREATE", json!([data(json!({"name": "cpus"}))]), "DiskInfo should not be set for cpus"),
        ("CREATE", json!([data(json!({"reservations": []}))]), "from unreserved resources"),
        ("CREATE", json!([data(json!({"revocable": {}}))]), "from revocable resources"),
        ("CREATE", json!([data(json!({"disk": {"persistence": id}}))]), "Expecting 'volume' to be set"),
        ("CREATE", json!([data(json!({"disk": {"volume": mount}}))]), "Non-persistent volume"),
        (
            "CREATE",
            json!([info(id.clone(), with(mount.clone(), json!({"host_path": "/"})))]),
            "'host_path' to be unset",
        ),
        ("CREATE", json!([info(id, with(mount, json!({"mode": "RO"})))]), "Read-only"),
        ("DESTROY", json!([disk(1.0, "db")]), "Not a persistent volume"),
    ] {
        let field = if kind.ends_with("RESERVE") { "resources" } else { "volumes" };
        let answer = Master::new(wire::link::LEVEL).call(kind, &json!({field: resources}));
        assert!(answer.starts_with("400") && answer.contains(why), "{kind} {why}: {answer}");
    }
}

#[test]
fn only_unshared_volumes_on_divisible_disks_are_resized() {
    let data = |fields| with(volume(10.0, "db", "v"), fields);
    let mut mounted = volume(10.0, "db", "v");
    mounted["disk"]["source"] = json!({"type": "MOUNT", "mount": {"root": "/mnt"}});
    for (volume, grow, shrink) in [
        (disk(10.0, "db"), "Invalid persistent volume", "Invalid persistent volume"),
        (data(json!({"shared": {}})), "Growing a shared", "Shrinking a shared"),
        (
            data(json!({"provider_id": {"value": "p"}})),
            "from a resource provider",
            "from a resource provider",
        ),
        (mounted, "Incompatible resources", "on a MOUNT disk"),
    ] {
        let mut master = Master::new(wire::link::LEVEL);
        let answer = master.call("GROW_VOLUME", &json!({"volume": volume, "addition": disk(1.0, "db")}));
        assert!(answer.starts_with("400") && answer.contains(grow), "{answer}");
        let answer = master.call("SHRINK_VOLUME", &json!({"volume": volume, "subtract": {"value": 1}}));
        assert!(answer.starts_with("400") && answer.contains(shrink), "{answer}");
    }
}

#[test]
fn incompatible_agents_get_no_operations() {
    let answer = Master::new(0).call("RESERVE", &json!({"resources": [disk(1.0, "db")]}));
    assert!(answer.starts_with("400") && answer.contains("too old"), "{answer}");
}

#[test]
fn operator_call_waits_for_the_agent_with_a_timeout() {
    let (mut master, body) = (Master::new(wire::link::LEVEL), json!({"resources": [disk(1.0, "db")]}));
    master.request("RESERVE", &body);
    assert_eq!(master.answers, []);
    master.end(v1::OperationState::OperationFailed);
    assert_eq!(master.answers.pop().unwrap().unwrap_err().status(), 409);
    master.request("RESERVE", &body);
    master.now = master.now.after(Duration::from_secs(2));
    master.step(Event::Tick);
    assert_eq!(master.answers, [Ok(())]);
    assert!(
        master.state.operations.values().all(|row| row.is_pending()) && master.state.operations.len() == 1
    );
}
