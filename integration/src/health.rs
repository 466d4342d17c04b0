//! Checks processes: whether they respond, how much memory they use, and how many descriptors they have open.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use crate::client::get;
use crate::eventually::{default_timeout, eventually};
use crate::leftovers::descriptors;
use crate::{Cluster, OrFail};

/// Checks that master and agent run and respond.
#[track_caller]
pub fn assert_healthy(cluster: &mut Cluster) {
    assert!(cluster.master_process().runs() && cluster.agent_process().runs());
    for to in [cluster.master(), cluster.agent()] {
        get(to, "/health").expect(200);
        get(to, "/state").expect(200);
    }
}

/// Resident memory of a process in MB.
#[track_caller]
pub fn memory(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).or_fail("its status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).or_fail("VmRSS");
    let kb: u64 = line.trim().trim_end_matches(" kB").trim().parse().or_fail("a number");
    kb / 1024
}

/// Number of a process's descriptors for files whose path contains this text.
pub fn open_files(pid: u32, part: &str) -> usize {
    let all = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let targets = all.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.filter(|target| target.to_string_lossy().contains(part)).count()
}

/// Waits until a process has closed its additional descriptors. A few may stay, since some come and go.
#[track_caller]
pub fn wait_fds_closed(pid: u32, before: usize) {
    eventually(format!("{pid} has at most {before} descriptors and a few"), || {
        (descriptors(pid) <= before + 8).then_some(())
    });
}

/// Sends a request without reading any of the response.
#[track_caller]
pub fn send_without_reading(to: SocketAddr, method: &str, path: &str, kind: &str, body: &str) -> TcpStream {
    let mut socket = TcpStream::connect_timeout(&to, default_timeout()).or_fail("connecting");
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 4 << 10).or_fail("a small buffer");
    let length = body.len();
    write!(
        socket,
        "{method} {path} HTTP/1.1\r\nHost: a\r\nContent-Type: {kind}\r\nAccept: {kind}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .or_fail("a request");
    socket
}
