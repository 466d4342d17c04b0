//! The cluster of `tepui dev` on its default ports, which is what other systems are compared with.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{Process, tepui_binary};

/// A running `tepui dev`.
pub struct Dev(Process);

impl Dev {
    /// Starts the cluster in a new directory, and waits until it has printed its addresses.
    pub fn start(dir: &Path) -> Result<Dev> {
        fs::create_dir(dir)?;
        let log = dir.join("dev.log");
        let mut command = tepui()?;
        command.args(["dev", "--no-ensemble", "--resources=cpus:16;mem:8192"]).current_dir(dir);
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&log)?).spawn();
        let mut process = Process(child.context("starting tepui dev")?);
        let output = process.0.stdout.as_mut().context("tepui dev has no output")?;
        let length = BufReader::new(output).read_line(&mut String::new())?;
        ensure!(length > 0, "tepui dev has exited: {}", fs::read_to_string(&log)?);
        Ok(Dev(process))
    }

    /// Stops the cluster and its tasks.
    pub fn stop(mut self) -> Result<()> {
        let child = &mut self.0.0;
        kill_process(Pid::from_child(child), Signal::TERM)?;
        let status = child.wait()?;
        ensure!(status.success(), "tepui dev has stopped with {status}");
        Ok(())
    }
}

/// A command of the binary under test that uses the local cluster, whichever the user has logged in to.
pub fn tepui() -> Result<Command> {
    let mut command = Command::new(tepui_binary()?);
    command.env("TEPUI_CONTEXT", "local");
    Ok(command)
}
