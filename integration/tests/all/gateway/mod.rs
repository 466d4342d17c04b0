//! `tepui gateway`: the operators' port with Admin Router's routes, and ingress.

pub mod acme;
mod clients;
mod http2_streams;
mod ingress;
mod operators;
mod traefik;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use integration::client::{Reply, Request, post};
use integration::eventually::default_timeout;
use integration::process::pdeathsig_command;
use integration::test_env::TestEnv;
use integration::third_party::script;
use integration::{Cluster, Gateway, Marathon, OrFail, eventually};
use serde_json::{Value, json};

use crate::dns::NameServer;

/// Name and secret of an operator.
const LOGIN: [&str; 2] = ["ops", "secret"];

/// A cluster whose gateway requires a login.
struct OperatorFixture {
    gateway: Gateway,
    marathon: Marathon,
    _names: NameServer,
    cluster: Cluster,
}

impl OperatorFixture {
    #[track_caller]
    fn start() -> OperatorFixture {
        let cluster = Cluster::start();
        let marathon = Marathon::start(&cluster, &[]);
        let names = NameServer::start(TestEnv::new(), &cluster.master().to_string(), &["--no-external_on"]);
        let logins = cluster.path("logins");
        fs::write(&logins, LOGIN.join(" ") + "\n").or_fail(logins.display());
        let flags = [format!("--credentials={}", logins.display()), format!("--dns={}", names.http())];
        let gateway = Gateway::start(&cluster, &marathon, &flags);
        OperatorFixture { gateway, marathon, _names: names, cluster }
    }

    /// Logs in as scripts for DC/OS do, and returns the token.
    #[track_caller]
    fn log_in(&self) -> String {
        let [user, password] = LOGIN;
        let login = json!({"uid": user, "password": password});
        let reply = post(self.gateway.address(), "/acs/api/v1/auth/login", &login).expect(200).json();
        reply["token"].as_str().or_fail("a token").to_owned()
    }

    /// GET with a token.
    #[track_caller]
    fn get(&self, token: &str, path: &str) -> Reply {
        let request = Request::new("GET", path).header("Authorization", format!("token={token}"));
        request.send(self.gateway.address()).or_fail(path)
    }

    /// Waits until the gateway has a page, such as one of a service that it must learn about.
    #[track_caller]
    fn wait_for(&self, path: &str) {
        let token = self.log_in();
        eventually(path, || (self.get(&token, path).status == 200).then_some(()));
    }
}

/// Starts apps with these labels, and waits until they run. Each responds with its name and the request.
#[track_caller]
fn start_apps(marathon: &Marathon, apps: &[(&str, Value)]) {
    let server = script("python/web_server.py");
    for (id, labels) in apps {
        let app = json!({
            "id": id, "cmd": format!("exec python3 {} $HOST $PORT0", server.display()), "cpus": 0.1, "mem": 64,
            "portDefinitions": [{"port": 0}], "labels": labels,
        });
        post(marathon.address(), "/v2/apps", &app).expect(201);
    }
    apps.iter().for_each(|(id, _)| _ = marathon.wait_running(id, 1));
}

/// The content of a page on a server whose certificate is signed by this authority, or an error.
fn https_get(authority: &Path, host: &str, at: SocketAddr, path: &str) -> Result<String, String> {
    let max_time = default_timeout().as_secs().to_string();
    let mut command = pdeathsig_command("curl");
    command.args(["--silent", "--show-error", "--fail", "--max-time", &max_time, "--cacert"]).arg(authority);
    command.arg("--resolve").arg(format!("{host}:{}:{}", at.port(), at.ip()));
    let output = command.arg(format!("https://{host}:{}{path}", at.port())).output().or_fail("starting curl");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
