//! The README as a new user follows it: the package on a host behind NAT, and a laptop with an unprivileged account that
//! the host doesn't have. The host has systemd-resolved, and ufw with the manual's rules. The cluster then goes through a
//! package upgrade, a power failure and a failed change of its flags, and is uninstalled.
//!
//! The machine has two addresses, and plays both the README's server and its agent. The agent runs from /usr/local/bin, as
//! after a download. `server::remote` tests the download itself, which would take minutes under emulation.

use std::thread;
use std::time::{Duration, Instant};

use integration::docs::{Page, matches, repository};
use integration::images::busybox;
use integration::machine::{
    ADDRESSES, Forward, IPV6_ADDRESS, Machine, ROUTER_ADDRESS, STEP_TIMEOUT, download,
};
use integration::{CommandOutput, FreshHost, Network, OrFail, Registry, needs};
use serde_json::json;

use super::stock_host::{assert_only_public_ports_answer, assert_state, enable_firewall, kernel_state};
use crate::server::resolver::start_resolver;
use crate::server::traffic::{Https, Traffic};

/// The router's name, which only the laptop knows.
const PUBLIC_NAME: &str = "cluster.example";
const GATEWAY: Forward = Forward { public: 18000, private: 8000 };
const INGRESS: Forward = Forward { public: 80, private: 80 };
const REGISTRY_PORT: u16 = 5000;
/// Shortest and longest pause between two requests, each of which takes processor time from the emulated machine.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(6);
const COUNT_DEVICES: &str = "ls /sys/class/net | wc -l";
/// Debian's packages were only unpacked, so dpkg doesn't know them. Without its path, busybox's dpkg would run.
const INSTALL_PACKAGE: &str = "/usr/bin/dpkg --force-depends --force-unsafe-io --install";
/// Stands in for a download. With a copy, QEMU would translate the same code twice.
const LINK_BINARY: &str = "mkdir -p /usr/local/bin && ln -f /usr/bin/tepui /usr/local/bin/tepui";
/// Each start adds a line to the page. `/cgi-bin/events` is an endless event stream.
const DATABASE: &str = r##"echo start >>data/index.html; mkdir -p data/cgi-bin; f=data/cgi-bin/events
printf "#!/bin/sh\necho Content-Type: text/event-stream; echo; while echo data: x; do sleep 2; done" >$f
chmod +x $f; exec httpd -f -h data"##;
const NEEDRESTART_RULE: &str = "/etc/needrestart/conf.d/tepui-install.conf";
const SHOP_PAGE: &str = "Our products: tea, coffee";

struct Trial {
    readme: Page,
    laptop: FreshHost,
    machine: Machine,
    start: Instant,
    _registry: Registry,
    network: Network,
}

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn the_readme_works_through_nat_and_its_cluster_survives_a_power_failure() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci", "docker-registry", "skopeo", "curl", "nft", "jq");
    let mut trial = Trial::start();
    let devices = trial.as_root(COUNT_DEVICES);
    enable_firewall(&trial.machine);
    let before = kernel_state(&trial.machine);
    trial.start_cluster();
    trial.run_examples();
    trial.on_laptop("tepui network create lan --subnet=10.1.0.0/24");
    trial.create_database();
    trial.check_host();
    trial.upgrade_package();
    trial.cut_power();
    trial.check_host();
    trial.delete_workloads();
    trial.as_root("systemctl stop tepui-agent");
    trial.as_root(&format!("until [ $({COUNT_DEVICES}) = {devices} ]; do sleep 1; done"));
    trial.run_tasks_on_the_server();
    trial.fail_installation();
    trial.uninstall(&before);
    trial.power_off();
}

impl Trial {
    fn start() -> Trial {
        let start = Instant::now();
        download();
        let network = Network::with_hosts(3);
        let router = network.host(0);
        let registry = Registry::start();
        registry.push("busybox", &busybox());
        router.shell(&format!(
            "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet; \
             nft 'add table ip hub; add chain ip hub registry {{ type nat hook prerouting priority 0; }}; \
             add rule ip hub registry tcp dport {REGISTRY_PORT} dnat to {}'",
            registry.address()
        ));
        start_resolver();
        network.host(2).shell(&format!("ip route add default via {}", router.ip));
        let laptop = FreshHost::boot(network.host(1), "laptop");
        laptop.run(&format!("echo {} {PUBLIC_NAME} >>/etc/hosts", router.ip));
        laptop.run(&format!("cp -r '{}' .", repository().join("examples").display()));
        Trial {
            readme: Page::read(&repository().join("README.md")),
            laptop: laptop.with_account("anna"),
            machine: Machine::boot(router, &[GATEWAY, INGRESS]),
            start,
            _registry: registry,
            network,
        }
    }

    #[track_caller]
    fn as_root(&self, line: &str) -> String {
        println!("{:>4} s  # {line}", self.start.elapsed().as_secs());
        self.machine.run(line)
    }

    #[track_caller]
    fn try_on_laptop(&self, line: &str) -> CommandOutput {
        println!("{:>4} s  $ {line}", self.start.elapsed().as_secs());
        self.machine.wait_for_client(self.laptop.spawn(&format!("exec 2>&1; {line}")))
    }

    #[track_caller]
    fn on_laptop(&self, line: &str) -> String {
        self.try_on_laptop(line).expect(0).stdout
    }

    /// Repeats a command on the laptop until it succeeds with this output, in which `...` is a wildcard.
    #[track_caller]
    fn wait_for(&self, line: &str, expected: &str) {
        let expected: Vec<String> = expected.lines().map(str::to_owned).collect();
        let deadline = Instant::now() + testkit::timeout(STEP_TIMEOUT);
        loop {
            let attempt = Instant::now();
            let output = self.try_on_laptop(line);
            if output.code == 0 && matches(&expected, &output.stdout) {
                return;
            }
            assert!(Instant::now() < deadline, "{line}: expected {expected:?}, got:\n{}", output.stdout);
            thread::park_timeout((2 * attempt.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE));
        }
    }

    #[track_caller]
    fn wait_for_page(&self, host: &str, expected: &str) {
        self.wait_for(&format!("curl -sS -m 30 -H 'Host: {host}' http://{PUBLIC_NAME}/"), expected);
    }

    #[track_caller]
    fn wait_until_healthy(&self) {
        self.wait_for("tepui status", "...\nAgents: 1 of 1 ready\n...");
    }

    /// The README's first line that starts with this command, with the token that the server has printed for it.
    #[track_caller]
    fn setup_command(&self, command: &str, printed: &str) -> String {
        let line = self.readme.text.lines().find(|line| line.starts_with(command));
        let line = line.or_fail(format!("`{command}` in the README"));
        let line = line.split_once('#').map_or(line, |(line, _comment)| line).trim();
        let token = printed
            .split_once(&format!("{command} --join="))
            .and_then(|(_, rest)| rest.split_whitespace().next());
        line.replace("TOKEN", token.unwrap_or_default())
    }

    fn start_cluster(&self) {
        self.as_root("grep -w memory /sys/fs/cgroup/cgroup.controllers && ! id anna && ! grep -E '^(overlay|bridge|veth|vxlan) ' /proc/modules");
        self.as_root("mkdir /etc/tepui/server && echo 5secs >/etc/tepui/server/ingress_drain_timeout");
        // The test's registry stands in for Docker Hub.
        self.as_root(&format!(
            "printf 'TEPUI_%s={ROUTER_ADDRESS}:{REGISTRY_PORT}\\n' DOCKER_REGISTRY INSECURE_REGISTRIES | \
             tee /etc/default/tepui-agent /etc/default/tepui-server"
        ));
        let printed = self.as_root(&self.setup_command("tepui server", ""));
        self.join_agent(&printed);
        let login = self.setup_command("tepui login", &printed);
        self.on_laptop(&format!("{login} --server={PUBLIC_NAME}:{}", GATEWAY.public));
        self.wait_until_healthy();
    }

    fn join_agent(&self, printed: &str) {
        self.as_root(LINK_BINARY);
        self.as_root(&format!(
            "/usr/local/bin/{} --ip={}",
            self.setup_command("tepui agent", printed),
            ADDRESSES[1]
        ));
        let program = self.as_root("readlink /proc/$(systemctl show --value -p MainPID tepui-agent)/exe");
        assert_eq!(program, "/usr/local/bin/tepui");
        // The installation returns once the agent has registered.
        self.as_root("tepui status | grep -E '^Agents: +[01] of 1 ready'");
    }

    /// Runs all terminals that the README shows, and compares their output.
    fn run_examples(&self) {
        for block in self.readme.blocks.iter().filter(|block| !block.is_hidden && block.runs()) {
            for step in &block.steps {
                let line = step.command.replace(ADDRESSES[0], PUBLIC_NAME);
                if block.retries() {
                    self.wait_for(&line, &step.expected.join("\n"));
                } else {
                    let output = self.on_laptop(&line);
                    // A slow start adds notes about its progress.
                    let lines = output.split_inclusive('\n').filter(|line| !line.starts_with("tepui: "));
                    let output: String = lines.collect();
                    assert!(matches(&step.expected, &output), "README.md:{}: got:\n{output}", step.line);
                }
            }
        }
        self.wait_for_page("shop.example", SHOP_PAGE);
    }

    /// An app with a fixed address in an overlay network, and a persistent volume.
    fn create_database(&self) {
        let app = json!({
            "id": "db", "cpus": 0.1, "mem": 32, "cmd": DATABASE,
            "networks": [{"mode": "container", "name": "lan", "labels": {"ipAddress": "10.1.0.50"}}],
            "container": {
                "docker": {"image": "busybox"},
                "portMappings": [{"containerPort": 80}],
                "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}],
            },
            "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "db.example", "TEPUI_DRAIN_DELAY": "0"},
        });
        self.on_laptop(&format!("printf %s '{app}' | tepui app create --no-wait -"));
        self.wait_for_page("db.example", "start");
    }

    /// Checks the firewall, IPv6, outside names, and the result of the agent's host check.
    fn check_host(&self) {
        assert_only_public_ports_answer(&self.machine, &self.network.host(2));
        assert_eq!(self.request(&format!("[{IPV6_ADDRESS}]"), "shop.example").send().text, SHOP_PAGE);
        self.wait_for("tepui exec db -- nslookup -type=a outside.example. | grep -c 192.0.2.7", "1");
        self.wait_for(
            "tepui status --json | jq -c '[.problems[] | select(.subject.type != \"cluster\")]'",
            "[]",
        );
        self.as_root("! journalctl -b -p warning -u 'tepui-*' | grep overlayfs");
    }

    fn request(&self, address: &str, host: &str) -> Https {
        Https::get(&self.laptop, &format!("http://{address}/")).with("--header", &format!("Host: {host}"))
    }

    fn start_traffic(&self) -> Traffic {
        Traffic::start_with_interval(self.request(ADDRESSES[0], "db.example"), "start", MIN_PAUSE)
    }

    /// No request fails, although an event stream never ends.
    fn upgrade_package(&self) {
        let processes = || self.as_root("systemctl show --value -p MainPID tepui-server tepui-agent");
        let before = processes();
        let stream =
            self.laptop.spawn(&format!("curl -sN -H 'Host: db.example' http://{PUBLIC_NAME}/cgi-bin/events"));
        self.machine.wait_until("an event", || stream.stdout().contains("data: x"));
        let traffic = self.start_traffic();
        self.as_root(&format!("{INSTALL_PACKAGE} /packages/tepui_2_*.deb"));
        self.wait_until_healthy();
        traffic.assert_none_failed();
        assert!(processes().split_whitespace().zip(before.split_whitespace()).all(|(new, old)| new != old));
        self.as_root("journalctl -p warning -u tepui-server | grep 'did not finish'");
        self.as_root(LINK_BINARY);
        self.wait_for_page("db.example", "start");
    }

    /// The services start at boot, and all apps return with their data and without stale network devices.
    fn cut_power(&mut self) {
        let devices = self.as_root(COUNT_DEVICES);
        self.machine.power_cycle();
        self.wait_for_page("db.example", "start\nstart");
        self.wait_for_page("shop.example", SHOP_PAGE);
        self.wait_until_healthy();
        self.wait_for("tepui volume list | grep -c db#data#", "1");
        // The first count may include the devices of a host check.
        self.as_root(&format!("until [ $({COUNT_DEVICES}) -le {devices} ]; do sleep 1; done"));
    }

    fn delete_workloads(&self) {
        self.on_laptop("tepui app list | awk '/^\\// {print $1}' | xargs -n 1 tepui app delete --no-wait");
        self.wait_for("tepui ps >tasks && ! grep TASK_ tasks", "");
        self.wait_for("tepui volume list | grep db#data#", "... trashed ...");
        self.wait_for("tepui reservation list --json >reserved && ! grep cpus reserved", "");
    }

    /// The README's form for a single machine.
    fn run_tasks_on_the_server(&self) {
        self.on_laptop(&format!("tepui agents remove {} --force", ADDRESSES[1]));
        self.on_laptop("tepui volume forget /shop/data");
        self.as_root("HTTPS_PROXY=http://proxy.example NO_PROXY=10.0.0.0/8 tepui server --agent --install");
        self.as_root("grep -c proxy.example /proc/$(systemctl show --value -p MainPID tepui-server)/environ");
        self.wait_until_healthy();
        self.create_database();
        assert_eq!(self.as_root("tepui exec db -- sh -c 'ulimit -c'"), "0");
    }

    /// Only the service finds this mistake, after it has stored the new port in the cluster.
    fn fail_installation(&self) {
        let traffic = self.start_traffic();
        let error = self.as_root("! tepui server --install --gateway_port=8001 --certificates=/missing");
        assert!(error.contains("former settings again") && error.contains("/missing"), "{error}");
        self.wait_until_healthy();
        traffic.assert_none_failed();
        self.wait_for_page("db.example", "start");
    }

    fn uninstall(&self, before: &str) {
        self.as_root(&format!("grep tepui-tasks {NEEDRESTART_RULE}"));
        let output = self.as_root(&format!("tepui uninstall && test ! -e {NEEDRESTART_RULE}"));
        assert!(output.contains("/var/lib/tepui/server"), "{output}");
        assert_state(&self.machine, before);
        self.as_root("! grep -sE 'tepui|httpd' /proc/*/comm && ! ls -R /run/tepui");
        self.as_root("grep -r start /var/lib/tepui/server/agent/volumes");
        self.as_root("tepui uninstall --purge && ! ls -R /var/lib/tepui");
    }

    /// A step fails with the true cause if the machine exits.
    fn power_off(&self) {
        let error = self.machine.try_run("busybox poweroff -f").err().or_fail("an error").to_string();
        assert!(error.contains("the virtual machine has exited") && error.contains("Power down"), "{error}");
    }
}
