//! Runs a virtual machine, with KVM on bare metal. The scripts in `vm/` build it. It either runs a script that reports
//! lines `RESULT name value`, or takes commands from the test as a [`Machine`].
//!
//! Each step has a timeout, but a machine's lifetime has none. Every wait fails as soon as the machine has exited.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::cluster::binary;
use crate::process::{TestCommand, pdeathsig_command};
use crate::{CommandOutput, Daemon, Host, OrFail, within};

/// The private addresses of a [`Machine`], as in `vm/guest.sh`. Ports are forwarded to the first.
pub const ADDRESSES: [&str; 2] = ["10.0.0.1", "10.0.0.2"];
pub const IPV6_ADDRESS: &str = "fd00::1";
/// The private address of a [`Machine`]'s router, which is also its DNS server.
pub const ROUTER_ADDRESS: &str = "10.0.0.254";
/// Timeout of one command or wait that involves a [`Machine`].
pub const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// Port of the root shell, which the router must reach.
pub const SHELL_PORT: u16 = 23;
/// Precedes a command's exit code in the shell's output.
const EXIT_MARK: &str = "--- exit code ";
/// Directories that are downloaded once for all machines, each by the script of its name.
const DOWNLOADS: [&str; 3] = ["kernel", "debian", "stock"];
const DOCKER_DOWNLOADS: [&str; 4] = ["kernel", "debian", "stock", "docker"];
/// Timeout for a script's next result. The script's own waits are shorter, since their messages say more.
const RESULT_TIMEOUT: Duration = Duration::from_secs(480);
/// What `vm/guest.sh` prints after a scenario's script.
const FINISHED_MARK: &str = "--- all after ";
/// How often a wait for the shell checks that the machine still runs.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
/// Number of console lines in the error of a machine that has exited.
const CONSOLE_LINES: usize = 20;
/// Commands in the machine's container image, all from busybox.
const COMMANDS: [&str; 6] = ["sh", "cat", "grep", "tail", "dd", "sleep"];

/// The root directory of the workspace.
fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().or_fail("integration lies in the workspace").to_owned()
}

/// The directory of the build that this test belongs to.
pub fn build_dir() -> PathBuf {
    let test_binary = std::env::current_exe().or_fail("the tests' own program");
    test_binary.ancestors().nth(2).or_fail("a test lies in target/PROFILE/deps").to_owned()
}

fn script(name: &str) -> Command {
    pdeathsig_command(workspace().join("integration/vm").join(name))
}

#[track_caller]
fn check_status(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().or_fail(format!("{command:?}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
}

/// An OCI layout with busybox's commands.
fn image(dir: &Path) -> PathBuf {
    let (bin, layout) = (dir.join("bin"), dir.join("layout"));
    for old in [&bin, &layout] {
        if old.exists() {
            fs::remove_dir_all(old).or_fail(old.display());
        }
    }
    fs::create_dir_all(&bin).or_fail(bin.display());
    fs::copy("/bin/busybox", bin.join("busybox")).or_fail("/bin/busybox of the package busybox-static");
    for name in COMMANDS {
        symlink("busybox", bin.join(name)).or_fail(name);
    }
    let tagged = format!("{}:latest", layout.display());
    check_status(Command::new("umoci").args(["init", "--layout"]).arg(&layout));
    check_status(Command::new("umoci").args(["new", "--image", &tagged]));
    check_status(Command::new("umoci").args(["insert", "--image", &tagged]).arg(bin).arg("/bin"));
    layout
}

/// What a machine runs.
#[derive(Debug)]
pub struct Scenario<'a> {
    /// Its name in `vm/guest.sh`.
    pub name: &'a str,
    /// Additional programs: the path here, and the path in the machine.
    pub programs: &'a [(&'a Path, &'a Path)],
    /// Tests of the program /runtime-tests.
    pub runtime_tests: &'a [&'a str],
}

/// Downloads what all machines need, and returns its directory. A test must call it before it leaves the host's network.
#[track_caller]
pub fn download() -> PathBuf {
    download_only(&DOWNLOADS)
}

/// Like [`download`], for [`Machine::boot_with_docker`]. Returns the path of Docker Compose.
#[track_caller]
pub fn download_docker() -> PathBuf {
    download_only(&DOCKER_DOWNLOADS).join("docker-client/cli-plugins/docker-compose")
}

#[track_caller]
fn download_only(names: &[&str]) -> PathBuf {
    let shared = workspace().join("target/vm");
    fs::create_dir_all(&shared).or_fail(shared.display());
    let lock = fs::File::create(shared.join("lock")).or_fail(shared.display());
    lock.lock().or_fail("waiting for the downloads of another test");
    for name in names {
        check_status(script(&format!("{name}.sh")).arg(&shared));
    }
    shared
}

/// Builds a machine with the binary under test, and returns its directory.
#[track_caller]
fn build(scenario: &Scenario<'_>) -> PathBuf {
    let dir = build_dir().join("vm").join(scenario.name);
    fs::create_dir_all(&dir).or_fail(dir.display());

    let names: &[&str] = match scenario.name {
        "shell" | "pressure" => &DOWNLOADS,
        "docker" => &DOCKER_DOWNLOADS,
        _ => &["kernel", "debian"],
    };
    let shared = download_only(names);
    for name in names {
        if !dir.join(name).exists() {
            // The link dangles if the workspace was moved.
            let _ = fs::remove_file(dir.join(name));
            symlink(shared.join(name), dir.join(name)).or_fail(name);
        }
    }

    let mut build = script("build.sh");
    build.arg(&dir).arg(binary()).arg(image(&dir));
    for (program, path) in scenario.programs {
        build.arg(program).arg(path);
    }
    check_status(
        build.env("SCENARIO", scenario.name).env("RUNTIME_TESTS", scenario.runtime_tests.join("\n")),
    );
    dir
}

/// The emulator. It prints the machine's console when it is dropped.
#[derive(Debug)]
struct Qemu {
    process: RefCell<Daemon>,
    command: Command,
    console: PathBuf,
}

impl Qemu {
    /// `dir` is the machine's directory.
    fn start(mut command: Command, dir: &Path) -> Qemu {
        let console = dir.join("console.log");
        fs::write(&console, "").or_fail(console.display());
        Qemu { process: RefCell::new(Daemon::start("qemu", &mut command, &console)), command, console }
    }

    /// Terminates the emulator, and starts it again with an empty console.
    fn restart(&mut self) {
        let process = self.process.get_mut();
        process.signal(Signal::TERM);
        process.wait();
        println!("--- console before the restart\n{}", process.log());
        fs::write(&self.console, "").or_fail(self.console.display());
        *process = Daemon::start("qemu", &mut self.command, &self.console);
    }

    fn console(&self) -> String {
        self.process.borrow().log()
    }

    /// Fails if the machine has exited. The end of its console has the cause, such as a kernel panic.
    fn check_running(&self) -> io::Result<()> {
        let mut process = self.process.borrow_mut();
        if process.runs() {
            return Ok(());
        }
        let console = process.log();
        let lines: Vec<&str> = console.lines().collect();
        let last_lines = lines[lines.len().saturating_sub(CONSOLE_LINES)..].join("\n");
        let status = process.wait();
        Err(io::Error::other(format!("the virtual machine has exited (qemu: {status}):\n{last_lines}")))
    }

    #[track_caller]
    fn assert_running(&self) {
        if let Err(error) = self.check_running() {
            panic!("{error}");
        }
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        println!("--- console\n{}", self.console());
    }
}

/// Builds a machine, and runs a scenario in it.
#[track_caller]
pub fn run(scenario: &Scenario<'_>) -> Results {
    let dir = build(scenario);
    let mut command = script("run.sh");
    command.arg(&dir);
    let qemu = Qemu::start(command, &dir);
    let mut seen = 0;
    loop {
        let console = within(RESULT_TIMEOUT, "the machine's next result; see its console", || {
            // The state is read first, so that the console of a machine that has exited is complete.
            let state = qemu.check_running();
            let console = qemu.console();
            if console.contains(FINISHED_MARK) || results_in(&console).count() > seen {
                return Some(console);
            }
            state.unwrap_or_else(|error| panic!("the scenario did not finish: {error}"));
            None
        });
        if console.contains(FINISHED_MARK) {
            let values = results_in(&console).map(|(name, value)| (name.to_owned(), value.trim().to_owned()));
            return Results { values: values.collect() };
        }
        seen = results_in(&console).count();
    }
}

/// The names and values in a console's output.
fn results_in(console: &str) -> impl Iterator<Item = (&str, &str)> {
    console.lines().filter_map(|line| line.trim_end().split_once("RESULT ")?.1.split_once(' '))
}

/// The results of a machine.
#[derive(Debug)]
pub struct Results {
    values: BTreeMap<String, String>,
}

impl Results {
    /// One result by its name.
    #[track_caller]
    pub fn value(&self, name: &str) -> &str {
        self.values.get(name).or_fail(format!("the result '{name}' on the machine's console"))
    }
}

/// A port of the router that leads into the machine.
#[derive(Clone, Copy, Debug)]
pub struct Forward {
    pub public: u16,
    pub private: u16,
}

/// A running machine behind NAT, with systemd-resolved and ufw. The package `TEST_PACKAGE` is installed, and a
/// copy with a higher version is in /packages.
#[derive(Debug)]
pub struct Machine {
    qemu: Qemu,
    router: Host,
}

impl Machine {
    /// Builds and boots a machine, connected to the host `router`.
    #[track_caller]
    pub fn boot(router: Host, forwards: &[Forward]) -> Machine {
        Machine::boot_scenario("shell", router, forwards)
    }

    /// Like [`Machine::boot`], with AppArmor and a Docker Engine that isn't started yet.
    #[track_caller]
    pub fn boot_with_docker(router: Host) -> Machine {
        Machine::boot_scenario("docker", router, &[])
    }

    #[track_caller]
    fn boot_scenario(name: &str, router: Host, forwards: &[Forward]) -> Machine {
        let dir = build(&Scenario { name, programs: &[], runtime_tests: &[] });
        router.shell(&format!(
            "ip tuntap add tap0 mode tap; ip address add {ROUTER_ADDRESS}/24 dev tap0; \
             ip address add fd00::fe/64 dev tap0 nodad; ip link set tap0 up; echo 1 >/proc/sys/net/ipv4/ip_forward; \
             nft 'add table ip nat; add chain ip nat ports {{ type nat hook prerouting priority -100; }}'"
        ));
        for Forward { public, private } in forwards {
            let rule =
                format!("ip daddr {} tcp dport {public} dnat to {}:{private}", router.ip, ADDRESSES[0]);
            router.shell(&format!("nft add rule ip nat ports {rule}"));
        }
        let nic = "tap,model=virtio-net-pci,ifname=tap0,script=no,downscript=no";
        let mut command = router.command(workspace().join("integration/vm/run.sh"));
        command.arg(&dir).arg(nic);
        let machine = Machine { qemu: Qemu::start(command, &dir), router };
        machine.wait_for_shell();
        machine
    }

    /// Cuts the power once the page cache is written, and boots again.
    #[track_caller]
    pub fn power_cycle(&mut self) {
        self.run("sync");
        self.qemu.restart();
        self.wait_for_shell();
    }

    #[track_caller]
    fn wait_for_shell(&self) {
        self.wait_until("the machine has booted", || {
            self.qemu.console().contains("--- the shell") && self.try_run("true").is_ok()
        });
    }

    /// Waits for a condition that depends on the machine, at most [`STEP_TIMEOUT`].
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        within(STEP_TIMEOUT, what, || {
            let is_met = condition();
            self.qemu.assert_running();
            is_met.then_some(())
        });
    }

    /// Waits for a command that runs outside of the machine and talks to it.
    #[track_caller]
    pub fn wait_for_client(&self, mut command: TestCommand) -> CommandOutput {
        let deadline = Instant::now() + testkit::timeout(STEP_TIMEOUT);
        // The command's own timeout shows its output.
        within(2 * STEP_TIMEOUT, "the command's timeout", || {
            self.qemu.assert_running();
            (!command.runs() || Instant::now() >= deadline).then_some(())
        });
        command.wait_within(Duration::ZERO)
    }

    /// Runs a shell line as root, requires success and returns its trimmed output, including standard error.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Like [`Machine::run`], but returns a failure.
    pub fn try_run(&self, line: &str) -> io::Result<String> {
        let deadline = Instant::now() + testkit::timeout(STEP_TIMEOUT);
        let address = SocketAddr::new(ADDRESSES[0].parse().or_fail("an address"), SHELL_PORT);
        let connect = || self.router.run(|| TcpStream::connect_timeout(&address, LIVENESS_INTERVAL));
        let mut shell = self.retry_until(deadline, connect)?;
        shell.set_read_timeout(Some(LIVENESS_INTERVAL))?;
        let input = format!("({line}) </dev/null 2>&1; printf '\\n{EXIT_MARK}%s\\n' $?\n");
        shell.write_all(input.as_bytes())?;
        let mut received = Vec::new();
        let result = self.retry_until(deadline, || read_result(&mut shell, &mut received));
        let text = String::from_utf8_lossy(&received);
        let output = text.split(EXIT_MARK).next().unwrap_or(&text).trim();
        match result {
            Ok(0) => Ok(output.to_owned()),
            Ok(code) => Err(io::Error::other(format!("exit code {code}\n{output}"))),
            Err(error) => Err(io::Error::other(format!("{error}\nthe command printed:\n{output}"))),
        }
    }

    /// Repeats an operation on the shell's socket while it times out and the machine runs.
    fn retry_until<T>(
        &self,
        deadline: Instant,
        mut operation: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let error = match operation() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            self.qemu.check_running()?;
            if !matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock) {
                return Err(error);
            }
            if Instant::now() >= deadline {
                return Err(io::Error::other(format!(
                    "no result within {:?}",
                    testkit::timeout(STEP_TIMEOUT)
                )));
            }
        }
    }
}

/// Reads more of a command's output. Returns its exit code, or `WouldBlock` if that hasn't arrived yet.
fn read_result(shell: &mut TcpStream, received: &mut Vec<u8>) -> io::Result<u8> {
    let mut buffer = [0; 1 << 16];
    let length = shell.read(&mut buffer)?;
    if length == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    received.extend(&buffer[..length]);
    let text = String::from_utf8_lossy(received);
    let code = text.rsplit_once(EXIT_MARK).and_then(|(_, rest)| rest.strip_suffix('\n')?.parse().ok());
    code.ok_or_else(|| ErrorKind::WouldBlock.into())
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            match self.try_run("journalctl -u 'tepui-*' --no-pager -o cat -n 100") {
                Ok(journal) => eprintln!("--- journal\n{journal}"),
                Err(error) => eprintln!("--- no journal: {error}"),
            }
        }
    }
}
