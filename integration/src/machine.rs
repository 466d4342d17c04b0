//! Runs a virtual machine under software emulation. The scripts in `vm/` build it. It either runs a script that reports
//! lines `RESULT name value`, or takes commands from the test as a [`Machine`].

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use crate::cluster::{binary, packaged_binary};
use crate::process::pdeathsig_command;
use crate::{Daemon, Host, OrFail, within};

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
/// Files that are downloaded once for all machines, with the script that downloads them.
const DOWNLOADS: [(&str, &str); 3] =
    [("kernel", "kernel.sh"), ("debian", "debian.sh"), ("stock", "stock.sh")];
/// Time limit of one boot. Under emulation everything takes some ten times longer.
const BOOT_TIMEOUT_SECONDS: u64 = 900;
/// Commands in the machine's container image, all from busybox.
const COMMANDS: [&str; 6] = ["sh", "cat", "grep", "tail", "dd", "sleep"];

/// The root directory of the workspace.
fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().or_fail("integration lies in the workspace").to_owned()
}

/// The directory of the build that this test belongs to.
pub fn build_dir() -> PathBuf {
    let own = std::env::current_exe().or_fail("the tests' own program");
    own.ancestors().nth(2).or_fail("a test lies in target/PROFILE/deps").to_owned()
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
    let shared = workspace().join("target/vm");
    fs::create_dir_all(&shared).or_fail(shared.display());
    let lock = fs::File::create(shared.join("lock")).or_fail(shared.display());
    lock.lock().or_fail("waiting for the downloads of another test");
    for (_, fetch) in DOWNLOADS {
        check_status(script(fetch).arg(&shared));
    }
    shared
}

/// Builds a machine with the binary under test, and returns its directory.
#[track_caller]
fn build(scenario: &Scenario<'_>) -> PathBuf {
    let dir = build_dir().join("vm").join(scenario.name);
    fs::create_dir_all(&dir).or_fail(dir.display());
    let shared = download();
    for (name, _) in DOWNLOADS {
        if !dir.join(name).exists() {
            // The link dangles if the workspace was moved.
            let _ = fs::remove_file(dir.join(name));
            symlink(shared.join(name), dir.join(name)).or_fail(name);
        }
    }
    let mut build = script("build.sh");
    let tepui = if scenario.name == "units" { packaged_binary() } else { binary() };
    build.arg(&dir).arg(tepui).arg(image(&dir));
    for (program, path) in scenario.programs {
        build.arg(program).arg(path);
    }
    check_status(
        build.env("SCENARIO", scenario.name).env("RUNTIME_TESTS", scenario.runtime_tests.join("\n")),
    );
    dir
}

/// Builds a machine, and runs a scenario in it.
#[track_caller]
pub fn run(scenario: &Scenario<'_>) -> Results {
    let seconds = testkit::timeout_secs(BOOT_TIMEOUT_SECONDS).as_secs();
    let output = script("run.sh").arg(build(scenario)).arg(seconds.to_string()).stdin(Stdio::null()).output();
    let output = output.or_fail("running the machine");
    let console = String::from_utf8_lossy(&output.stdout);
    println!("{console}");
    let lines = console.lines().filter_map(|line| line.trim_end().split_once("RESULT ")?.1.split_once(' '));
    Results {
        values: lines.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect(),
        seconds,
    }
}

/// The results of a machine.
#[derive(Debug)]
pub struct Results {
    values: BTreeMap<String, String>,
    seconds: u64,
}

impl Results {
    /// One result by its name.
    #[track_caller]
    pub fn value(&self, name: &str) -> &str {
        let value = self.values.get(name);
        value.or_fail(format!("'{name}', printed by the machine within {} s (see above)", self.seconds))
    }
}

/// A port of the router that leads into the machine.
#[derive(Clone, Copy, Debug)]
pub struct Forward {
    pub public: u16,
    pub private: u16,
}

/// A running machine behind NAT, with systemd-resolved and ufw. Two versions of its package are in /packages.
#[derive(Debug)]
pub struct Machine {
    qemu: Daemon,
    command: Command,
    console: PathBuf,
    router: Host,
}

impl Machine {
    /// Builds and boots a machine, connected to the host `router`.
    #[track_caller]
    pub fn boot(router: Host, forwards: &[Forward]) -> Machine {
        let dir = build(&Scenario { name: "shell", programs: &[], runtime_tests: &[] });
        let console = dir.join("console.log");
        fs::write(&console, "").or_fail(console.display());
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
        command.arg(dir).arg(testkit::timeout_secs(BOOT_TIMEOUT_SECONDS).as_secs().to_string()).arg(nic);
        let mut machine =
            Machine { qemu: Daemon::start("qemu", &mut command, &console), command, console, router };
        machine.wait_for_shell();
        machine
    }

    /// Cuts the power once the page cache is written, and boots again.
    #[track_caller]
    pub fn power_cycle(&mut self) {
        self.run("sync");
        self.qemu.signal(Signal::TERM);
        self.qemu.wait();
        fs::write(&self.console, "").or_fail(self.console.display());
        self.qemu = Daemon::start("qemu", &mut self.command, &self.console);
        self.wait_for_shell();
    }

    #[track_caller]
    fn wait_for_shell(&mut self) {
        within(STEP_TIMEOUT, "the machine has booted", || {
            assert!(self.qemu.runs(), "qemu has exited");
            self.qemu.log().contains("--- the shell").then(|| self.try_run(STEP_TIMEOUT, "true").ok())?
        });
    }

    /// Runs a shell line as root, requires success and returns its trimmed output, including standard error.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.run_within(STEP_TIMEOUT, line)
    }

    /// Like [`Machine::run`], for a step that may take longer.
    #[track_caller]
    pub fn run_within(&self, timeout: Duration, line: &str) -> String {
        self.try_run(timeout, line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn try_run(&self, timeout: Duration, line: &str) -> io::Result<String> {
        let mut shell = self.router.run(|| TcpStream::connect((ADDRESSES[0], SHELL_PORT)))?;
        shell.set_read_timeout(Some(testkit::timeout(timeout)))?;
        shell.write_all(format!("({line}) </dev/null 2>&1; printf '\\n{EXIT_MARK}%s\\n' $?\n").as_bytes())?;
        let mut output = String::new();
        for text in BufReader::new(shell).lines() {
            let text = text?;
            match text.strip_prefix(EXIT_MARK) {
                Some("0") => return Ok(output.trim().to_owned()),
                Some(code) => return Err(io::Error::other(format!("exit code {code}\n{output}"))),
                None => output.extend([&text, "\n"]),
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = self
                .try_run(STEP_TIMEOUT, "journalctl -u 'tepui-*' --no-pager -o cat -n 100")
                .unwrap_or_default();
            eprintln!("--- console\n{}\n--- journal\n{journal}", self.qemu.log());
        }
    }
}
