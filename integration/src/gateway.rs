//! Runs `tepui gateway` as a process.

use std::net::SocketAddr;
use std::path::Path;

use crate::client::Request;
use crate::cluster::binary;
use crate::process::{Daemon, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{Cluster, Marathon, eventually};

/// Number of log lines that a failed test prints.
const LOG_LINES: usize = 80;

/// A gateway process with its own directory. Ends when dropped.
#[derive(Debug)]
pub struct Gateway {
    daemon: Daemon,
    address: SocketAddr,
    ingress: [SocketAddr; 2],
    _env: TestEnv,
}

impl Gateway {
    /// Starts a gateway for a cluster, with additional flags, and waits until it responds.
    #[track_caller]
    pub fn start(cluster: &Cluster, marathon: &Marathon, flags: &[String]) -> Gateway {
        let env = TestEnv::new();
        let addresses = [0, 1, 2].map(|port| env.socket(port));
        Gateway::start_at(addresses, env, cluster, marathon, flags)
    }

    /// Like [`Gateway::start`], with addresses for operators, and for ingress over HTTP and HTTPS. The last two have the
    /// same IP.
    #[track_caller]
    pub fn start_at(
        addresses: [SocketAddr; 3],
        env: TestEnv,
        cluster: &Cluster,
        marathon: &Marathon,
        flags: &[String],
    ) -> Gateway {
        Gateway::start_program(&binary(), addresses, env, cluster, marathon, flags)
    }

    /// Like [`Gateway::start_at`], with another binary, such as a release's.
    #[track_caller]
    pub fn start_program(
        program: &Path,
        [address, http, https]: [SocketAddr; 3],
        env: TestEnv,
        cluster: &Cluster,
        marathon: &Marathon,
        flags: &[String],
    ) -> Gateway {
        let mut command = pdeathsig_command(program);
        command.arg("gateway").arg(format!("--master={}", cluster.master()));
        command.arg(format!("--marathon=http://{}", marathon.address()));
        command.arg(format!("--ip={}", address.ip())).arg(format!("--http_port={}", address.port()));
        command.arg(format!("--ingress_address={}", http.ip()));
        command.arg(format!("--ingress_http_port={}", http.port()));
        command.arg(format!("--ingress_https_port={}", https.port())).args(flags);
        let mut daemon = Daemon::start("tepui gateway", &mut command, &env.dir().join("log"));
        eventually("the gateway answers", || {
            assert!(daemon.runs(), "{}", daemon.log());
            Request::new("GET", "/").send(address).ok()
        });
        Gateway { daemon, address, ingress: [http, https], _env: env }
    }

    /// Its address for operators.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its ingress addresses, over HTTP and HTTPS.
    pub fn ingress_addresses(&self) -> [SocketAddr; 2] {
        self.ingress
    }

    pub fn pid(&self) -> u32 {
        self.daemon.pid()
    }

    /// Its log.
    pub fn log(&self) -> String {
        self.daemon.log()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("----- gateway\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}
