//! Runs a virtual machine under software emulation. The scripts in `vm/` build it; it reports results as lines `RESULT
//! name value`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::OrFail;
use crate::cluster::binary;

/// Files that are downloaded once for all machines, with the script that downloads them.
const DOWNLOADS: [(&str, &str); 2] = [("kernel", "kernel.sh"), ("debian", "debian.sh")];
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
    Command::new(workspace().join("integration/vm").join(name))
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
    /// How often the machine is booted, with the same disk.
    pub boots: u32,
    /// Additional programs: the path here, and the path in the machine.
    pub programs: &'a [(&'a Path, &'a Path)],
    /// Tests of the program /runtime-tests.
    pub runtime_tests: &'a [&'a str],
}

/// Builds a machine with the binary under test, and runs a scenario in it.
#[track_caller]
pub fn run(scenario: &Scenario<'_>) -> Results {
    let seconds = testkit::timeout_secs(BOOT_TIMEOUT_SECONDS).as_secs();
    let dir = build_dir().join("vm").join(scenario.name);
    fs::create_dir_all(&dir).or_fail(dir.display());
    let shared = workspace().join("target/vm");
    for (name, fetch) in DOWNLOADS {
        check_status(script(fetch).arg(&shared));
        if !dir.join(name).exists() {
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
    let mut console = String::new();
    for _ in 0..scenario.boots {
        let mut machine = script("run.sh");
        let output = machine.arg(&dir).arg(seconds.to_string()).stdin(Stdio::null()).output();
        let output = output.or_fail("running the machine");
        let text = String::from_utf8_lossy(&output.stdout);
        println!("{text}");
        console.push_str(&text);
        if !output.status.success() {
            break;
        }
    }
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
