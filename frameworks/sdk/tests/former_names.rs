//! A scheduler that uses all former public names of `sdk`, and those of `wire` and `model` that were renamed. It must
//! still compile.

#![allow(deprecated, clippy::unwrap_used)]

use std::time::Duration;

use coordination::{BadWhereabouts, EnsembleUrl, LeaderAddress, LeaderDetector, Standalone, Whereabouts};
use http::{Method, StatusCode};
use model::{FrameworkId, Resources, Role, TaskId, Timestamp};
use sdk::client::{self, ClientError, Subscription};
use sdk::http::{Ask, CONNECT_TIMEOUT, Http, HttpError, Reply};
use sdk::launch::{self, Command, CommandTask, HostVolume};
use sdk::scheduler::{News, said};
use sdk::session::{self, Effect, Event, Session};
use sdk::{Client, Notice, Options, Scheduler};
use wire::media::Media;
use wire::v1::scheduler::{Call, call, event};
use wire::v1::{AgentId, FrameworkInfo, Offer, TaskInfo, TaskStatus};

fn address() -> LeaderAddress {
    LeaderAddress { host: "127.0.0.1".to_owned(), port: 1 }
}

/// The ZooKeeper URL of several masters.
fn ensemble(text: &str) -> Result<EnsembleUrl, BadWhereabouts> {
    match text.parse::<Whereabouts>()? {
        Whereabouts::Ensemble(url) => Ok(url),
        other => panic!("{other:?}"),
    }
}

#[test]
fn deprecated_ensemble_names_still_work() {
    assert_eq!(ensemble("zk://h:2181/m").unwrap().to_string(), "zk://h:2181/m");
}

fn options() -> Options {
    let Options { info, suppressed_roles, backoff, max_backoff, seed } =
        Options::new(FrameworkInfo::default(), 7);
    session::Options { info, suppressed_roles, backoff, max_backoff, seed }
}

fn task() -> CommandTask {
    CommandTask {
        id: "t1".to_owned(),
        name: "one".to_owned(),
        command: Command::Shell("exit 0".to_owned()),
        image: None,
        pull: false,
        environment: vec![("A".to_owned(), "1".to_owned())],
        user: None,
        resources: model::resources::parse("cpus:1;mem:32", &Role::any()).unwrap(),
        limits: vec![("mem".to_owned(), 64.0)],
        volumes: vec![HostVolume { host: "/srv".to_owned(), container: "data".to_owned(), writable: false }],
        kill_grace: Some(Duration::from_secs(3)),
        max_completion: None,
    }
}

/// The scheduler's handling of events.
async fn handle_events(scheduler: &mut Scheduler, offer: &Offer) -> Result<(), String> {
    while let Some(received) = scheduler.next().await {
        match received {
            News::Notice(Notice::Subscribed { framework_id: _, again: true }) => {
                scheduler.call(launch::reconcile(Vec::new())).await;
            }
            News::Notice(Notice::Subscribed { .. }) => {
                scheduler.call(launch::plain(call::Type::Revive)).await;
            }
            News::Notice(Notice::Event(event)) if event.r#type() == event::Type::Offers => {
                let offered = Resources::from_wire(&offer.resources).unwrap();
                let given = sdk::fit::pick(&offered, &task().resources).unwrap();
                let info: TaskInfo = task().on(&offer.agent_id, &given);
                scheduler.call(launch::accept(offer, vec![info])).await;
            }
            News::Notice(Notice::Event(event)) => {
                let status: TaskStatus = event.update.unwrap_or_default().status;
                scheduler.acknowledge(&status).await;
            }
            News::Notice(Notice::NotSent(call)) => drop::<Box<Call>>(call),
            News::Notice(Notice::Disconnected { why } | Notice::Unreachable { leader: _, why }) => {
                drop::<String>(why);
            }
            News::Notice(Notice::Failed { why }) => return Err(why),
            News::Refused { call: _, error } => return Err(said(&error)),
        }
    }
    scheduler.flush().await;
    Ok(())
}

/// Calls without a session, over connections of the program's own.
async fn without_a_session(client: &Client, subscribe: &Call) -> Result<(), ClientError> {
    let mut stream: Subscription = client.subscribe(&address(), subscribe).await?;
    let (leader, id) = (stream.leader().clone(), stream.stream_id().to_owned());
    let _: Option<wire::v1::scheduler::Event> = stream.next().await?;
    client.call(&leader, &id, &launch::decline(Vec::new(), Duration::ZERO)).await
}

fn what_failed(error: &ClientError) -> &'static str {
    match error {
        _ if error.is_about_login() || error.may_still_arrive() || error.is_final() => "called",
        ClientError::Http(HttpError::Connect { to: _, source: _ }) => "connect",
        ClientError::Http(HttpError::Broken { to: _, path: _, source: _ }) => "broken",
        ClientError::Http(HttpError::Late { to: _, path: _, limit: _ }) => "late",
        ClientError::Http(HttpError::TooLong { to: _, path: _, limit: _ }) => "too long",
        ClientError::Http(HttpError::Astray { to: _, path: _, location: _ }) => "astray",
        ClientError::Http(HttpError::Invalid { to: _, path: _, source: _ }) => "invalid",
        ClientError::Refused { from: _, status: _, message: _ } => "refused",
        ClientError::NoMaster { from: _, what: _ } => "no master",
        ClientError::Records { from: _, source: _ } => "records",
        ClientError::Event { from: _, source: _ } => "event",
    }
}

#[tokio::test]
async fn program_using_deprecated_names_still_runs() {
    let http: Http = Http::secured(None, None);
    let ask = Ask { limit: 10, ..Ask::post(client::SCHEDULER, Media::Json.content_type(), "{}".into()) };
    let ask: Ask = ask.header(client::STREAM_ID, "x");
    let Ask { method, path, headers, body, limit, timeout } = ask.clone();
    assert_eq!((method, path.as_str(), headers.len(), limit), (Method::POST, "/api/v1/scheduler", 2, 10));
    assert!(!body.is_empty() && timeout > CONNECT_TIMEOUT);
    let refused: Result<Reply, HttpError> = http.ask(&address(), &ask).await;
    let refused = ClientError::from(refused.unwrap_err());
    assert_eq!(what_failed(&refused), "connect");
    assert!(said(&refused).contains("127.0.0.1:1"));
    let reply =
        Reply { status: StatusCode::OK, headers: Default::default(), body: " no ".into(), from: address() };
    assert_eq!(reply.message(), "no");
    drop(Http::default().follow_files());

    let client = Client::new(Http::new(), Media::Protobuf);
    assert!(without_a_session(&client, &Call::default()).await.is_err());
    let standalone = Standalone::new();
    let mut scheduler = Scheduler::start(&standalone as &dyn LeaderDetector, client, options());
    let offer = Offer::default();
    let events = handle_events(&mut scheduler, &offer);
    assert!(
        tokio::time::timeout(Duration::from_millis(1), events).await.is_err(),
        "without a leader, it waits"
    );
}

#[test]
fn deprecated_session_names_still_work() {
    use sdk::session::Notice::Unreachable;

    let (mut session, mut effects) = (Session::new(options()), Vec::new());
    let now = Timestamp::ZERO;
    assert_eq!(session.framework_id(), None::<FrameworkId>);
    session.step(now, Event::Leader(Some(address())), &mut effects);
    let [Effect::Connect { connection, leader, subscribe: _ }, Effect::Wake(_)] = &effects[..] else {
        panic!("{effects:?}")
    };
    let connection = *connection;
    let opened = Event::Opened { connection, leader: leader.clone(), stream_id: "s".to_owned() };
    session.step(now, opened, &mut effects);
    session.step(now, Event::Received { connection, message: Box::default() }, &mut effects);
    session.step(now, Event::Call(Box::default()), &mut effects);
    session.step(now, Event::Timer, &mut effects);
    let closed = Event::Closed { connection, why: "gone".to_owned(), for_good: false };
    session.step(now, closed, &mut effects);
    let told = |effect: &Effect| match effect {
        Effect::Notify(Unreachable { why, .. }) => Some(why.clone()),
        Effect::Notify(_) | Effect::Connect { .. } | Effect::Close { connection: _ } | Effect::Wake(_) => {
            None
        }
        Effect::Send { leader: _, stream_id: _, call: _ } => None,
    };
    assert_eq!(effects.iter().find_map(told).as_deref(), Some("gone"));
}

#[test]
fn deprecated_call_names_still_work() {
    let kinds = [Command::Image, Command::Arguments(Vec::new()), Command::Program(vec!["true".to_owned()])];
    let agent = AgentId { value: "S0".to_owned() };
    for command in kinds {
        let info = CommandTask { command, ..task() }.on(&agent, &task().resources);
        assert!(info.command.is_some_and(|command| !command.shell()));
    }
    let id = wire::v1::TaskId::from(&TaskId::new("t1"));
    assert_eq!(launch::kill(id, Some(agent), None).r#type(), call::Type::Kill);
    assert_eq!(launch::plain(call::Type::Teardown).r#type(), call::Type::Teardown);
    assert_eq!(launch::acknowledge(&TaskStatus::default()), None);
}

#[test]
fn deprecated_wire_names_still_work() {
    fn name<M: wire::Json>() -> &'static str {
        <M as wire::json::Json>::NAME
    }
    use wire::link::{OtherProtocol, check_protocol};
    use wire::media::{Body, Refusal, accept, agent_content_type, content_type};

    let none = http::HeaderMap::new();
    assert_eq!(accept(&none), Ok(Media::Json));
    assert!(matches!(content_type(&none), Err(Refusal::Missing(_))));
    let read: Result<Body, Refusal> = agent_content_type(&none);
    assert_eq!(read.unwrap_err().status(), StatusCode::BAD_REQUEST);
    assert_eq!(Body::Records(Media::Protobuf).media(), Media::Protobuf);
    assert_eq!(check_protocol(9), Err(OtherProtocol(9)));
    assert_eq!(name::<Call>(), "mesos.v1.scheduler.Call");
}

#[test]
fn deprecated_model_names_still_work() {
    use model::flags::{BadFlag, Flag, Form, Values, bad};
    use model::random::Random;
    use model::resources::{BadText, Kind, Resource};
    use model::secrets::{hide_in_command, hide_in_container, hide_in_task};

    let values = Values::defaults(&[Flag::new("port", Form::Number, Some("x"), "Port.")]);
    let wrong: BadFlag = values.number::<u16>("port").unwrap_err();
    assert_eq!(wrong, bad("port", "x", &wrong.why));
    assert_eq!((values.non_empty("port"), values.required("port")), (Some("x"), Ok("x")));
    assert!(
        values.bool("port").is_err() && values.duration("port").is_err() && values.path("port").is_some()
    );
    assert_eq!(values.duration_or("timeout", 3), Ok(Duration::from_secs(3)));
    assert_eq!(Random::new(7).next_u64(), Random::new(7).next_u64());
    let unreadable: Result<Resources, BadText> = model::resources::parse("cpus", &Role::any());
    assert!(unreadable.is_err());
    let shared = Kind { shared: true, ..Kind::default() };
    let resource = Resource { kind: shared.into(), ..Resource::scalar("disk", model::Milli::from_millis(1)) };
    assert!(resource.kind.shared);
    let secret = wire::v1::environment::Variable { secret: Some(secret()), ..Default::default() };
    let mut command = wire::v1::CommandInfo {
        environment: Some(wire::v1::Environment { variables: vec![secret] }),
        ..Default::default()
    };
    hide_in_command(&mut command);
    assert!(command.environment.unwrap().variables[0].secret.as_ref().unwrap().value.is_none());
    hide_in_container(&mut Default::default());
    hide_in_task(&mut Default::default());
}

fn secret() -> wire::v1::Secret {
    let value = wire::v1::secret::Value { data: vec![1].into() };
    wire::v1::Secret { value: Some(value), ..Default::default() }
}
