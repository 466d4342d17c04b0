//! Hostile peers on the link between agents and master, in both directions and over real connections: invalid HTTP/2,
//! and messages that are truncated, too long, compressed or meaningless. No process panics or grows, and other links
//! aren't affected.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use integration::client::get;
use integration::eventually::default_timeout;
use integration::health::{assert_healthy, memory, wait_fds_closed};
use integration::http2::{
    CONTINUATION, Connection, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PING, RESET, SETTINGS, STREAM,
    WINDOW_UPDATE, field, frame, frame_with_length, message, message_with_length,
};
use integration::leftovers::descriptors;
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, needs};
use model::random::SeededRng;
use prost::Message as _;
use wire::link::{self, FromAgent, FromMaster};
use wire::v1;

const ATTACH: &str = "/tepui.link.v1.AgentLink/Attach";
/// How many MB a process may grow by during the whole test.
const MAX_GROWTH_MB: u64 = 64;

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = SeededRng::new(seed);
    (0..length).map(|_| random.next_u64().to_be_bytes()[0]).collect()
}

/// A field that no message of the link has: number 999, with some bytes.
fn unknown_field() -> Vec<u8> {
    let bytes = noise(1, 100);
    // Key 999 * 8 + 2 as a varint, and the length.
    [&[0xba, 0x3e, 100][..], &bytes].concat()
}

fn registration(name: &str) -> Vec<u8> {
    let agent = v1::AgentInfo { hostname: name.to_owned(), port: Some(5051), ..Default::default() };
    let register = link::Register {
        version: "1.12.0".to_owned(),
        agent: Some(agent),
        address: "127.0.0.1:1".to_owned(),
        incarnation: name.to_owned(),
        protocol: link::PROTOCOL_VERSION,
        level: link::LEVEL,
        ..Default::default()
    };
    FromAgent::from(register).encode_to_vec()
}

/// Sends something to one side of a link, once the connection is ready.
type Script = fn(&mut Connection);

/// Invalid HTTP/2. Each entry is sent after the preface and the first settings.
const FRAMES: &[(&str, Script)] = &[
    ("noise", |c| c.send(&noise(2, 4000))),
    ("a frame of 16 MB", |c| c.send(&frame_with_length(0xff_ffff, DATA, 0, STREAM, &[0; 30_000]))),
    ("data before any headers", |c| c.send(&frame(DATA, 0, STREAM, b"x"))),
    ("data for the connection", |c| c.send(&frame(DATA, 0, 0, b"x"))),
    ("headers for the connection", |c| c.send(&frame(HEADERS, END_HEADERS, 0, &field("a", "b")))),
    ("headers that are no HPACK", |c| c.send(&frame(HEADERS, END_HEADERS, STREAM, &noise(3, 200)))),
    ("settings of a wrong length", |c| c.send(&frame(SETTINGS, 0, 0, &[0; 7]))),
    ("a ping of a wrong length", |c| c.send(&frame(PING, 0, 0, &[0; 3]))),
    ("a window that overflows", |c| {
        (0..3).for_each(|_| c.send(&frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff])));
    }),
    ("headers without an end", |c| {
        c.send(&frame(HEADERS, 0, STREAM, &field(":method", "POST")));
        let more: Vec<u8> = (0..100).flat_map(|n| field(&format!("x-{n}"), &"y".repeat(100))).collect();
        (0..3000).for_each(|_| c.send(&frame(CONTINUATION, 0, STREAM, &more)));
    }),
    ("streams opened and reset", |c| {
        for number in 0..5000 {
            c.call(2 * number + 1, ATTACH);
            c.send(&frame(RESET, 0, 2 * number + 1, &[0, 0, 0, 8]));
        }
        c.send(&frame(GOAWAY, 0, 0, &[0; 8]));
    }),
    ("pings by the thousand, then the end", |c| {
        (0..20_000).for_each(|_| c.send(&frame(PING, 0, 0, &[7; 8])));
        c.send(&frame(GOAWAY, 0, 0, &[0; 8]));
    }),
];

/// Invalid messages of gRPC or of the link. Each entry is sent in place of the first message.
const MESSAGES: &[(&str, Script)] = &[
    ("noise in a message", |c| c.send_data(&message(0, &noise(4, 500)), false)),
    ("a message cut by the end of its stream", |c| {
        c.send_data(&message_with_length(0, 5000, &noise(5, 100)), true);
    }),
    ("half of a head", |c| c.send_data(&[0, 0, 0], true)),
    ("a message of 4 GB", |c| c.send_data(&message_with_length(0, u32::MAX, &[0; 60_000]), false)),
    ("a message of 65 MB", |c| c.send_data(&message_with_length(0, (64 << 20) + 1, &[0; 60_000]), false)),
    ("a message that says it is compressed", |c| {
        c.send_data(&message(1, &registration("compressed")), false);
    }),
    ("a flag that there isn't", |c| c.send_data(&message(0xff, &registration("flagged")), false)),
    ("no message at all", |c| c.send(&frame(DATA, END_STREAM, STREAM, &[]))),
    ("more than its window", |c| (0..40).for_each(|_| c.send(&frame(DATA, 0, STREAM, &[0; 16_000])))),
];

/// Messages without any known content. A master refuses them as the first message, an agent ignores them.
const MEANINGLESS: &[(&str, Script)] = &[
    ("an empty message", |c| c.send_data(&message(0, &[]), false)),
    ("only unknown fields", |c| c.send_data(&message(0, &unknown_field()), false)),
];

/// Opens an agent's stream to the master.
fn attach(to: SocketAddr) -> Connection {
    let mut connection = Connection::connect(to);
    connection.send_preface().call(STREAM, ATTACH);
    connection
}

/// Registers an agent and waits for the master's answer.
#[track_caller]
fn register(to: SocketAddr, name: &str, more: &[u8]) -> Connection {
    let mut connection = attach(to);
    connection.send_data(&message(0, &[&registration(name), more].concat()), false);
    let answer = connection.message().or_fail("an answer to a registration");
    let answer = FromMaster::decode(answer.as_slice()).or_fail("a message of the link");
    // An admitted agent gets the grants first.
    assert!(matches!(answer.body, Some(link::from_master::Body::Grants(_))), "{answer:?}");
    connection
}

#[test]
#[ignore = "needs root"]
fn master_survives_malformed_agent_messages() {
    needs!();
    let mut cluster = Cluster::start();
    let (to, pid) = (cluster.master(), cluster.master_process().pid());
    let good = cluster.agent_id();
    let (before, open) = (memory(pid), descriptors(pid));
    for (what, script) in FRAMES {
        let mut connection = Connection::connect(to);
        script(connection.send_preface());
        connection.wait_for_end().or_fail(what);
    }
    for (what, script) in MESSAGES.iter().chain(MEANINGLESS) {
        let mut connection = attach(to);
        script(&mut connection);
        connection.wait_for_end().or_fail(what);
    }
    // The same messages from registered agents.
    for (number, (what, script)) in MESSAGES.iter().enumerate() {
        let mut connection = register(to, &format!("hostile-{number}"), &[]);
        script(&mut connection);
        connection.wait_for_end().or_fail(what);
    }
    // Unknown fields of a later version are ignored, and so are unknown kinds of messages.
    let mut later = register(to, "later", &unknown_field());
    (0..1000).for_each(|_| later.send_data(&message(0, &unknown_field()), false));
    drop(later);
    // Many agents announce a large message and send little of it.
    let announcing: Vec<Connection> = (0..200)
        .map(|_| {
            let mut connection = attach(to);
            connection.send_data(&message_with_length(0, 60 << 20, &[0; 60_000]), false);
            connection
        })
        .collect();
    let grown = memory(pid).saturating_sub(before);
    assert!(grown < MAX_GROWTH_MB, "the master has grown by {grown} MB");
    let mut scheduler = cluster.scheduler();
    // These connections are no registered agents, so none of their resources are offered.
    scheduler.start(|offer| task("meanwhile", offer, shell("true")));
    assert_eq!(scheduler.wait_for_end("meanwhile")["state"], "TASK_FINISHED");
    drop(announcing);
    wait_fds_closed(pid, open);
    let log = cluster.master_process().log();
    assert!(!log.contains("panicked"), "{log}");
    // The good agent still has its first connection.
    let agent_log = cluster.agent_process().log();
    assert_eq!(agent_log.matches("connected to the master").count(), 1, "{agent_log}");
    assert!(!log.contains(&format!("{good} re-registered")), "{log}");
    assert_healthy(&mut cluster);
}

/// A fake master that sends something else on each connection of an agent, and then forwards connections to a real
/// master.
fn hostile_master(
    listener: TcpListener,
    scripts: Vec<(&'static str, Script, bool)>,
    good: SocketAddr,
    sender: &mpsc::Sender<()>,
) {
    let accept = || Connection::from_socket(listener.accept().or_fail("an agent").0);
    for (what, script, accepts_stream) in scripts {
        let mut connection = accept();
        let begun = if accepts_stream { connection.accept_stream() } else { connection.accept_client() };
        begun.or_fail(what);
        script(&mut connection);
        connection.wait_for_end().or_fail(what);
        sender.send(()).or_fail("the test listens");
    }
    let near = accept().into_socket();
    let far = TcpStream::connect(good).or_fail("the good master");
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        from.set_read_timeout(None).or_fail("no timeout");
        std::thread::spawn(move || std::io::copy(&mut from, &mut to))
    };
    copy(near.try_clone().or_fail("a socket"), far.try_clone().or_fail("a socket"));
    copy(far, near);
}

/// The hostile behaviours that an agent meets.
fn scripts() -> Vec<(&'static str, Script, bool)> {
    const MORE: &[(&str, Script)] = &[
        ("an answer in HTTP/1.1", |c| c.send(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")),
        ("the end at once", |c| c.send(&frame(GOAWAY, 0, 0, &[0; 8]))),
    ];
    const TASKS: &[(&str, Script)] = &[
        ("orders before any registration, then noise", |c| {
            let run = link::RunTask::default();
            let kill = link::KillTask { task_id: "../../x".to_owned(), ..Default::default() };
            for body in
                [FromMaster::new(9, run), FromMaster::new(9, kill), FromMaster::new(9, link::Ping::default())]
            {
                c.send_data(&message(0, &body.encode_to_vec()), false);
            }
            c.send_data(&message(0, &noise(8, 99)), false);
        }),
        ("empty messages by the thousand, then noise", |c| {
            c.send_data(&message(0, &[]).repeat(50_000), false);
            c.send_data(&message(0, &unknown_field()).repeat(1000), false);
            c.send_data(&message(0, &noise(9, 99)), false);
        }),
    ];
    // Only clients may open streams; and an agent's flow-control window is so large that it would ignore zeros for
    // ever.
    let to_clients =
        |(what, _): &&(&str, Script)| !["streams opened", "more than"].iter().any(|no| what.contains(no));
    let before = FRAMES.iter().filter(to_clients).chain(MORE).map(|(what, script)| (*what, *script, false));
    let after = MESSAGES.iter().filter(to_clients).chain(TASKS).map(|(what, script)| (*what, *script, true));
    before.chain(after).collect()
}

#[test]
#[ignore = "needs root"]
fn agent_survives_malformed_master_messages() {
    needs!();
    let all = scripts();
    // Several agents share the work, since each waits longer and longer between attempts.
    let parts: Vec<Vec<_>> = all.chunks(all.len().div_ceil(4)).map(<[_]>::to_vec).collect();
    std::thread::scope(|threads| {
        for part in parts {
            threads.spawn(move || test_agent(part));
        }
    });
}

fn test_agent(scripts: Vec<(&'static str, Script, bool)>) {
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let listener = TcpListener::bind("127.0.0.1:0").or_fail("an address");
    cluster.options().agent_master = Some(listener.local_addr().or_fail("an address"));
    let (sender, done) = mpsc::channel();
    let good = cluster.master();
    let names: Vec<&str> = scripts.iter().map(|script| script.0).collect();
    std::thread::spawn(move || hostile_master(listener, scripts, good, &sender));
    cluster.start_agent();
    let (to, pid) = (cluster.agent(), cluster.agent_process().pid());
    let (before, open) = (memory(pid), descriptors(pid));
    for what in names {
        done.recv_timeout(2 * default_timeout()).or_fail(format!("the agent reconnects after {what}"));
        assert!(cluster.agent_process().runs(), "{what}");
        get(to, "/health").expect(200);
        get(to, "/state").expect(200);
        let grown = memory(pid).saturating_sub(before);
        assert!(grown < MAX_GROWTH_MB, "{what}: the agent has grown by {grown} MB");
    }
    // The agent works as if nothing had happened.
    cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("after", offer, shell("true")));
    assert_eq!(scheduler.wait_for_end("after")["state"], "TASK_FINISHED");
    wait_fds_closed(pid, open + 8);
    let log = cluster.agent_process().log();
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
#[ignore = "needs root"]
fn large_messages_from_unregistered_agents_use_bounded_memory() {
    needs!();
    const BYTES_PER_PEER: usize = 6 << 20;
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let (to, pid) = (cluster.master(), cluster.master_process().pid());
    let before = memory(pid);
    let peers: Vec<Connection> = std::thread::scope(|scope| {
        let send_large = |_| {
            scope.spawn(|| {
                let mut connection = attach(to);
                connection.set_timeout(Duration::from_secs(2));
                connection.send_data(&message_with_length(0, 60 << 20, &vec![0; BYTES_PER_PEER]), false);
                connection
            })
        };
        let peers: Vec<_> = (0..40).map(send_large).collect();
        peers.into_iter().map(|peer| peer.join().or_fail("a peer")).collect()
    });
    let grown = memory(pid).saturating_sub(before);
    // Eight of them may send large messages at a time. For the others the master holds only the amount that is allowed
    // without waiting.
    assert!(grown < 120, "{grown} MB");
    // Meanwhile agents with small messages can register, and later those with large ones, too.
    register(to, "small", &[]);
    drop(peers);
    let many: Vec<u8> = std::iter::repeat_with(unknown_field).take(20_000).flatten().collect();
    register(to, "large", &many);
}

#[test]
#[ignore = "needs root"]
fn an_agent_that_sends_nothing_is_disconnected() {
    needs!();
    let cluster = Cluster::start();
    let mut silent = attach(cluster.master());
    silent.set_timeout(2 * default_timeout());
    silent.wait_for_end().or_fail("the master gives up waiting for a registration");
}
