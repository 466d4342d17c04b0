//! containerd and podman, each with an empty overlayfs store. Containers use the host's network, like those of `tepui run`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::cluster::{Process, run_command, wait_until};

/// `ctr` needs neither the plugin for Kubernetes nor the one that creates a directory in /opt.
const CONTAINERD_CONFIG: &str = r#"version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
"#;

/// A containerd daemon.
pub struct Containerd {
    _daemon: Process,
    socket: PathBuf,
    _state: TempDir,
}

impl Containerd {
    /// Starts a daemon with its store in a new directory, and waits until it answers.
    pub fn start(dir: &Path) -> Result<Containerd> {
        fs::create_dir(dir)?;
        let state = tempfile::tempdir_in("/run")?;
        let socket = state.path().join("socket");
        let config = dir.join("config.toml");
        fs::write(&config, CONTAINERD_CONFIG)?;
        let mut command = Command::new("containerd");
        command.arg("--config").arg(config).arg("--root").arg(dir.join("root"));
        command.arg("--state").arg(state.path()).arg("--address").arg(&socket);
        let log = dir.join("containerd.log");
        let containerd = Containerd { _daemon: Process::start(&mut command, &log)?, socket, _state: state };
        let is_ready = || containerd.socket.exists() && run_command(containerd.ctr().arg("version")).is_ok();
        wait_until("containerd", is_ready).with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        Ok(containerd)
    }

    /// The command that pulls and unpacks an image.
    pub fn pull(&self, image: &str) -> Command {
        let mut command = self.ctr();
        command.args(["images", "pull", "--plain-http", image]);
        command
    }

    /// The command that runs `/bin/true` in a container of a stored image, and removes the container.
    pub fn run_true(&self, image: &str) -> Command {
        let mut command = self.ctr();
        command.args(["run", "--rm", "--net-host", image, "bench", "/bin/true"]);
        command
    }

    fn ctr(&self) -> Command {
        let mut command = Command::new("ctr");
        command.arg("--address").arg(&self.socket);
        command
    }
}

/// A store of podman, which has no daemon.
pub struct Podman {
    root: PathBuf,
    state: TempDir,
}

impl Podman {
    /// Creates a store in a new directory.
    pub fn create(dir: &Path) -> Result<Podman> {
        let podman = Podman { root: dir.to_owned(), state: tempfile::tempdir_in("/run")? };
        // The first command creates the databases, which is no part of a pull.
        run_command(podman.command().arg("images"))?;
        Ok(podman)
    }

    /// The command that pulls and unpacks an image.
    pub fn pull(&self, image: &str) -> Command {
        let mut command = self.command();
        command.args(["pull", "--quiet", "--tls-verify=false", image]);
        command
    }

    /// The command that runs `/bin/true` in a container of a stored image, and removes the container.
    pub fn run_true(&self, image: &str) -> Command {
        let mut command = self.command();
        command.args(["run", "--rm", "--network=host", image, "/bin/true"]);
        command
    }

    fn command(&self) -> Command {
        let mut command = Command::new("podman");
        command.arg("--root").arg(&self.root);
        command.arg("--runroot").arg(self.state.path().join("run"));
        command.arg("--tmpdir").arg(self.state.path().join("tmp"));
        // The sandbox has neither systemd nor its journal.
        command.args(["--storage-driver=overlay", "--cgroup-manager=cgroupfs", "--events-backend=none"]);
        command
    }
}
