//! A command whose protocol level doesn't mix with that of the servers says which side to upgrade.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use integration::{Chronos, Cluster, Marathon, OrFail, needs};
use wire::link::{LEVEL, LEVEL_HEADER};

/// Starts a relay to a server that replaces the level in requests without a body, as if another release sent them.
fn relay_as_level(server: SocketAddr, level: u32) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").or_fail("an address for the relay");
    let address = listener.local_addr().or_fail("the address of the relay");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client, server, level));
        }
    });
    address
}

fn relay(mut client: TcpStream, server: SocketAddr, level: u32) -> io::Result<()> {
    let mut upstream = TcpStream::connect(server)?;
    let requests = BufReader::new(client.try_clone()?);
    let mut responses = upstream.try_clone()?;
    thread::spawn(move || io::copy(&mut responses, &mut client));

    for line in requests.lines() {
        let line = line?.replace(&format!("{LEVEL_HEADER}: {LEVEL}"), &format!("{LEVEL_HEADER}: {level}"));
        write!(upstream, "{line}\r\n")?;
    }
    upstream.shutdown(Shutdown::Both)
}

#[test]
#[ignore = "needs root"]
fn commands_of_distant_levels_name_the_side_to_upgrade() {
    needs!();
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let chronos = Chronos::start(&cluster, &[]);

    let remedies = [Some("upgrade tepui on your machine"), None, None, None, Some("upgrade the cluster")];
    for (level, remedy) in (LEVEL - 2..).zip(remedies) {
        for (command, flag, server) in [
            (&["status"][..], "master", cluster.master()),
            (&["agents", "list"], "master", cluster.master()),
            (&["app", "list"], "marathon", marathon.address()),
            (&["job", "list"], "chronos", chronos.address()),
        ] {
            // The exit code of `status` also depends on the problems of the host.
            if command == ["status"] && remedy.is_none() {
                continue;
            }

            let flag = format!("--{flag}={}", relay_as_level(server, level));
            let output =
                cluster.tepui(&[command, &[&flag]].concat()).wait().expect(i32::from(remedy.is_some()));

            if let Some(remedy) = remedy {
                assert!(output.stderr.contains(remedy) && output.stderr.lines().count() == 1, "{output:?}");
            }
        }
    }
}
