//! The hosts of a documentation page: separate namespaces, one network, and a registry in place of Docker Hub.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

use crate::cluster::binary;
use crate::docker::Docker;
use crate::images::{busybox, target_dir};
use crate::leftovers::Scope;
use crate::process::{check_output, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{Host, OrFail, eventually, fresh_host};

use super::page::Page;
use super::shell::Shell;
use super::stand_ins::{STAND_INS, StandIn};
use super::{COMMAND_TIMEOUT, repository};

/// Address of the registry in place of Docker Hub.
const HUB: &str = "127.0.0.1:5999";
/// The registry's name as pages show it. Only at Docker Hub do short names stand for `library/…`.
const DOCKER_HUB: &str = "registry-1.docker.io/library";
/// The ACME directory that pages show, and that of the transcript `acme-server`.
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const PEBBLE: &str = "https://127.0.0.1:14000/dir";
/// The cgroup of `tepui dev` as pages show it.
const DEV_CGROUP: &str = "tepui-dev-5051";

/// Follows [`fresh_host::SETUP`]: gives the first host its addresses and a registry, and then becomes a shell.
const SHELL: &str = r#"layout=$3
if [ -n "$layout" ]; then
    ip link set lo up
    for n in 1 2 3 4; do ip address add "10.0.0.$n/24" dev lo; done
    # A typical host has a default route. No rule selects this table, so packets still have no way out.
    ip route add default dev lo table 100
    docker-registry serve "$dir/hub.yml" >"$dir/hub.log" 2>&1 &
    until : <>/dev/tcp/127.0.0.1/5999; do sleep 0.05; done 2>/dev/null
    skopeo copy --quiet --dest-tls-verify=false "oci:$layout:latest" "docker://127.0.0.1:5999/busybox"
fi
if [ -n "$4" ]; then
    mkdir -p /run/bin /run/systemd/system
    echo "$4" >/run/bin/systemctl
    chmod +x /run/bin/systemctl
    # --install would copy a binary that is in a build directory, and mention proxy variables.
    mkdir "$dir"/bin.{upper,work}
    mount -t overlay overlay -o "lowerdir=/usr/bin,upperdir=$dir/bin.upper,workdir=$dir/bin.work" /usr/bin
    install "$(type -P tepui)" /usr/bin/tepui
    ln -s /usr/bin/tepui /run/bin
    unset {HTTP,HTTPS,ALL,NO}_PROXY {http,https,all,no}_proxy
    PATH=/run/bin:$PATH
fi
cd "$dir/home"
export HOME=$dir/home
unset TEPUI_CONTEXT
touch "$dir/ready"
# Without a terminal, a job that exited before a plain `wait` stays listed, and makes %NAME ambiguous after a restart.
wait() { if [ $# -gt 0 ]; then builtin wait "$@"; else builtin wait; jobs >/dev/null; fi; }
export -f wait
exec bash --noprofile --norc -m
"#;

/// Stands in for systemd on pages that use `--install`: it starts or restarts the command of a unit.
const SYSTEMCTL: &str = r#"#!/bin/sh
export JOURNAL_STREAM=0:0
case $1 in
restart)
    pid=$(cat "/run/$2.pid" 2>/dev/null) && kill "$pid" && while kill -0 "$pid"; do sleep 0.1; done 2>/dev/null
    setsid sh -c "exec $(sed -n 's/^ExecStart=//p' "/etc/systemd/system/$2")" </dev/null >>~/service.log 2>&1 &
    echo $! >"/run/$2.pid" ;;
show) [ ! -e "/run/$3.pid" ] || echo "MainPID=$(cat "/run/$3.pid")" ;;
esac
"#;

/// All hosts of one page.
pub(super) struct Hosts {
    env: TestEnv,
    /// The process of the first host. The others share its network.
    first: Option<u32>,
    hosts: Vec<String>,
    /// Whether `tepui dev` starts a ZooKeeper server, which takes seconds of processor time.
    has_ensemble: bool,
    has_systemd: bool,
    has_docker: bool,
    /// Runs in the hosts' network, from the start of the first host.
    docker: Option<Docker>,
    stand_ins: Vec<StandIn>,
}

impl Hosts {
    pub(super) fn new(page: &Page) -> Hosts {
        let env = TestEnv::new();
        busybox().write(&env.dir().join("layout"));
        let steps = || page.blocks.iter().flat_map(|block| &block.steps);
        let runs = |text: &str| steps().any(|step| step.command.contains(text));
        // The gateway has a flag of the same name.
        let has_ensemble = runs("tepui ensemble") || runs("tepui gateway");
        let has_systemd = runs(" --install");
        let has_docker = runs("docker compose up");
        let is_named = |image: &StandIn| steps().any(|step| image.is_named_in(&step.command));
        let stand_ins = STAND_INS.into_iter().filter(is_named).collect();
        Hosts {
            env,
            first: None,
            hosts: Vec::new(),
            has_ensemble,
            has_systemd,
            has_docker,
            docker: None,
            stand_ins,
        }
    }

    /// Starts a new host with that name.
    #[track_caller]
    pub(super) fn host(&mut self, name: &str) -> Shell {
        let name = if name.is_empty() { "host" } else { name };
        let dir = self.env.dir().join(name);
        fs::create_dir(&dir).or_fail(dir.display());
        fs::write(dir.join("hub.yml"), self.hub()).or_fail("the registry's configuration");
        // Only the first host sets up the network.
        let layout = self.env.dir().join("layout");
        let layout = if self.first.is_none() { layout } else { PathBuf::new() };
        let mut command = self.fresh_machine();
        command.args([
            "bash",
            "--noprofile",
            "--norc",
            "-c",
            &format!("{}{SHELL}", fresh_host::SETUP),
            "bash",
        ]);
        command.arg(&dir).arg(name).arg(layout).arg(if self.has_systemd { SYSTEMCTL } else { "" });
        command.env("TEPUI_CGROUPS_ROOT", self.cgroups_root(name));
        let mut shell = Shell::start(&mut command, &dir.join("shell"));
        self.first.get_or_insert(shell.pid());
        self.hosts.push(name.to_owned());
        eventually(format!("the host {name} is ready, see {}", dir.display()), || {
            assert!(!shell.has_exited(), "the setup of the host {name} failed{}", shell.errors());
            dir.join("ready").exists().then_some(())
        });
        if self.hosts.len() == 1 {
            let network = Host::of_process(shell.pid(), Ipv4Addr::LOCALHOST);
            self.push_stand_ins(&network);
            self.docker = self.has_docker.then(|| start_docker(&network));
        }
        if let Some(docker) = &self.docker {
            let export = format!("unset DOCKER_CONTEXT; export {}", docker.variables());
            shell.run(&export, testkit::timeout(COMMAND_TIMEOUT)).or_fail("selecting the page's Docker");
        }
        shell
    }

    #[track_caller]
    fn push_stand_ins(&self, network: &Host) {
        // Docker asks a mirror for `library/NAME`.
        let prefixes: &[&str] = if self.has_docker { &["", "library/"] } else { &[""] };
        for (number, stand_in) in self.stand_ins.iter().enumerate() {
            let layout = self.env.dir().join(format!("stand-in-{number}"));
            (stand_in.build)().write(&layout);
            for prefix in prefixes {
                let mut skopeo = network.command("skopeo");
                // Compressing the layers would take seconds of processor time.
                skopeo.args(["copy", "--quiet", "--preserve-digests", "--dest-tls-verify=false"]);
                skopeo.arg(format!("oci:{}:latest", layout.display()));
                check_output(skopeo.arg(format!("docker://{HUB}/{prefix}{}", stand_in.name)));
            }
        }
    }

    /// A command that runs a program in new namespaces. All hosts but the first join the first one's network.
    fn fresh_machine(&self) -> Command {
        let mut command = match self.first {
            None => pdeathsig_command("unshare"),
            Some(_) => pdeathsig_command("nsenter"),
        };
        match self.first {
            None => command.arg("--net"),
            Some(pid) => command.arg(format!("--net=/proc/{pid}/ns/net")).arg("unshare"),
        };
        command.args(fresh_host::NAMESPACES).current_dir(repository());
        let programs = binary().parent().or_fail("the program's directory").to_owned();
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", programs.display())).env("TEPUI_DOCKER_REGISTRY", HUB);
        command.env("TEST_CLIENTS", target_dir().join("clients"));
        command.envs([("LC_ALL", "C.UTF-8"), ("TZ", "UTC")]).env_remove("RUST_LOG");
        command.envs((!self.has_ensemble).then_some(("TEPUI_ENSEMBLE", "false")));
        command
    }

    fn hub(&self) -> String {
        let storage = self.env.dir().join("hub");
        format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{HUB}'}}\n",
            storage.display()
        )
    }

    fn cgroups_root(&self, host: &str) -> String {
        format!("{}-{host}", self.env.name())
    }

    /// Translates a page's command into the one that is run.
    pub(super) fn command(&self, command: &str) -> String {
        let command = command.replace(DEV_CGROUP, &self.cgroups_root("host"));
        command.replace(DOCKER_HUB, HUB).replace(LETS_ENCRYPT, PEBBLE)
    }

    /// Translates output into what a page shows.
    pub(super) fn to_page_output(&self, output: &str) -> String {
        output.replace(&self.cgroups_root("host"), DEV_CGROUP).replace(HUB, DOCKER_HUB)
    }
}

#[track_caller]
fn start_docker(network: &Host) -> Docker {
    let docker = Docker::start(network, &[&format!("--registry-mirror=http://{HUB}")]);
    docker.install_compose_plugin();
    docker
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for host in &self.hosts {
            Scope {
                cgroups_root: self.cgroups_root(host),
                dir: self.env.dir().to_owned(),
                directories: Vec::<PathBuf>::new(),
                expected_files: Vec::new(),
                known: Vec::new(),
                mount_ns_pid: None,
            }
            .clear();
        }
    }
}
