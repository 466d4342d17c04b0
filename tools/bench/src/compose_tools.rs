//! `tepui server --agent` and Docker on one host, for benchmarks in which both run the same Compose project.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use integration::FreshHost;
use integration::docker::Docker;
use integration::network::Network;

use crate::cluster::{Registry, busybox_layout, run_command, tepui_binary, wait_until};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tool {
    Tepui,
    Docker,
}

pub const TOOLS: [Tool; 2] = [Tool::Tepui, Tool::Docker];

pub struct ComposeTools {
    pub docker: Docker,
    /// For projects.
    pub dir: PathBuf,
    /// Has busybox.
    pub image: String,
    /// That of tepui.
    pub ingress: SocketAddr,
    binary: PathBuf,
    _registry: Registry,
    _host: FreshHost,
    _network: Network,
}

impl ComposeTools {
    pub fn start() -> Result<ComposeTools> {
        let network = Network::with_hosts(1);
        let mut host = FreshHost::boot(network.host(0), "bench");
        let dir = host.path("");
        let registry = Registry::start(&dir)?;
        let image = registry.push(&busybox_layout(&dir)?, "busybox")?;
        let docker = Docker::start(&host.network, &[]);

        let binary = tepui_binary()?;
        let flags = format!("--agent --ip={} '--resources=cpus:8;mem:8192'", host.network.ip);
        let ingress = host.network.socket(80);
        let server = host.start(&format!("'{}' server {flags}", binary.display()));
        let mut join = None;
        wait_until("the server's token", || {
            let printed = server.stdout();
            join = printed
                .split_whitespace()
                .find(|word| word.starts_with("--join=tepui-user@"))
                .map(str::to_owned);
            join.is_some()
        })?;
        let tools = ComposeTools {
            docker,
            dir,
            image,
            ingress,
            binary,
            _registry: registry,
            _host: host,
            _network: network,
        };

        wait_until("the login", || run_command(tools.tepui("login").args(&join)).is_ok())?;
        wait_until("the agent", || run_command(tools.tepui("run").args(["--", "true"])).is_ok())?;
        Ok(tools)
    }

    pub fn tepui(&self, name: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg(name).env("HOME", &self.dir).env_remove("XDG_CONFIG_HOME").env_remove("TEPUI_CONTEXT");
        command
    }

    pub fn compose(&self, tool: Tool) -> Command {
        match tool {
            Tool::Tepui => self.tepui("compose"),
            Tool::Docker => self.docker.compose(),
        }
    }
}
