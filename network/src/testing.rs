//! Helpers for tests that run in network namespaces of their own.
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use runtime::NetworkNamespace;

/// Runs a test in its own network namespace, with an active loopback interface.
pub(crate) fn on_another_host(act: impl FnOnce() + Send) {
    testkit::require_root();
    NetworkNamespace::create().unwrap().run(act).unwrap();
}

/// A UDP socket that gives up reading soon.
pub(crate) fn socket(port: u16) -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
    socket.set_read_timeout(Some(testkit::timeout(Duration::from_millis(100)))).unwrap();
    socket
}

/// Sends a packet until the server has received it and the client its response. Returns the sender that the server
/// sees.
pub(crate) fn exchange(client: &UdpSocket, to: SocketAddr, server: &UdpSocket) -> Option<IpAddr> {
    let mut byte = [0];
    // Packets of earlier tries.
    while server.recv_from(&mut byte).is_ok() {}
    (0..50).find_map(|_| {
        // Fails as long as there is no route.
        let _ = client.send_to(&byte, to);
        let (_, sender) = server.recv_from(&mut [0]).ok()?;
        server.send_to(&[0], sender).ok()?;
        client.recv_from(&mut [0]).ok().map(|_| sender.ip())
    })
}

/// Runs a script in the calling thread's namespace, requires success, and returns its output.
pub(crate) fn shell(script: &str) -> String {
    let done = std::process::Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}
