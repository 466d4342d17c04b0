//! The contents of the packages that `make packages` builds, here with the binary under test.

mod shipped;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration::OrFail;
use integration::cluster::binary;
use integration::docs::repository;
use integration::process::{check_output, pdeathsig_command};

/// The output of `--version`.
fn version(program: &Path) -> String {
    check_output(pdeathsig_command(program).arg("--version"))
}

/// Checks that the systemd units in a directory are those of the repository, for a binary in the directory `bin_dir`.
#[track_caller]
fn assert_units(directory: &Path, bin_dir: &str) {
    let units = repository().join("packaging/systemd");
    let mut count = 0;
    for entry in fs::read_dir(&units).or_fail(units.display()) {
        let unit = entry.or_fail(units.display());
        let ours = fs::read_to_string(unit.path()).or_fail(unit.path().display());
        let packed = directory.join("lib/systemd/system").join(unit.file_name());
        let packed = fs::read_to_string(&packed).or_fail(packed.display());
        assert_eq!(packed, ours.replace("/usr/bin/tepui", &format!("{bin_dir}/tepui")));
        assert!(packed.contains(&format!("\nExecStart={bin_dir}/tepui ")), "{packed}");
        count += 1;
    }
    assert!(count >= 6, "at least those of master, agent, tasks, marathon, chronos and dns");
}

#[test]
#[ignore = "needs dpkg-deb"]
fn a_package_and_an_archive_contain_the_binary_and_its_files() {
    testkit::require_programs(&["dpkg-deb"]);
    let dir = tempfile::tempdir().or_fail("a directory");
    let script = repository().join("tools/scripts/packages.sh");
    let made = check_output(Command::new(script).arg(binary()).arg(dir.path()).env("COMPRESSION", "none"));
    let made: Vec<PathBuf> = made.lines().map(PathBuf::from).collect();
    let [package, archive] = made.as_slice() else { panic!("a package and an archive: {made:?}") };

    let field = |name: &str| check_output(Command::new("dpkg-deb").arg("--field").arg(package).arg(name));
    // The commit may follow the version.
    assert!(version(&binary()).starts_with(&format!("tepui {}", field("Version").trim())));
    // The binary runs here, so the libraries that it needs are installed.
    let needs = field("Depends");
    for needed in needs.trim().split(", ") {
        let name = needed.split(' ').next().unwrap_or_default();
        check_output(Command::new("dpkg-query").args(["--show", name]));
    }
    assert!(
        needs.starts_with("libc6 (>= 2.") && needs.trim().ends_with("), libgcc-s1, ca-certificates"),
        "{needs}"
    );
    check_output(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(dir.path()));
    let contents = check_output(Command::new("dpkg-deb").arg("--contents").arg(package));
    assert!(contents.lines().all(|line| line.contains(" root/root ")), "{contents}");

    let unpacked = dir.path().join("unpacked");
    check_output(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&unpacked));
    assert_eq!(version(&unpacked.join("usr/bin/tepui")), version(&binary()));
    assert_units(&unpacked.join("usr"), "/usr/bin");
    for file in [
        "etc/tepui/agent/master",
        "etc/needrestart/conf.d/tepui.conf",
        "usr/share/bash-completion/completions/tepui",
        "usr/share/zsh/vendor-completions/_tepui",
        "usr/share/fish/vendor_completions.d/tepui.fish",
        "usr/share/doc/tepui/copyright",
        "usr/share/doc/tepui/docs/security/threat-model.md",
        "usr/share/doc/tepui/changelog.gz",
        "usr/share/man/man1/tepui.1.gz",
    ] {
        assert!(fs::metadata(unpacked.join(file)).is_ok_and(|data| data.len() > 0), "{file}");
    }

    let local = dir.path().join("local");
    fs::create_dir(&local).or_fail(local.display());
    check_output(
        Command::new("tar").arg("-xzf").arg(archive).arg("--strip-components=1").arg("-C").arg(&local),
    );
    assert_eq!(version(&local.join("bin/tepui")), version(&binary()));
    assert_units(&local, "/usr/local/bin");
}

#[test]
#[ignore = "needs dpkg-deb"]
fn a_release_candidate_sorts_before_its_release() {
    testkit::require_programs(&["dpkg-deb"]);
    let dir = tempfile::tempdir().or_fail("a directory");
    let mut make = Command::new(repository().join("tools/scripts/packages.sh"));
    // The version doesn't depend on the program, so a small one will do.
    make.arg("/bin/true")
        .arg(dir.path())
        .arg("0.2.0-rc.1")
        .envs([("COMPRESSION", "none"), ("ONLY_PACKAGE", "1")]);
    let package = check_output(&mut make);

    let version = check_output(Command::new("dpkg-deb").args(["--field", package.trim(), "Version"]));
    check_output(Command::new("dpkg").args(["--compare-versions", version.trim(), "lt", "0.2.0"]));
}
