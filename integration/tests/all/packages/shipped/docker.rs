//! Docker and an installed server on one virtual machine with pure cgroup v2, systemd and AppArmor. Both run the scenario
//! `integration/docker/machine`, one after the other. Then the host loses tepui's AppArmor profile and its parser.

use std::fs;
use std::path::Path;

use integration::docker::{assert_same_observations, scripts};
use integration::images::busybox;
use integration::machine::{ADDRESSES, Machine, ROUTER_ADDRESS, SHELL_PORT, STEP_TIMEOUT, download_docker};
use integration::{CommandOutput, FreshHost, Network, OrFail, needs};

const REGISTRY_PORT: u16 = 5000;
const DOCKER_PORT: u16 = 2375;
const SCENARIO_SECONDS: u64 = 1200;
/// A profile of the host for the path at which `view.sh` puts a program.
const HOST_PROFILE: &str = "profile host-cat /tmp/cat { /tmp/cat mr, }";
const PARSER: &str = "/sbin/apparmor_parser";
const READ_LABEL: &str = "cat /proc/self/attr/current";
const CONFINED: &str = "tepui-default (enforce)";
const UNCONFINED: &str = "unconfined";

struct Lab {
    machine: Machine,
    /// It runs the registry and both clients, which would be slow under emulation.
    router: FreshHost,
    registry: String,
    _network: Network,
}

#[test]
#[ignore = "needs root, Debian, x86-64"]
fn containers_on_pure_cgroup_v2_with_apparmor_behave_as_under_docker() {
    needs!("qemu-system-x86_64", "mmdebstrap", "umoci", "docker-registry", "skopeo", "nft");
    let compose = download_docker();
    let lab = Lab::boot();

    let theirs = lab.observe_docker(&compose);
    lab.install_server();
    let ours = lab.observe("tepui", "tepui compose");
    assert_same_observations("machine", theirs, &ours);

    lab.check_other_workloads();
    lab.check_permissions();
    lab.lose_the_profile();
}

impl Lab {
    fn boot() -> Lab {
        let network = Network::with_hosts(1);
        let mut router = FreshHost::boot(network.host(0), "router");
        let settings =
            format!("{{version: 0.1, storage: {{inmemory: {{}}}}, http: {{addr: ':{REGISTRY_PORT}'}}}}");
        router.start(&format!(
            "echo \"{settings}\" >registry.yml; docker-registry serve registry.yml >log 2>&1"
        ));
        busybox().write(&router.path("images/busybox"));

        let machine = Machine::boot_with_docker(network.host(0));
        machine.run("grep -w memory /sys/fs/cgroup/cgroup.controllers && systemctl is-active apparmor");
        machine.run(&format!("echo '{HOST_PROFILE}' | {PARSER} --skip-cache --replace"));
        Lab { machine, router, registry: format!("{ROUTER_ADDRESS}:{REGISTRY_PORT}"), _network: network }
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        println!("$ {line}");
        self.machine.wait_for_client(self.router.spawn(line)).expect(0).stdout.trim().to_owned()
    }

    fn observe_docker(&self, compose: &Path) -> CommandOutput {
        let address = format!("tcp://{}:{DOCKER_PORT}", ADDRESSES[0]);
        let flags = format!("--host={address} --tls=false --insecure-registry={}", self.registry);
        self.machine.run(&format!("echo 'DOCKER_OPTS={flags}' >/etc/default/docker; systemctl start docker"));
        let output = self.observe("docker", &format!("env DOCKER_HOST={address} {}", compose.display()));
        self.machine.run("systemctl stop docker.socket docker containerd");
        output
    }

    fn install_server(&self) {
        let printed = self.machine.run(&format!(
            "tepui server --agent --install --ip={} --insecure_registries={} --resources=cpus:4",
            ADDRESSES[0], self.registry
        ));
        let login = printed.lines().map(str::trim).find(|line| line.starts_with("tepui login --join="));
        self.run(login.or_fail(&printed));
        self.run("until tepui status | grep -E '^Agents: +1 of 1 ready'; do sleep 2; done");
    }

    /// Runs the scenario with this Compose command, in a copy of its directory.
    fn observe(&self, side: &str, compose: &str) -> CommandOutput {
        let steps = self.router.spawn(&format!(
            "cp -rT '{}' {side} && cd {side}/machine && COMPOSE='{compose}' HOST={} SHELL_PORT={SHELL_PORT} \
             IMAGES=$HOME/images REGISTRY={} PATIENCE={} ./steps.sh",
            scripts().display(),
            ADDRESSES[0],
            self.registry,
            testkit::timeout(STEP_TIMEOUT).as_secs()
        ));
        steps.wait_within(testkit::timeout_secs(SCENARIO_SECONDS))
    }

    /// Runs a command in a new container.
    #[track_caller]
    fn run_container(&self, flags: &str, command: &str) -> String {
        self.run(&format!("tepui run {flags} {}/busybox {command}", self.registry))
    }

    fn check_other_workloads(&self) {
        self.run("tepui team create shop");
        let view = self.run_container("--role=shop", &format!("{READ_LABEL} /proc/self/uid_map"));
        assert!(view.starts_with(CONFINED) && view.ends_with(" 65536"), "{view}");

        assert_eq!(self.run(&format!("tepui run -- {READ_LABEL}")), UNCONFINED, "a task without an image");
    }

    /// Docker's profile denies all this.
    fn check_permissions(&self) {
        let peer = self.machine.run("sleep 9999 >/dev/null 2>&1 & echo $!");
        self.write_project("tool", "pid: host, cap_add: [SYS_PTRACE, SYS_ADMIN]");
        let script =
            format!("true </proc/{peer}/mem && kill {peer} && mount -t tmpfs tmpfs /tmp && {READ_LABEL}");
        assert_eq!(
            self.run(&format!("tepui compose -f tool.yaml run --rm -T app sh -c '{script}'")),
            CONFINED
        );
    }

    /// Writes NAME.yaml, whose only service `app` has these keys.
    fn write_project(&self, name: &str, keys: &str) {
        let project =
            format!("{{name: {name}, services: {{app: {{image: '{}/busybox', {keys}}}}}}}", self.registry);
        fs::write(self.router.path(&format!("{name}.yaml")), project).or_fail(name);
    }

    /// Starts a service, and returns the label of its command.
    #[track_caller]
    fn start_service(&self, name: &str) -> String {
        self.write_project(name, "command: sleep 9999");
        self.run(&format!("tepui compose -f {name}.yaml up -d --wait"));
        self.label_of_service(name)
    }

    /// The label of a service's command, which `exec` must have too.
    #[track_caller]
    fn label_of_service(&self, name: &str) -> String {
        let labels = self.run(&format!(
            "tepui compose -p {name} exec -T app sh -c '{READ_LABEL} /proc/$(pidof sleep)/attr/current'"
        ));
        let (exec_label, command_label) = labels.split_once('\n').or_fail(&labels);
        assert_eq!(exec_label, command_label);
        command_label.to_owned()
    }

    fn lose_the_profile(&self) {
        assert_eq!(self.start_service("first"), CONFINED);
        self.machine.run("systemctl reload apparmor");
        assert_eq!(self.label_of_service("first"), CONFINED);

        self.machine.run(&format!("aa-teardown; mv {PARSER} /parser"));
        assert_eq!(self.start_service("second"), UNCONFINED, "without a parser");

        self.machine.run(&format!("mv /parser {PARSER}; mv /etc/apparmor.d/abi /abi"));
        assert_eq!(self.run_container("", READ_LABEL), UNCONFINED, "the parser rejects the profile");
        self.machine.run("journalctl -u tepui-server | grep 'failed to load the AppArmor profile'");

        self.machine.run("mv /abi /etc/apparmor.d/abi");
        assert_eq!(self.run_container("", READ_LABEL), CONFINED, "the next start loads the profile");
        for name in ["first", "second"] {
            assert_eq!(self.label_of_service(name), UNCONFINED, "{name} runs on without the profile");
        }
    }
}
