//! A test host that looks like a freshly installed machine, so that commands run with their default directories and
//! ports. It has its own processes, host name, home directory, /etc, /var/lib and /run.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::binary;
use crate::leftovers::{kill, parent, processes_with, remove_cgroups};
use crate::network::Host;
use crate::process::{CommandOutput, Daemon, TestCommand, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// Arguments of `unshare` for all namespaces of such a host but the network.
pub(crate) const NAMESPACES: [&str; 8] =
    ["--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation=private"];

/// Start of a bash script that sets these namespaces up. Its arguments are a directory and the host name.
pub(crate) const SETUP: &str = r#"set -e
dir=$1 name=$2
mkdir -p "$dir"/{etc,lib}.{upper,work} "$dir"/{tepui,home,run}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$dir/etc.upper,workdir=$dir/etc.work" /etc
mount -t overlay overlay -o "lowerdir=/var/lib,upperdir=$dir/lib.upper,workdir=$dir/lib.work" /var/lib
# Other tests write to skopeo's cache in /var/lib/containers, so a copy of it could be torn.
rm -rf /etc/mesos* /var/lib/mesos* /var/lib/docker-registry /var/lib/containers
mkdir -p /var/lib/tepui
mount --bind "$dir/tepui" /var/lib/tepui
mount -t tmpfs tmpfs /run
hostname "$name"
echo "$name" >/etc/hostname
echo "127.0.0.1 localhost" >/etc/hosts
"#;

/// Number of lines of each log that a failed test shows.
const LOG_LINES: usize = 60;
/// User and group id of the account of [`FreshHost::with_account`].
const ACCOUNT_ID: u32 = 41000;

/// Dropping it destroys the host: all its processes are killed and its files deleted.
#[derive(Debug)]
pub struct FreshHost {
    pub network: Host,
    name: String,
    /// The parent of the host's PID 1.
    holder: Daemon,
    init: u32,
    /// The account that runs commands, unless it is root.
    account: Option<String>,
    services: Vec<TestCommand>,
    env: TestEnv,
}

impl FreshHost {
    #[track_caller]
    pub fn boot(network: Host, name: &str) -> FreshHost {
        let env = TestEnv::new();
        let (holder, init) = FreshHost::power_on(&network, name, &env);
        FreshHost { network, name: name.to_owned(), holder, init, account: None, services: Vec::new(), env }
    }

    /// Kills all processes, and boots with the same files but for /run. The boot time stays, and so do the network's
    /// settings but for tepui's firewall rules.
    #[track_caller]
    pub fn reboot(&mut self) {
        self.power_off();
        std::fs::remove_file(self.env.dir().join("ready")).or_fail("the mark of the last boot");
        (self.holder, self.init) = FreshHost::power_on(&self.network, &self.name, &self.env);
        self.run(
            "cat /proc/sys/kernel/random/uuid >/run/boot_id && mount --bind /run/boot_id /proc/sys/kernel/random/boot_id",
        );
        self.run("nft list tables | sed -n '/ tepui/s/^/delete /p' | nft -f -");
    }

    /// Returns the holder and the host's PID 1.
    #[track_caller]
    fn power_on(network: &Host, name: &str, env: &TestEnv) -> (Daemon, u32) {
        let script = format!(
            "{SETUP}rm -f /etc/resolv.conf; touch /etc/resolv.conf \"$dir/ready\"; sleep infinity & wait"
        );
        let mut command = network.command("unshare");
        command.args(NAMESPACES).args(["bash", "--noprofile", "--norc", "-c", &script, "bash"]);
        command.arg(env.dir()).arg(name).env("FRESH_HOST", env.name());
        let mut holder = Daemon::start(name, &mut command, &env.dir().join("boot.log"));
        eventually(format!("{name} has booted"), || {
            assert!(holder.runs(), "{}", holder.log());
            env.dir().join("ready").exists().then_some(())
        });
        let mut pids = processes_with(&format!("FRESH_HOST={}", env.name())).into_iter().map(|(pid, _)| pid);
        let init = pids.find(|pid| parent(*pid) == Some(holder.pid())).or_fail("the host's PID 1");
        (holder, init)
    }

    fn power_off(&mut self) {
        // The holder exits only after all processes of the namespace have, so their ports are free then.
        if self.holder.runs() {
            kill(self.init);
            self.holder.wait();
        }
        remove_cgroups(self.env.name());
    }

    /// Creates an unprivileged account that only this host has. It runs all further commands.
    #[must_use]
    #[track_caller]
    pub fn with_account(mut self, name: &str) -> FreshHost {
        // The build directory may be in root's home.
        self.run(&format!(
            "set -e; echo {name}:x:{ACCOUNT_ID}:{ACCOUNT_ID}::$HOME:/bin/sh >>/etc/passwd; \
             echo {name}:x:{ACCOUNT_ID}: >>/etc/group; chown -R {name}: .; \
             install -D /dev/null /run/bin/tepui; mount --bind '{}' /run/bin/tepui",
            binary().display()
        ));
        self.account = Some(name.to_owned());
        self
    }

    /// Makes this program the `tepui` of all further commands, in place of the binary under test.
    #[track_caller]
    pub fn install(&self, program: &Path) {
        let directory = self.env.dir().join("bin");
        self.run(&format!(
            "mkdir -p '{0}' && ln -sf '{1}' '{0}/tepui'",
            directory.display(),
            program.display()
        ));
    }

    /// The host's /var/lib/tepui.
    pub fn state_dir(&self) -> PathBuf {
        self.env.dir().join("tepui")
    }

    /// The host's root directory, with the file systems that were mounted on the host.
    pub fn root(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root", self.init))
    }

    /// A file in the host's home directory. The path is valid on all hosts.
    pub fn path(&self, name: &str) -> PathBuf {
        self.env.dir().join("home").join(name)
    }

    /// A shell line that runs in the host's home directory, with the binary under test as `tepui`.
    fn command(&self, line: &str) -> Command {
        let programs = binary().parent().or_fail("the program's directory").to_owned();
        let mut command = pdeathsig_command("nsenter");
        command.arg(format!("--target={}", self.init));
        command.args(["--net", "--mount", "--uts", "--ipc", "--pid", "--", "env", "--ignore-environment"]);
        command.arg(format!("--chdir={}", self.path("").display()));
        command.arg(format!("HOME={}", self.path("").display()));
        let installed = self.env.dir().join("bin");
        let inherited = std::env::var("PATH").unwrap_or_default();
        command.arg(format!("PATH={}:{}:{inherited}", installed.display(), programs.display()));
        command.arg(format!("TEPUI_CGROUPS_ROOT={}", self.env.name()));
        if let Some(name) = &self.account {
            command.args([&format!("USER={name}"), "PATH=/run/bin:/usr/bin:/bin"]);
            command.args(["setpriv", "--reuid", name, "--regid", name, "--clear-groups"]);
        }
        command.args(["sh", "-c", line]);
        command
    }

    /// Starts a shell line for which the caller waits later.
    pub fn spawn(&self, line: &str) -> TestCommand {
        TestCommand::start(&mut self.command(line), self.env.dir())
    }

    /// Runs a shell line until it exits.
    #[track_caller]
    pub fn try_run(&self, line: &str) -> CommandOutput {
        self.spawn(line).wait()
    }

    /// Runs a shell line, requires success and returns its trimmed output.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).expect(0).stdout.trim().to_owned()
    }

    /// Starts a shell line that runs until the host is destroyed.
    pub fn start(&mut self, line: &str) -> &TestCommand {
        let index = self.services.len();
        self.services.push(self.spawn(line));
        &self.services[index]
    }

    /// Provides the device for encryption between hosts with `wireguard-go`, since the kernel may lack the module.
    #[track_caller]
    pub fn start_wireguard(&mut self) {
        self.start("exec wireguard-go -f wg-tepui >/dev/null");
        eventually("wireguard-go has started", || (self.try_run("wg show wg-tepui").code == 0).then_some(()));
    }

    /// The standard output of everything that [`FreshHost::start`] has started.
    pub fn output(&self) -> String {
        self.services.iter().map(TestCommand::stdout).collect()
    }

    /// The standard error of everything that [`FreshHost::start`] has started.
    pub fn log(&self) -> String {
        self.services.iter().map(TestCommand::stderr).collect()
    }
}

impl Drop for FreshHost {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}\n{}", self.name, lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
        self.power_off();
    }
}
