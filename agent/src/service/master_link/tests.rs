//! Tests of the link to the master, with a fake master whose timing the tests control.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Response, Status, Streaming};
use wire::link::FromMaster;
use wire::link::agent_link_server::{AgentLink, AgentLinkServer};

use super::*;

struct FakeDetector(watch::Sender<Option<Leader>>);

impl LeaderDetector for FakeDetector {
    fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.0.subscribe()
    }
}

fn at(address: SocketAddr) -> Option<Leader> {
    Some(Leader::from(HostPort { host: address.ip().to_string(), port: address.port() }))
}

type Outbox = mpsc::Sender<Result<FromMaster, Status>>;

/// A master that passes the messages and the outbox of each link on to the test.
struct FakeMaster {
    messages: mpsc::UnboundedSender<FromAgent>,
    outboxes: mpsc::UnboundedSender<Outbox>,
}

#[tonic::async_trait]
impl AgentLink for FakeMaster {
    type AttachStream = ReceiverStream<Result<FromMaster, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<FromAgent>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let (received, mut incoming) = (self.messages.clone(), request.into_inner());
        let (outbox, outgoing) = mpsc::channel(1);
        let _ = self.outboxes.send(outbox.clone());
        background::spawn(async move {
            while let Ok(Some(message)) = incoming.message().await {
                let _ = received.send(message);
            }
            drop(outbox);
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

/// A running link to a [`FakeMaster`], with the channels of both ends.
struct TestLink {
    command: mpsc::UnboundedSender<LinkCommand>,
    events: mpsc::Receiver<Event>,
    messages: mpsc::UnboundedReceiver<FromAgent>,
    outboxes: mpsc::UnboundedReceiver<Outbox>,
    running: background::JoinHandle<()>,
}

impl TestLink {
    async fn start() -> TestLink {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let detector = FakeDetector(watch::Sender::new(at(listener.local_addr().unwrap())));
        let (received, messages) = mpsc::unbounded_channel();
        let (opened, outboxes) = mpsc::unbounded_channel();
        let master = AgentLinkServer::new(FakeMaster { messages: received, outboxes: opened });
        let server = tonic::transport::Server::builder().add_service(master);
        background::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let (command, commands) = mpsc::unbounded_channel();
        let (to_loop, events) = mpsc::channel(8);
        let options = ConnectOptions {
            tls: None,
            auth_header: None,
            spread: Duration::ZERO,
            tunnels: None,
            tracker: None,
            prepuller: None,
            volumes: None,
        };
        let link = MasterLink::new(Arc::new(detector), options, commands, to_loop, watch::Sender::new(None));
        command.send(LinkCommand::Connect).unwrap();
        TestLink { command, events, messages, outboxes, running: background::spawn(link.run()) }
    }
}

#[tokio::test]
async fn an_agent_without_other_messages_sends_heartbeats() {
    let mut link = TestLink::start().await;
    let message = tokio::time::timeout(testkit::timeout_secs(60), link.messages.recv()).await;
    let body = message.expect("a heartbeat comes in time").and_then(|message| message.body);
    assert!(matches!(body, Some(from_agent::Body::Heartbeat(_))), "{body:?}");
}

#[tokio::test]
async fn final_messages_are_flushed_while_the_master_is_still_sending() {
    let mut link = TestLink::start().await;
    let Some(Event::LinkUp { link: id }) = link.events.recv().await else { panic!("no link") };
    let to_agent = link.outboxes.recv().await.unwrap();
    // The event loop has ended.
    drop(link.events);
    // More than the flow-control windows hold, so the agent has read some of it afterwards.
    for _ in 0..16 {
        let message = FromMaster::new(1, link::Refused { message: "x".repeat(1 << 19) });
        to_agent.send(Ok(message)).await.expect("the link stays open");
    }
    drop(to_agent);
    link.command.send(LinkCommand::Send(id, Box::new(link::Unregister {}.into()))).unwrap();
    drop(link.command);
    link.running.await.unwrap();
    let mut bodies = std::iter::from_fn(|| link.messages.try_recv().ok()?.body);
    assert!(bodies.any(|body| matches!(body, from_agent::Body::Unregister(_))));
}

/// An address that accepts no more than one connection, like a host that is gone.
async fn silent() -> (TcpListener, Vec<TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut taken = Vec::new();
    while let Ok(connected) =
        tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address)).await
    {
        taken.push(connected.unwrap());
    }
    (listener, taken)
}

#[tokio::test]
async fn a_new_leader_is_tried_while_the_former_one_does_not_answer() {
    let (former, _taken) = silent().await;
    let next = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let leaders = watch::Sender::new(at(former.local_addr().unwrap()));
    let (command, commands) = mpsc::unbounded_channel();
    let (events, _heard) = mpsc::channel(1);
    let nowhere = ConnectOptions {
        tls: None,
        auth_header: None,
        spread: Duration::ZERO,
        tunnels: None,
        tracker: None,
        prepuller: None,
        volumes: None,
    };
    let link = MasterLink::new(
        Arc::new(FakeDetector(leaders.clone())),
        nowhere,
        commands,
        events,
        watch::Sender::new(None),
    );
    let running = background::spawn(link.run());
    command.send(LinkCommand::Connect).unwrap();
    // While it tries to connect, it holds two receivers of the leader.
    let trying = leaders.clone();
    while trying.receiver_count() < 2 {
        tokio::task::yield_now().await;
    }
    leaders.send_replace(at(next.local_addr().unwrap()));
    let came = tokio::time::timeout(testkit::timeout(CONNECT_TIMEOUT * 9 / 10), next.accept()).await;
    assert!(came.is_ok(), "it waits for the former one");
    running.abort();
}

#[tokio::test]
async fn connect_delay_does_not_restart_when_the_leader_changes() {
    let (first, second) = (at("127.0.0.1:1".parse().unwrap()), at("127.0.0.1:2".parse().unwrap()));
    let (leaders, mut leader) = watch::channel(first);
    let (spread, began) = (Duration::from_millis(100), tokio::time::Instant::now());
    let changes = async {
        tokio::task::yield_now().await;
        leaders.send_replace(second.clone());
    };
    let (found, ()) = tokio::join!(find_leader(&mut leader, spread), changes);
    assert_eq!(found, second.map(|leader| leader.address));
    assert!(began.elapsed() >= spread, "{:?}", began.elapsed());
}

#[test]
fn only_an_immediate_retry_of_the_same_leader_skips_jitter() {
    let (first, second) = (at("127.0.0.1:1".parse().unwrap()), at("127.0.0.1:2".parse().unwrap()));
    let leaders = watch::Sender::new(first.clone());
    let options = ConnectOptions {
        tls: None,
        auth_header: None,
        spread: Duration::from_secs(3600),
        tunnels: None,
        tracker: None,
        prepuller: None,
        volumes: None,
    };
    let (detector, commands) = (Arc::new(FakeDetector(leaders.clone())), mpsc::unbounded_channel().1);
    let mut link = MasterLink::new(detector, options, commands, mpsc::channel(1).0, watch::Sender::new(None));
    link.tried = first.map(|leader| leader.address);
    assert!(link.random_wait(true).is_zero());
    assert!(!link.random_wait(false).is_zero());
    for other in [second, None] {
        leaders.send_replace(other);
        assert!(!link.random_wait(true).is_zero());
    }
}

#[tokio::test]
async fn leader_watch_fires_only_for_a_different_leader() {
    let (first, second) = (at("127.0.0.1:1".parse().unwrap()), at("127.0.0.1:2".parse().unwrap()));
    let tried = first.as_ref().map(|leader| leader.address.clone());
    let (leaders, leader) = watch::channel(first.clone());
    let news = new_leader(leader, tried.into_iter().collect());
    tokio::pin!(news);
    for same in [None, first] {
        leaders.send_replace(same);
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut news).await.is_err());
    }
    leaders.send_replace(second);
    news.await;
}
