//! A server, two agents and a backup target. The agents run restic through a wrapper, by which a test holds a transfer at
//! a certain step.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;

use integration::third_party::installed;
use integration::{CommandOutput, FreshHost, OrFail, eventually, needs};
use serde_json::{Value, json};

use crate::server::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};
use crate::system::whole_system::RECORD_PID;

/// Defines `hold STEP`, the other side of [`ScriptPause`], for the directory `$holds`.
pub const HOLD_FUNCTION: &str = r#"hold() {
    [ -e "$holds/hold-$1" ] || return 0
    touch "$holds/held-$1"
    while [ -e "$holds/hold-$1" ]; do sleep 0.1; done
}"#;
/// An upload is held once it has locked the repository. Downloads are held when a part of the data has
/// arrived, and the file `calls` lists them.
const WRAPPER: &str = r#"real=$holds/real/${0##*/}
case "${0##*/} $* " in
*" --help "* | *" --version "*) ;;
restic*" backup "*)
    [ ! -e "$holds/hold-upload" ] || {
        while kill -0 $$ && [ -z "$(find "$store"/*/*/locks -type f -newer "$holds/hold-upload")" ]; do sleep 0.05; done
        kill -STOP $$; hold upload; kill -CONT $$
    } 2>/dev/null & ;;
restic*" restore "*)
    echo download >>"$holds/calls"
    [ ! -e "$holds/hold-download" ] || "$real" "$@" --exclude=large >/dev/null
    hold download ;;
esac
exec "$real" "$@"
"#;
/// Without its wrapper, the host then has no restic.
const INSTALL_WRAPPERS: &str = "set -e; mkdir bin real; touch calls; \
     install wrapper bin/restic; \
     install $(which restic) real/restic; \
     while restic=$(which restic); do mount --bind /dev/null $restic; done";
/// Holds a lease on a file until a request is withdrawn. Another process' attempt to open it creates the reply.
const LEASE: &str = "import fcntl, os, signal, sys, time
file, request, reply = sys.argv[1:]
signal.signal(signal.SIGIO, lambda *_: open(reply, 'w').close())
fcntl.fcntl(os.open(file, os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
open(request, 'w').close()
while os.path.exists(request): time.sleep(0.02)";
/// A disk that a test can fill, and whose flushes don't wait for other tests.
const MOUNT_DISK: &str = "mount -t tmpfs -o size=2g,mode=755 disk /var/lib/tepui";
const TARGET_PORT: u16 = 9000;
const READ_ONLY_PORT: u16 = 9001;
const TARGET_HOST: usize = 7;

#[derive(Clone, Copy)]
pub enum Backend {
    S3,
    Rest,
}

pub struct Cluster {
    /// Their hostnames are `a0`, `a1` and so on. A destroyed one is `None`.
    pub agents: Vec<Option<FreshHost>>,
    pub server: FreshHost,
    pub target: FreshHost,
    pub site: Site,
    backend: Backend,
    has_real_disks: bool,
    started: Instant,
}

impl Cluster {
    pub fn start(backend: Backend) -> Cluster {
        // The long form of the databases' test needs a real disk: on tmpfs, no file counts as unchanged.
        Cluster::start_with(backend, testkit::is_soak() && matches!(backend, Backend::S3))
    }

    /// Only real disks outlast a reboot.
    pub fn start_with(backend: Backend, has_real_disks: bool) -> Cluster {
        needs!("restic");
        let started = Instant::now();
        let site = Site::new();
        let mut server = site.host(1);
        let printed = start_first_server(&mut server, &format!("{RECORD_PID} tepui server"));
        site.user.run(&printed.login);
        let target = site.host(TARGET_HOST);
        let mut cluster =
            Cluster { agents: Vec::new(), server, target, site, backend, has_real_disks, started };
        cluster.add_agent();
        cluster.add_agent();
        cluster.start_target();
        cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });
        cluster.write("right", "the-right-passphrase\n");
        cluster.write("cluster", "the-passphrase-of-the-cluster\n");
        cluster.write("s3.env", "AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=test-secret\n");
        cluster.run(&cluster.set_target_command("right"));
        cluster
    }

    pub fn add_agent(&mut self) {
        let agent = self.agents.len();
        let host = self.site.host(2 + agent);
        let wrapper = format!(
            "#!/bin/sh\nholds={} store={}\n{HOLD_FUNCTION}\n{WRAPPER}",
            host.path("").display(),
            self.target.path("store").display()
        );
        fs::write(host.path("wrapper"), wrapper).or_fail("the wrapper");
        host.run(INSTALL_WRAPPERS);
        if !self.has_real_disks {
            host.run(MOUNT_DISK);
        }
        self.agents.push(Some(host));
        self.set_image_policy(agent, "accept");
        self.start_agent(agent, &self.site.join_command("agent"));
    }

    pub fn start_agent(&mut self, agent: usize, command: &str) {
        let flags = format!("--image_policy=$PWD/policy.json {}", self.agent_flags());
        let line = format!("PATH=$PWD/bin:$PATH; {RECORD_PID} {command} --hostname=a{agent} {flags}");
        self.agents[agent].as_mut().or_fail("the host").start(&line);
    }

    /// Lets an agent `accept` or `reject` the images of the stack `site`.
    pub fn set_image_policy(&self, agent: usize, rule: &str) {
        let policy = json!({"default": "accept", "images": {"tepui.internal/site": rule}});
        fs::write(self.agent(agent).path("policy.json"), policy.to_string()).or_fail("the policy");
    }

    pub fn agent_flags(&self) -> String {
        format!(
            "--local_image_dirs={} --resources='cpus:8;mem:4096;disk:1024'",
            self.site.user.path("").display()
        )
    }

    pub fn start_server(&mut self) {
        self.server.start(&format!("{RECORD_PID} tepui server"));
    }

    pub fn start_target(&mut self) {
        let address = self.target_address();
        let service = match self.backend {
            Backend::S3 => "s3 --auth-key=tester,test-secret",
            Backend::Rest => "restic --user=tester --pass=test-secret",
        };
        self.serve_store(&format!("mkdir -p store/bucket; {RECORD_PID}"), service, address);
    }

    /// Serves the target over S3 for the key in `reader.env`, which can't write, and returns that URL. rclone has no
    /// rights per key, so this is a second server. It caches directories, and so misses later backups.
    pub fn start_read_only_target(&mut self) -> String {
        let address = self.target.network.socket(READ_ONLY_PORT);
        self.write(
            "reader.env",
            "AWS_ACCESS_KEY_ID=reader\nAWS_SECRET_ACCESS_KEY=test-secret-of-the-reader\n",
        );
        self.serve_store("exec", "s3 --read-only --auth-key=reader,test-secret-of-the-reader", address);
        format!("s3:http://{address}/bucket")
    }

    /// `launcher` precedes rclone in the shell line.
    fn serve_store(&mut self, launcher: &str, service: &str, address: SocketAddr) {
        let rclone = installed().join("rclone/bin/rclone");
        self.target.start(&format!("{launcher} {} serve {service} --addr={address} store", rclone.display()));
        eventually("the target listens", || TcpStream::connect(address).ok());
    }

    pub fn target_address(&self) -> SocketAddr {
        self.target.network.socket(TARGET_PORT)
    }

    pub fn target_url(&self) -> String {
        match self.backend {
            Backend::S3 => format!("s3:http://{}/bucket", self.target_address()),
            Backend::Rest => format!("rest:http://tester:test-secret@{}/bucket", self.target_address()),
        }
    }

    pub fn set_target_command(&self, passphrase_file: &str) -> String {
        let s3_flags = "--env_file=s3.env --cluster_passphrase_file=cluster";
        let env = if matches!(self.backend, Backend::S3) { s3_flags } else { "" };
        format!("tepui volume target set {} {env} --passphrase_file={passphrase_file}", self.target_url())
    }

    /// The manual's `tepui restore` from an S3 target, for any host.
    pub fn restore_command(&self, url: &str, env_file: &str) -> String {
        format!(
            "cd {} && tepui restore {url} --env_file={env_file} --target_passphrase_file=right --passphrase_file=cluster",
            self.site.user.path("").display()
        )
    }

    /// Restores all missing volumes, in the cluster of a context.
    #[track_caller]
    pub fn restore_missing(&self, context: &str) -> CommandOutput {
        let line = format!("tepui volume restore / --missing --yes --context={context}");
        self.log(&line);
        self.site.user.spawn(&line).wait_within(testkit::timeout(CHANGE_TIMEOUT)).expect(0)
    }

    #[track_caller]
    pub fn agent(&self, agent: usize) -> &FreshHost {
        self.agents[agent].as_ref().or_fail("the host")
    }

    pub fn volumes_of(&self, agent: usize) -> PathBuf {
        self.agent(agent).root().join("var/lib/tepui/agent/volumes")
    }

    /// Writes a file on the user's machine.
    pub fn write(&self, name: &str, content: &str) {
        fs::write(self.site.user.path(name), content).or_fail(name);
    }

    /// Adds a line to the output of the test.
    pub fn log(&self, text: &str) {
        println!("{:>6.1} s  {text}", self.started.elapsed().as_secs_f64());
    }

    /// Runs a shell line of the user, and requires success.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.log(line);
        self.site.user.run(line)
    }

    /// Requires that a command fails with one error, which names the cause and no credentials.
    #[track_caller]
    pub fn assert_fails(&self, line: &str, cause: &str) {
        self.log(line);
        let message = self.site.user.try_run(line).expect(1).stderr;
        print!("{message}");
        let errors: Vec<&str> = message.lines().skip_while(|line| !line.starts_with("tepui: ")).collect();
        assert!(matches!(errors[..], [error] if error.contains(cause)), "not one error with '{cause}'");
        assert!(!message.contains("test-secret"));
    }

    /// Repeats a shell line of the user until it succeeds.
    #[track_caller]
    pub fn retry(&self, line: &str) {
        self.log(line);
        self.site.wait_for(line, |output| output.code == 0);
    }

    #[track_caller]
    pub fn wait_for_backup(&self, volume: &str) {
        self.retry(&format!(
            "tepui volume list --json | jq -e 'any(.volumes[]; .volume == \"{volume}\" and .last_backup)'"
        ));
    }

    /// Waits until the target has a state of the cluster from after a time of `date +%s`.
    #[track_caller]
    pub fn wait_for_state_after(&self, time: &str) {
        self.retry(&format!("tepui status --json | jq -e '.last_backup.time > {time}'"));
    }

    /// The list under a key in the output of a command.
    #[track_caller]
    pub fn list(&self, command: &str, key: &str) -> Vec<Value> {
        let output = self.site.user.run(&format!("{command} --json"));
        serde_json::from_str::<Value>(&output).or_fail(&output)[key].as_array().or_fail(&output).clone()
    }

    /// Waits until a volume whose name has this prefix is in use on an agent.
    #[track_caller]
    pub fn volume_in_use(&self, prefix: &str, agent: usize) -> Value {
        let host = format!("a{agent}");
        eventually(format!("{prefix} is in use on {host}"), || {
            self.list("tepui volume list", "volumes").into_iter().find(|volume| {
                let is_named = volume["volume"].as_str().is_some_and(|name| name.starts_with(prefix));
                is_named && volume["state"] == "in use" && volume["host"] == host
            })
        })
    }
}

/// Makes a script wait at a step, until this is dropped.
pub struct ScriptPause {
    request: PathBuf,
    reply: PathBuf,
    lease: Option<Child>,
}

impl ScriptPause {
    pub fn at(directory: &Path, step: &str) -> ScriptPause {
        let request = directory.join(format!("hold-{step}"));
        fs::write(&request, "").or_fail(request.display());
        ScriptPause { request, reply: directory.join(format!("held-{step}")), lease: None }
    }

    /// Keeps an agent from finishing its copy of a file, for at most 45 seconds. A pass beside the running app skips
    /// the file, and the last one waits for it.
    pub fn of_copy(directory: &Path, file: &Path) -> ScriptPause {
        needs!("python3");
        let [request, reply] = ["hold-copy", "held-copy"].map(|name| directory.join(name));
        let lease = Command::new("python3").args(["-c", LEASE]).args([file, &request, &reply]).spawn();
        let hold = ScriptPause { request, reply, lease: Some(lease.or_fail("python3")) };
        eventually("the lease is taken", || hold.request.exists().then_some(()));
        hold
    }

    pub fn is_reached(&self) -> bool {
        self.reply.exists()
    }
}

impl Drop for ScriptPause {
    fn drop(&mut self) {
        // A failed test may not have reached the step.
        let _ = fs::remove_file(&self.reply);
        let _ = fs::remove_file(&self.request);
        let _ = self.lease.as_mut().map(Child::wait);
    }
}
