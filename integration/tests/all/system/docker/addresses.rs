//! Service addresses and published ports on three agents, with a firewall and two teams.

use std::collections::BTreeSet;
use std::fs;

use integration::{OrFail, needs};

use super::{Comparison, images};

/// The backend has no health check, opens its port late, and exits at once on SIGTERM.
const SHOP: &str = "services:
  api:
    image: REGISTRY/busybox
    command: [sh, -c, 'sleep 0.3; echo ${VERSION:-1} >/tmp/index.html; exec httpd -f -h /tmp']
    ports: ['3001:80']
    labels: {TEPUI_DRAIN_DELAY: 2, TEPUI_READY_DELAY: 3}
    deploy: {replicas: '${REPLICAS:-2}'}
  web:
    image: REGISTRY/nginx
    volumes: ['./nginx.conf:/etc/nginx/nginx.conf:ro']
    ports: ['3000:80']
    depends_on: [api]
";
const NGINX: &str = "user root; events {} http { server { location / { proxy_pass http://api; } } }";
const OTHER: &str = "services:
  web:
    image: REGISTRY/busybox
    command: [sh, -c, 'echo other >/tmp/index.html; exec httpd -f -h /tmp']
    ports: ['3000:80', '80:80', '127.0.0.1:3002:80']
";
/// As ufw with the documented ports.
const FIREWALL: &str = "iptables -A INPUT -i lo -j ACCEPT
    iptables -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
    iptables -A INPUT -p tcp -m multiport --dports 5051,31000:32000 -j ACCEPT
    iptables -A INPUT -p udp --dport 4789 -j ACCEPT
    iptables -P INPUT DROP; iptables -P FORWARD DROP";

impl Comparison {
    fn request(&self, host: usize, port: u16) -> String {
        format!("curl -sSf -m {} {}:{port}", testkit::timeout_secs(10).as_secs(), self.hosts[host].network.ip)
    }

    #[track_caller]
    fn wait_on_all_hosts(&self, port: u16, page: &str) {
        for host in 0..self.hosts.len() {
            self.site.wait_for(&format!("{} -m 1", self.request(host, port)), |output| {
                output.stdout.trim() == page
            });
        }
    }

    fn open_the_firewall_as_advised(&self, advice: &str) {
        self.site.wait_for(&self.request(0, 3000), |output| output.code == 0);
        self.site.user.try_run(&format!("{} -m 1", self.request(2, 3000))).expect(28);
        self.hosts[2].run(advice.split('`').find(|part| part.starts_with("iptables ")).or_fail(advice));
        self.wait_on_all_hosts(3000, "1");
        self.wait_on_all_hosts(3001, "1");
    }

    fn update_under_load(&self) {
        let user = &self.site.user;
        let requests: Vec<String> =
            (0..3).flat_map(|host| [3000, 3001].map(|port| self.request(host, port))).collect();
        let load =
            user.spawn(&format!("until [ -e updated ]; do {}; sleep 0.02; done 2>&1", requests.join("; ")));
        user.run("VERSION=2 tepui apply -f shop.yaml -p acme/shop && touch updated");
        let answers = load.wait_within(testkit::timeout_secs(60)).stdout;
        assert_eq!(answers.lines().collect::<BTreeSet<_>>(), ["1", "2"].into());
    }

    /// The host of the remaining instance stops using its relay. That takes milliseconds, so the requests are dense.
    fn scale_down_under_load(&self) {
        let user = &self.site.user;
        let loads = [0, 1, 2].map(|host| {
            let requests = format!("{}/?[1-50]", self.request(host, 3001));
            user.spawn(&format!("until [ -e scaled ]; do {requests}; done 2>&1"))
        });
        user.run("VERSION=2 REPLICAS=1 tepui apply -f shop.yaml -p acme/shop && touch scaled");
        for load in loads {
            let answers = load.wait_within(testkit::timeout_secs(60)).stdout;
            assert_eq!(answers.lines().collect::<BTreeSet<_>>(), ["2"].into());
        }
    }

    fn keep_teams_apart(&self) {
        let user = &self.site.user;
        let refused = user.try_run("tepui apply -f other.yaml -p bank/other --strict");
        assert!(refused.code != 0 && refused.stderr.contains("port 3000 is taken"), "{}", refused.stderr);
        let output = user.try_run("tepui apply -f other.yaml -p bank/other").expect(0);
        for expected in ["substitute is 13000", "not published"] {
            assert!(output.stderr.contains(expected), "{}", output.stderr);
        }
        let shared = "port 80 reaches it for host names without a route; all names at port 10080";
        assert!(output.stdout.contains(shared), "{}", output.stdout);
        self.site.wait_for(&self.request(1, 13_000), |output| output.stdout == "other\n");
        self.site.wait_for(&self.request(0, 80), |output| output.stdout == "other\n");
        self.wait_on_all_hosts(3000, "2");
        for (port, reason) in
            [("3000", "port:3000 is taken"), ("22", "reserved port"), ("127.0.0.1:4000", "own host")]
        {
            let app = serde_json::json!({
                "id": "/bank/raw", "cmd": "true", "networks": [{"mode": "container", "name": "bank"}],
                "container": {
                    "docker": {"image": format!("{}/busybox", self.registry)},
                    "portMappings": [{"containerPort": 80, "labels": {"tepui.publish": port}}],
                },
            });
            let error = user.try_run(&format!("echo '{app}' | tepui app create -")).stderr;
            assert!(error.contains(reason), "{error}");
        }

        let look_up = |name: &str| {
            user.run(&format!("tepui exec acme/shop/web nslookup -type=a {name} | sed -n 's/^Address: //p'"))
        };
        let address = look_up("api");
        let instances = look_up("tasks.api");
        assert!(instances.lines().count() == 2 && !instances.contains(&address), "{instances}");
        for target in instances.lines().chain([address.as_str(), "api"]) {
            let fetch =
                |from: &str, seconds: u32| format!("tepui exec {from} timeout {seconds} wget -qO- {target}");
            assert_eq!(user.run(&fetch("acme/shop/web", 30)), "2");
            assert_eq!(user.try_run(&fetch("bank/other/web", 1)).stdout, "");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn rolling_update_fails_no_request_and_teams_keep_their_addresses_and_ports() {
    needs!("nginx");
    let cluster = Comparison::start(3, &[("nginx", images::nginx())]);
    let Comparison { site, registry, hosts } = &cluster;
    for (name, content) in [("shop.yaml", SHOP), ("nginx.conf", NGINX), ("other.yaml", OTHER)] {
        fs::write(site.user.path(name), content.replace("REGISTRY", registry)).or_fail(name);
    }
    for image in ["busybox", "nginx"] {
        site.user.run(&format!(
            "skopeo copy -q --dest-tls-verify=false oci:images/{image} docker://{registry}/{image}"
        ));
    }
    for team in ["acme", "bank"] {
        site.user.run(&format!("tepui team create {team} --members={team}-dev --quota=cpus:2,mem:2GiB"));
    }
    hosts[2].run(FIREWALL);
    let advice = site.user.try_run("tepui apply -f shop.yaml -p acme/shop").expect(0).stderr;
    cluster.open_the_firewall_as_advised(&advice);
    cluster.update_under_load();
    cluster.keep_teams_apart();
    cluster.scale_down_under_load();

    hosts[1].run("iptables -A INPUT -p tcp --dport 3000 -j DROP");
    site.wait_for(&format!("{} -m 1", cluster.request(1, 3000)), |output| output.code != 0);
    site.user.run("tepui delete -p acme/shop");
    site.wait_for("tepui apply -f other.yaml -p bank/other", |output| {
        output.stderr.contains("3000 is free now")
    });
    site.user.run("tepui compose -f other.yaml -p bank/other up -d --force-recreate web");
    site.wait_for(&cluster.request(0, 3000), |output| output.stdout == "other\n");
    site.user.run("tepui delete -p bank/other");
    for host in hosts {
        integration::eventually("the rules are gone", || {
            (!host.run("nft list tables").contains("published")).then_some(())
        });
    }
}
