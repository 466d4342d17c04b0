//! Finds the commit that is built, for `tepui --version`: in the variable `TEPUI_COMMIT`, in `commit.txt`, which `git archive`
//! fills in for tarballs, or in the clone. Elsewhere the version stands alone.
//!
//! Also has the linker merge identical functions in a release build, if it can.

use std::path::Path;
use std::process::Command;

/// Many instances of generic code compile to the same bytes. lld, the default on x86-64, has this option; GNU ld doesn't.
const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=commit.txt");
    println!("cargo::rerun-if-env-changed=TEPUI_COMMIT");
    let from_variable = std::env::var("TEPUI_COMMIT").ok();
    let archived = std::fs::read_to_string("commit.txt").ok();
    let commit =
        [from_variable, archived].into_iter().flatten().find(|text| is_commit(text)).or_else(of_clone);
    println!("cargo::rustc-env=TEPUI_COMMIT={}", commit.unwrap_or_default().trim());
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && linker_accepts(FOLD_IDENTICAL_CODE)
    {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }
}

/// Links an empty program as cargo would link ours, with one more argument.
fn linker_accepts(argument: &str) -> bool {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let directory = variable("OUT_DIR");
    let source = Path::new(&directory).join("probe.rs");
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(&source).args(["--out-dir", &directory, "--target", &variable("TARGET")]);
    // Cargo separates these flags with the ASCII unit separator.
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(std::env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={argument}"));
    std::fs::write(&source, "fn main() {}").is_ok()
        && rustc.output().is_ok_and(|output| output.status.success())
}

/// Whether the text is a commit hash, and not, for example, the unexpanded placeholder in `commit.txt`.
fn is_commit(text: &str) -> bool {
    let text = text.trim();
    text.len() >= 7 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The commit of the git clone; none if the source lies inside the repository of another project.
fn of_clone() -> Option<String> {
    let top = git(&["rev-parse", "--show-toplevel"])?;
    let workspace = Path::new("..").canonicalize().ok()?;
    if Path::new(&top).canonicalize().ok()? != workspace {
        return None;
    }
    // The log of HEAD grows with each commit and checkout.
    for file in ["logs/HEAD", "HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
            break;
        }
    }
    git(&["rev-parse", "HEAD"]).filter(|text| is_commit(text))
}

fn git(arguments: &[&str]) -> Option<String> {
    // Git refuses to read a clone that belongs to another user unless it is marked as safe.
    let output = Command::new("git").args(["-c", "safe.directory=*"]).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
