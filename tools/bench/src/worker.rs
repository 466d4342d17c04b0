//! Runs each benchmark in a process of its own, so that it can use another binary or a sandbox, and its failure doesn't
//! stop the others.

use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use crate::figures::Figures;
use crate::release::{self, Binary, released_binary};

/// Environment variable with the file for a worker's results. It is set only in a worker.
pub const RESULTS_FILE: &str = "BENCH_RESULTS_FILE";
const RERUN: &str = "BENCH_RERUN";

/// Whether this run only serves the comparison with the last release, so that it can skip the peers.
pub fn is_rerun() -> bool {
    env::var_os(RERUN).is_some()
}

/// Runs a benchmark, and compares it with the last release.
pub fn run_benchmark(name: &str) -> Result<Figures> {
    let program = env::current_exe()?;
    let mut figures = results_of(Command::new(&program).arg(name))?;
    release::compare(&mut figures, |binary| {
        let mut command = Command::new(&program);
        command.arg(name).env(RERUN, "1").stdout(Stdio::null());
        match binary {
            Binary::UnderTest => results_of(&mut command),
            Binary::Released => {
                results_of(command.env("TEPUI_BIN", released_binary()?)).context("with the last release")
            }
        }
    })?;
    Ok(figures)
}

/// Runs a command that starts `bench NAME` as a worker.
pub fn results_of(command: &mut Command) -> Result<Figures> {
    let file = tempfile::Builder::new().prefix("tepui-bench-").tempfile_in("/var/tmp")?;
    let status = command.env(RESULTS_FILE, file.path()).status()?;
    ensure!(status.success(), "its process failed with {status}");
    Ok(serde_json::from_slice(&fs::read(file.path())?)?)
}
