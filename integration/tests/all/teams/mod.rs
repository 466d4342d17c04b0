//! Several teams on one cluster: permissions in Marathon, Chronos and the gateway, and single sign-on.

mod claims;
mod console;
mod downloads;
mod name_server;
mod rate_limits;
mod schedulers;
mod single_sign_on;
mod threat_model;
mod viewers;

use std::fs;
use std::net::SocketAddr;

use integration::client::{Reply, Request};
use integration::test_env::TestEnv;
use integration::{Chronos, Cluster, Gateway, Marathon, Options, OrFail, eventually};
use serde_json::{Value, json};

use crate::authentication::{KEY, login};

pub const SECRET: &str = "hush";
const NAMES: [&str; 6] = ["ops", "marathon", "chronos", "gateway", "anna", "ben"];

/// A cluster whose servers all have the same logins. `ops` is admin, `anna` may view `/shop`, and `ben` may edit it.
pub struct TeamCluster {
    pub gateway: Gateway,
    pub chronos: Chronos,
    pub marathon: Marathon,
    pub cluster: Cluster,
}

impl TeamCluster {
    /// Starts all servers. The gateway has these addresses for operators and ingress, and the master these flags.
    pub fn start(gateway: ([SocketAddr; 3], TestEnv), master_flags: &[String]) -> TeamCluster {
        TeamCluster::start_with(gateway, master_flags, &[])
    }

    /// Like [`TeamCluster::start`], with `api_flags` for master, agent, Marathon and Chronos.
    fn start_with(
        gateway: ([SocketAddr; 3], TestEnv),
        master_flags: &[String],
        api_flags: &[String],
    ) -> TeamCluster {
        let mut cluster =
            Cluster::empty(api_flags.iter().fold(Options::default(), |all, flag| all.agent(flag)));
        let file = |name: &str, text: &str| {
            fs::write(cluster.path(name), text).or_fail(name);
            cluster.path(name).display().to_string()
        };
        let logins = file("logins", &NAMES.map(|name| format!("{name} {SECRET}\n")).concat());
        let key = format!("--jwt_secret_key={}", file("key", KEY));
        let flags = |name: &str, logins_flag: &str| {
            let credential = file(name, &format!("{name} {SECRET}"));
            [format!("--credential={credential}"), format!("--{logins_flag}={logins}"), key.clone()]
        };
        let [marathon_flags, chronos_flags] =
            ["marathon", "chronos"].map(|name| [&flags(name, "http_credentials")[..], api_flags].concat());
        let gateway_flags = flags("gateway", "credentials");
        let realms =
            ["readonly", "readwrite", "frameworks"].map(|realm| format!("--authenticate_http_{realm}"));
        cluster.options().master = [&realms, &gateway_flags[1..], master_flags, api_flags].concat();
        cluster.start_master();
        cluster.start_agent();
        let (marathon, chronos) =
            (Marathon::start(&cluster, &marathon_flags), Chronos::start(&cluster, &chronos_flags));
        let gateway_flags =
            [&gateway_flags[..], &[format!("--chronos=http://{}", chronos.address())]].concat();
        let gateway = Gateway::start_at(gateway.0, gateway.1, &cluster, &marathon, &gateway_flags);
        let teams = TeamCluster { gateway, chronos, marathon, cluster };
        for (who, role, path) in [
            ("ops", "admin", "/"),
            ("marathon", "edit", "/"),
            ("chronos", "edit", "/"),
            ("gateway", "edit", "/"),
            ("anna", "view", "/shop"),
            ("ben", "edit", "/shop"),
        ] {
            teams.change_grants(&json!({"grant": {"who": who, "role": role, "path": path}}));
        }
        teams.change_grants(&json!({"revoke": {"who": "everyone", "path": "/"}}));
        for server in [teams.marathon.address(), teams.chronos.address(), teams.gateway.address()] {
            eventually("the servers have the grants", || {
                (get("anna", server, "/metrics").status == 403).then_some(())
            });
        }
        teams
    }

    pub fn change_grants(&self, change: &Value) {
        let reply = eventually("the master leads", || {
            Some(send("ops", self.cluster.master(), "POST", "/access", change))
                .filter(|reply| reply.status != 503)
        });
        assert!(reply.status < 300, "{change}: {} {}", reply.status, reply.text());
    }
}

/// Addresses for a gateway.
pub fn gateway_addresses() -> ([SocketAddr; 3], TestEnv) {
    let env = TestEnv::new();
    ([0, 1, 2].map(|port| env.socket(port)), env)
}

/// A request with a person's login. Null means no body.
pub fn request<'a>(name: &str, method: &'a str, path: &'a str, body: &Value) -> Request<'a> {
    let request = Request::new(method, path).header("Authorization", login(name, SECRET));
    if body.is_null() {
        request
    } else {
        request.header("Content-Type", "application/json").body(body.to_string())
    }
}

#[track_caller]
pub fn send(name: &str, to: SocketAddr, method: &str, path: &str, body: &Value) -> Reply {
    request(name, method, path, body).send(to).or_fail(format!("{method} {path}"))
}

#[track_caller]
pub fn get(name: &str, to: SocketAddr, path: &str) -> Reply {
    send(name, to, "GET", path, &Value::Null)
}
