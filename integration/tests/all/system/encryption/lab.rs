//! A server and two agents with a stack that sends each kind of traffic between them.

use std::fs;

use integration::images::busybox;
use integration::process::TestCommand;
use integration::{FreshHost, OrFail, eventually, needs};

use super::super::whole_system::RECORD_PID;
use crate::server::site::{Site, Size, start_first_server};

pub const KINDS: [&str; 5] = ["overlay", "service", "vip", "published", "ingress"];
/// Strict, as on Red Hat. Sending to a VIP needs a route that covers it.
const HOST_SETTINGS: &str =
    "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; ip route replace default dev eth0";

pub struct Lab {
    pub server: FreshHost,
    /// Runs `web`.
    pub backend: FreshHost,
    /// Runs `client`.
    pub frontend: FreshHost,
    pub site: Site,
    /// The address of an instance of `web` in the overlay network.
    pub instance: String,
}

pub fn agent_line(site: &Site, command: &str) -> String {
    format!(
        "{RECORD_PID} {command} --hostname=$(hostname) --local_image_dirs={}",
        site.user.path("").display()
    )
}

impl Lab {
    pub fn start() -> Lab {
        needs!("wg", "tcpdump", "python3");
        let site = Site::new();
        let [mut server, mut backend, mut frontend] = [1, 2, 3].map(|number| site.host(number));
        for host in [&mut server, &mut backend, &mut frontend] {
            host.run(HOST_SETTINGS);
            host.start_wireguard();
        }
        let printed = start_first_server(&mut server, &format!("{RECORD_PID} tepui server"));
        site.user.run(&printed.login);
        backend.start(&agent_line(&site, &printed.agent));
        frontend.start(&agent_line(&site, &printed.agent));
        busybox().write(&site.user.path("image"));
        fs::write(site.user.path("compose.yaml"), include_str!("compose.yaml")).or_fail("compose.yaml");
        site.wait_until_healthy(Size { servers: 1, agents: 2 });
        site.user.run("IMAGE=oci:$HOME/image tepui apply");
        let instance = site.user.run("tepui compose -p lab exec -T web hostname -i");
        let lab = Lab { server, backend, frontend, site, instance };
        lab.wait_for_traffic();
        lab
    }

    pub fn in_client(script: &str) -> String {
        format!("tepui exec lab/client -- sh -ec '{script}'")
    }

    /// The user's command for one request of each kind to this path. Each has a marker in its query.
    pub fn requests(&self, path: &str) -> String {
        let inside = format!(
            "get() {{ wget -qO /dev/null http://$1/{path}?marker-$2; }}; get {} overlay; get web service; get 11.0.9.1 vip",
            self.instance
        );
        format!(
            "timeout 50 {} && curl -fsSm 50 -o /dev/null {}:8081/{path}?marker-published \
             && curl -fsSm 50 -o /dev/null -H 'Host: web.example' {}/{path}?marker-ingress",
            Lab::in_client(&inside),
            self.frontend.network.ip,
            self.server.network.ip
        )
    }

    pub fn wait_for_traffic(&self) {
        self.site.wait_for(&self.requests(""), |output| output.code == 0);
    }

    /// The kinds of traffic whose marker crosses the wire of the backend's host in clear.
    pub fn readable_kinds(&self) -> Vec<&'static str> {
        let capture = Capture::start(&self.site, &self.backend);
        self.site.user.run(&self.requests(""));
        let text = capture.finish();
        KINDS.into_iter().filter(|kind| text.contains(&format!("marker-{kind}"))).collect()
    }

    pub fn tasks(&self) -> String {
        let list = self
            .site
            .api(&self.server, "/marathon/v2/tasks")
            .with("--header", "Accept: application/json")
            .send();
        let list: serde_json::Value = serde_json::from_str(&list.text).or_fail("the tasks");
        list["tasks"].as_array().or_fail("the tasks").iter().map(|task| task["id"].to_string()).collect()
    }
}

/// The packets on the wire of a host.
pub struct Capture<'a> {
    site: &'a Site,
    host: &'a FreshHost,
    tcpdump: TestCommand,
}

impl<'a> Capture<'a> {
    pub fn start(site: &'a Site, host: &'a FreshHost) -> Capture<'a> {
        let tcpdump = host
            .spawn("echo $$ >tcpdump.pid; exec tcpdump -Z root --immediate-mode -s 400 -B 16000 -lnAi eth0");
        eventually("tcpdump listens", || tcpdump.stderr().contains("listening on").then_some(()));
        Capture { site, host, tcpdump }
    }

    pub fn finish(self) -> String {
        eventually("the capture has caught up", || {
            self.site.user.run(&format!("bash -c 'echo last-packet >/dev/udp/{}/9'", self.host.network.ip));
            self.tcpdump.stdout().contains("last-packet").then_some(())
        });
        self.host.run("kill $(cat tcpdump.pid)");
        self.tcpdump.wait().stdout
    }
}
