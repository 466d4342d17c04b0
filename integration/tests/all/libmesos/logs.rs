//! `tepui logs` on a real Mesos, whose agents can't wait for output.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{fs, thread};

use integration::client::get;
use integration::libmesos::{Driver, RealMesos};
use integration::{Cluster, Options, OrFail, eventually, needs};

/// The path at which a Mesos with master and agent in one process has a route of either.
fn local_path(path: &str) -> String {
    match path.strip_prefix("/agent/").and_then(|rest| rest.split_once('/')) {
        Some((_, route)) if route.starts_with("files/") => format!("/{route}"),
        Some((_, route)) => format!("/slave(1)/{route}"),
        None => format!("/master{path}"),
    }
}

fn relay(mut client: TcpStream, mesos: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(mesos)?;
    let (mut responses, mut receiver) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut responses, &mut receiver));

    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = client.read(&mut buffer)? {
        let parts = Vec::from_iter(buffer[..length].splitn(3, |byte| *byte == b' '));
        if let [method @ (b"GET" | b"POST"), path, rest] = parts[..] {
            let path = local_path(&String::from_utf8_lossy(path));
            server.write_all(&[method, path.as_bytes(), rest].join(&b' '))?;
        } else {
            server.write_all(&buffer[..length])?;
        }
    }
    Ok(())
}

/// An address at which the routes have their usual paths.
fn serve_usual_paths(mesos: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").or_fail("a port");
    let address = listener.local_addr().or_fail("its address");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client, mesos));
        }
    });
    address
}

#[test]
#[ignore = "needs root, libmesos"]
fn a_log_on_an_agent_of_mesos_is_followed() {
    needs!();
    let (mesos, client) = (RealMesos::start(&[]), Cluster::empty(Options::default()));
    let gate = client.path("gate");
    let mut driver = Driver::start(mesos.master(), &[]);
    driver.registered();
    let script =
        format!("echo first; until test -e {}; do sleep 0.1; done; echo second; sleep 600", gate.display());
    driver.expect_states(&format!("launch {script}"), &["RUNNING"]);

    let tasks = get(mesos.master(), "/master/tasks").expect(200).json();
    let task = tasks["tasks"][0]["id"].as_str().or_fail("the task's id");
    let master = format!("--master={}", serve_usual_paths(mesos.master()));
    let mut follower = client.tepui(&["logs", "-f", &master, task]);
    eventually("the first line is printed", || {
        assert!(follower.runs(), "{}", follower.stderr());
        follower.stdout().contains("first\n").then_some(())
    });

    fs::write(&gate, "").or_fail("the gate");
    eventually("the next line follows", || follower.stdout().ends_with("first\nsecond\n").then_some(()));
    driver.expect_states("kill", &["KILLED"]);
}
