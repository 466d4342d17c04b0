//! Tests the network of test hosts: connections are cut and restored, and the machine's own network isn't changed.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use integration::eventually::default_timeout;
use integration::{Network, OrFail, needs};

/// How long the test watches for bytes that must not arrive.
const SILENCE: Duration = Duration::from_millis(300);

/// Whether bytes that are sent on one end of a connection arrive at the other within the limit.
fn transmits(from: &mut TcpStream, to: &mut TcpStream, limit: Duration) -> bool {
    from.write_all(b"?").or_fail("writing");
    receives(to, limit)
}

fn receives(at: &mut TcpStream, limit: Duration) -> bool {
    at.set_read_timeout(Some(limit)).or_fail("setting a limit");
    at.read_exact(&mut [0]).is_ok()
}

/// This thread's network namespace, and its number of network devices.
fn network_state() -> (std::path::PathBuf, usize) {
    let namespace = fs::read_link("/proc/thread-self/ns/net").or_fail("a namespace");
    let devices = fs::read_to_string("/proc/thread-self/net/dev").or_fail("the devices");
    (namespace, devices.lines().count())
}

#[test]
#[ignore = "needs root"]
fn test_network_cuts_and_restores_links_without_touching_the_host() {
    needs!("ip", "nft", "nsenter", "unshare");
    let before = network_state();
    let network = Network::with_hosts(2);
    assert_ne!(network_state().0, before.0, "the test is on the first host");
    let (here, there) = (network.host(0), network.host(1));
    // A socket belongs to the host on which its thread created it.
    let other = there.clone();
    let listener = std::thread::spawn(move || {
        other.enter();
        TcpListener::bind(other.socket(1000)).or_fail("listening")
    });
    let listener = listener.join().or_fail("a listener");
    let mut near = TcpStream::connect(there.socket(1000)).or_fail("connecting");
    let (mut far, peer) = listener.accept().or_fail("a connection");
    assert_eq!(peer.ip(), here.ip);
    assert!(transmits(&mut near, &mut far, default_timeout()));
    assert!(transmits(&mut far, &mut near, default_timeout()));
    network.drop_packets(std::slice::from_ref(&here), std::slice::from_ref(&there));
    assert!(!transmits(&mut near, &mut far, SILENCE), "it arrives all the same");
    network.heal();
    assert!(receives(&mut far, default_timeout()), "what was lost is not sent again");
    network.partition(&[here], &[there]);
    assert!(!transmits(&mut far, &mut near, SILENCE), "it arrives all the same");
    network.heal();
    assert!(receives(&mut near, default_timeout()), "what was lost is not sent again");
    drop(network);
    assert_eq!(network_state(), before, "the thread is back, and the machine has no device more");
}
