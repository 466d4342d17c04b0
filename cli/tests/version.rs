//! Because this package has a test here, `cargo test` builds its binary, which the tests in `integration` run.

#![forbid(unsafe_code)]

use std::process::Command;

#[test]
fn the_binary_names_its_version_and_commit() {
    let output = Command::new(env!("CARGO_BIN_EXE_tepui")).arg("--version").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.starts_with(concat!("tepui ", env!("CARGO_PKG_VERSION"))), "{text}");

    // A source tree without Git may have no commit.
    let commit: String = env!("TEPUI_COMMIT").chars().take(7).collect();
    assert!(text.contains(&commit), "{text}");
}
