//! The README as a new user follows it: the package on a host behind NAT, and a laptop with an unprivileged account that
//! the host doesn't have. The cluster then goes through restarts of its services and a power failure.
//!
//! The machine has two addresses, and plays both the README's server and its agent.

use std::thread;
use std::time::{Duration, Instant};

use integration::docs::{Page, matches, repository};
use integration::images::busybox;
use integration::machine::{ADDRESSES, Forward, Machine, ROUTER_ADDRESS, STEP_TIMEOUT};
use integration::{CommandOutput, FreshHost, Network, OrFail, Registry, needs};
use serde_json::json;

/// The router's name, which only the laptop knows.
const PUBLIC_NAME: &str = "cluster.example";
const GATEWAY: Forward = Forward { public: 18000, private: 8000 };
const INGRESS: Forward = Forward { public: 80, private: 80 };
const REGISTRY_PORT: u16 = 5000;
/// Each request takes processor time from the emulated machine.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const COUNT_DEVICES: &str = "ls /sys/class/net | wc -l";
const SHOP_PAGE: &str = "Our products: tea, coffee";

struct Trial {
    readme: Page,
    laptop: FreshHost,
    machine: Machine,
    start: Instant,
    _registry: Registry,
    _network: Network,
}

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn the_readme_works_through_nat_and_its_cluster_survives_a_power_failure() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci", "docker-registry", "skopeo", "curl", "nft");
    let mut trial = Trial::start();
    let devices = trial.as_root(COUNT_DEVICES);
    trial.start_cluster();
    trial.run_examples();
    trial.create_database();
    trial.restart_services();
    trial.cut_power();
    trial.delete_workloads();
    trial.as_root("systemctl stop tepui-agent");
    trial.as_root(&format!("until [ $({COUNT_DEVICES}) = {devices} ]; do sleep 1; done"));
    trial.run_tasks_on_the_server();
}

impl Trial {
    fn start() -> Trial {
        let start = Instant::now();
        let network = Network::with_hosts(2);
        let router = network.host(0);
        let registry = Registry::start();
        registry.push("busybox", &busybox());
        router.shell(&format!(
            "nft 'add table ip hub; add chain ip hub output {{ type nat hook output priority 0; }}; \
             add rule ip hub output ip daddr 127.0.0.1 tcp dport {REGISTRY_PORT} dnat to {}'",
            registry.address()
        ));
        let laptop = FreshHost::boot(network.host(1), "laptop");
        laptop.run(&format!("echo {} {PUBLIC_NAME} >>/etc/hosts", router.ip));
        laptop.run(&format!("cp -r '{}' .", repository().join("examples").display()));
        Trial {
            readme: Page::read(&repository().join("README.md")),
            laptop: laptop.with_account("anna"),
            machine: Machine::boot(router, &[GATEWAY, INGRESS]),
            start,
            _registry: registry,
            _network: network,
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
        self.laptop.spawn(&format!("exec 2>&1; {line}")).wait_within(testkit::timeout(STEP_TIMEOUT))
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
            let output = self.try_on_laptop(line);
            if output.code == 0 && matches(&expected, &output.stdout) {
                return;
            }
            assert!(Instant::now() < deadline, "{line}: expected {expected:?}, got:\n{}", output.stdout);
            thread::park_timeout(RETRY_INTERVAL);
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
        self.as_root("grep -w memory /sys/fs/cgroup/cgroup.controllers && ! id anna");
        // Debian's packages were only unpacked, so dpkg doesn't know them. Without its path, busybox's dpkg would run.
        self.as_root("/usr/bin/dpkg --force-depends --force-unsafe-io --install /packages/tepui_*.deb");
        // The test's registry stands in for Docker Hub.
        self.as_root(&format!(
            "printf 'TEPUI_%s={ROUTER_ADDRESS}:{REGISTRY_PORT}\\n' DOCKER_REGISTRY INSECURE_REGISTRIES | \
             tee /etc/default/tepui-agent /etc/default/tepui-server"
        ));
        let printed = self.as_root(&self.setup_command("tepui server", ""));
        self.as_root(&format!("{} --ip={}", self.setup_command("tepui agent", &printed), ADDRESSES[1]));
        let login = self.setup_command("tepui login", &printed);
        self.on_laptop(&format!("{login} --server={PUBLIC_NAME}:{}", GATEWAY.public));
        self.wait_until_healthy();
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

    /// An app with a fixed address in an overlay network. Each start adds a line to its persistent volume.
    fn create_database(&self) {
        let app = json!({
            "id": "db", "cpus": 0.1, "mem": 32, "cmd": "echo start >>data/index.html; exec httpd -f -h data",
            "networks": [{"mode": "container", "name": "lan", "labels": {"ipAddress": "10.1.0.50"}}],
            "container": {
                "docker": {"image": "busybox"},
                "portMappings": [{"containerPort": 80}],
                "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}],
            },
            "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "db.example", "TEPUI_DRAIN_DELAY": "0"},
        });
        self.on_laptop("tepui network create lan --subnet=10.1.0.0/24");
        self.on_laptop(&format!("echo '{app}' | tepui app create --no-wait -"));
        self.wait_for_page("db.example", "start");
    }

    fn restart_services(&self) {
        self.as_root("systemctl restart tepui-server tepui-agent");
        self.wait_until_healthy();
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
        self.as_root(&format!("until [ $({COUNT_DEVICES}) = {devices} ]; do sleep 1; done"));
    }

    fn delete_workloads(&self) {
        self.on_laptop("tepui app list | awk '/^\\// {print $1}' | xargs -n 1 tepui app delete --no-wait");
        self.wait_for("tepui ps >tasks && ! grep TASK_ tasks", "");
        self.wait_for("tepui volume list | grep db#data#", "... trashed ...");
        self.wait_for("tepui reservation list --json >reserved && ! grep cpus reserved", "");
    }

    /// The README's form for a single machine. Its tasks also survive a restart of the service.
    fn run_tasks_on_the_server(&self) {
        self.on_laptop(&format!("tepui agents remove {} --force", ADDRESSES[1]));
        self.as_root("tepui server --agent --install");
        self.wait_until_healthy();
        self.on_laptop("tepui run -d --name=steady busybox sleep 3600");
        self.as_root("systemctl restart tepui-server");
        self.wait_until_healthy();
        self.wait_for("tepui exec steady -- echo alive", "alive");
    }
}
