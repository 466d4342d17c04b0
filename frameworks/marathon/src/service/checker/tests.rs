//! Tests checks of an instance on this host.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use model::resources::parse;
use model::{AgentId, FrameworkId, Moment, OfferId, Role, TaskState};
use serde_json::{Value, json};

use super::*;
use crate::api::change::create_app;
use crate::api::schema::Cluster;
use crate::logic::{Agent, Offer, Request, Settings, Status, StoredState};

/// A running instance of the app on an agent with this port.
fn running(app: &Value, port: u16) -> (InstanceId, View) {
    let now = Moment::from_micros(1_500_000_000_000_000);
    let (mut state, mut effects) = (State::new(Settings::default(), 1), Vec::new());
    let mut step = |state: &mut State, event| state.step(now, event, &mut effects);
    step(&mut state, Event::Elected(Box::new(StoredState { epoch: 1, ..StoredState::default() })));
    step(&mut state, Event::Subscribed(FrameworkId::new("F")));
    let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
    let change = create_app(&state.view(), &cluster, app).unwrap();
    step(&mut state, Event::Request(1, Request::Change(change)));
    let agent = Agent {
        id: AgentId::new("a"),
        host: "127.0.0.1".to_owned(),
        region: None,
        zone: None,
        attributes: BTreeMap::new(),
    };
    let resources = parse(&format!("cpus:4;mem:4000;ports:[{port}-{port}]"), &Role::star()).unwrap();
    let (id, role) = (OfferId::new("O"), "*".to_owned());
    let offer = Offer { id, agent: Arc::new(agent), role, resources, maintenance: None };
    step(&mut state, Event::Offers(vec![offer]));
    let id = state.view().instances.iter().next().unwrap().0.clone();
    let status = Status {
        task: id.task_id(),
        agent: None,
        state: TaskState::Running,
        is_agent_gone: false,
        is_interrupted: false,
        is_oom_kill: false,
        is_refused: false,
        post_start: None,
        facts: None,
        healthy: None,
        message: String::new(),
        networks: Vec::new(),
        acknowledge: Vec::new(),
    };
    step(&mut state, Event::Status(status));
    (id, state.view())
}

#[test]
fn health_checks_use_the_reachable_address_of_a_port() {
    let checked_at = |mut app: Value, check: &Value| {
        app["id"] = json!("/web");
        app["healthChecks"] = json!([check]);
        let (id, view) = running(&app, 31_000);
        let instance = view.instances.get(&id).unwrap();
        needed_checks(instance).next()?;
        let probe = health_check(instance, &instance.spec.health_checks[0]).probe.unwrap();
        Some(format!("{}:{}", probe.host, probe.port))
    };
    let first = json!({"protocol": "HTTP", "portIndex": 0});
    let fixed_port = json!({"protocol": "TCP", "port": 8080});
    let check = |app: &Value, expected: [Option<&str>; 2]| {
        let found = [&first, &fixed_port].map(|check| checked_at(app.clone(), check));
        assert_eq!(found.each_ref().map(Option::as_deref), expected, "{app}");
    };
    let on_host = [Some("127.0.0.1:31000"), Some("127.0.0.1:8080")];
    check(&json!({"cmd": "sleep 1000"}), on_host);
    let container = |mapping: Value| json!({"docker": {"image": "nginx"}, "portMappings": [mapping]});
    let unmapped = container(json!({"containerPort": 80}));
    check(&json!({"container": unmapped, "networks": [{"mode": "container/bridge"}]}), on_host);
    // The agent checks what can only be reached in an overlay network.
    let named = json!([{"mode": "container", "name": "n"}]);
    check(&json!({"container": unmapped, "networks": named}), [None, None]);
    let mapped = container(json!({"containerPort": 80, "hostPort": 0}));
    check(&json!({"container": mapped, "networks": named}), [Some("127.0.0.1:31000"), None]);
}

#[test]
fn a_rehearsal_checks_only_its_own_instances() {
    let (id, mut view) = running(&json!({"id": "/web", "cmd": "sleep 1000"}), 31_000);
    for (is_rehearsal, restored_epoch, is_skipped) in [(true, 2, true), (true, 0, false), (false, 2, false)] {
        view.settings = Arc::new(Settings { is_rehearsal, ..Settings::default() });
        view.restore_point = Some(scheduling::RestorePoint { epoch: restored_epoch, backup_millis: 0 });
        assert_eq!(runs_in_production(&view, &id), is_skipped);
    }
}

/// Checks an instance at this port every second, until the view is dropped.
fn start_checks(
    port: u16,
    timeout: Duration,
) -> (watch::Sender<Arc<View>>, mpsc::Receiver<Input<State>>, JoinSet<TermEnd>) {
    let check = json!({"protocol": "HTTP", "intervalSeconds": 1, "timeoutSeconds": timeout.as_secs()});
    let app = json!({"id": "/web", "cmd": "sleep 1000", "healthChecks": [check]});
    let (views, seen) = watch::channel(Arc::new(running(&app, port).1));
    let (inputs, results) = mpsc::channel(1);
    let mut checks = JoinSet::new();
    checks.spawn(run(seen, inputs, 1));
    (views, results, checks)
}

async fn next_result(results: &mut mpsc::Receiver<Input<State>>) -> Result<(), String> {
    match results.recv().await {
        Some(Input::Event(Event::Check(CheckEvent::Health { result, .. }))) => result,
        Some(Input::Event(other)) => panic!("{other:?}"),
        _ => panic!("the checks have ended"),
    }
}

/// The first result for an instance whose server sends this response to each request.
async fn first_result(answer: Option<&'static str>) -> Result<(), String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut unanswered = Vec::new();
        for mut stream in listener.incoming().flatten() {
            match answer {
                Some(answer) if stream.read(&mut [0; 1024]).is_ok_and(|length| length > 0) => {
                    // The client may have disconnected.
                    let _ = stream.write_all(answer.as_bytes());
                }
                _ => unanswered.push(stream),
            }
        }
    });
    let timeout = if answer.is_some() { testkit::timeout_secs(60) } else { Duration::from_secs(1) };
    let (views, mut results, mut checks) = start_checks(port, timeout);
    let result = next_result(&mut results).await;
    drop(views);
    let end = checks.join_next().await;
    assert!(matches!(end, Some(Ok(TermEnd::Lost(_)))), "{end:?}");
    result
}

#[tokio::test]
async fn results_match_marathon() {
    let redirect = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(first_result(Some(redirect)).await, Ok(()));
    let broken = first_result(Some("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n")).await;
    assert_eq!(broken, Err("the answer was HTTP 500".to_owned()));
    assert_eq!(first_result(None).await, Err("no answer within 1 s".to_owned()));
}

#[tokio::test]
async fn fast_failure_after_a_slow_success_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        // Each response has another status, so that a missing one is noticed.
        for (mut stream, status) in listener.incoming().flatten().zip(std::iter::once(200).chain(500..)) {
            if stream.read(&mut [0; 1024]).is_ok_and(|length| length > 0) {
                if status == 200 {
                    std::thread::park_timeout(Duration::from_millis(300));
                }
                let _ = write!(stream, "HTTP/1.1 {status} So\r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
    let (_views, mut results, _checks) = start_checks(port, testkit::timeout_secs(60));
    assert_eq!(next_result(&mut results).await, Ok(()));
    assert_eq!(next_result(&mut results).await, Err("the answer was HTTP 500".to_owned()));
}
