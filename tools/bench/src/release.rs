//! Finds the binary of a release that a benchmark compares with.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

/// The optimised binary of this commit, which is built once. `TEST_RELEASED_BIN` replaces it.
pub fn released_binary(commit: &str) -> Result<PathBuf> {
    if let Some(path) = env::var_os("TEST_RELEASED_BIN") {
        return fs::canonicalize(path).context("finding TEST_RELEASED_BIN");
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/released_binary.sh");
    let output = Command::new(script).arg(commit).stderr(Stdio::inherit()).output().context(script)?;
    ensure!(output.status.success(), "{script} failed with {}", output.status);
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
}
