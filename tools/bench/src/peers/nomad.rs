//! Nomad's development agent, which is server and client at once. Its tasks run with the `exec` driver: in a chroot, with
//! namespaces and cgroups.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use crate::cluster::{Process, wait_until};

/// A running agent. Its tasks are killed only with the sandbox.
pub struct Nomad {
    program: PathBuf,
    dir: PathBuf,
    _agent: Process,
}

impl Nomad {
    /// The program that `deps.sh` has installed, or else the one on the `PATH`.
    pub fn find() -> Option<PathBuf> {
        let installed = integration::images::target_dir().join("clients/nomad/bin");
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::iter::once(installed).chain(std::env::split_paths(&path));
        dirs.map(|dir| dir.join("nomad")).find(|program| program.is_file())
    }

    /// Starts an agent in a new directory, and waits until it accepts tasks.
    pub fn start(program: PathBuf, dir: &Path) -> Result<Nomad> {
        fs::create_dir(dir)?;
        // By default Nomad would look for updates, Consul, Vault, Docker and the metadata services of clouds.
        let config = json!({
            "disable_update_check": true,
            "consul": {"auto_advertise": false, "server_auto_join": false, "client_auto_join": false},
            "client": {
                "cpu_total_compute": 16_000,
                "memory_total_mb": 8192,
                "options": {
                    "driver.allowlist": "exec",
                    "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
                },
                // The default chroot is a copy of the host's /usr for each task.
                "chroot_env": {"/bin/busybox": "/bin/sleep"},
            },
        });
        let file = dir.join("config.json");
        fs::write(&file, config.to_string())?;

        let mut command = Command::new(&program);
        command.args(["agent", "-dev", "-log-level=info"]);
        command.arg("-data-dir").arg(dir.join("data")).arg("-config").arg(file);
        let log = dir.join("nomad.log");
        let nomad = Nomad { _agent: Process::start(&mut command, &log)?, program, dir: dir.to_owned() };

        let is_ready = || {
            let status = nomad.command().args(["node", "status", "-self", "-t", "{{.Status}}"]).output();
            status.is_ok_and(|status| status.stdout.trim_ascii() == b"ready")
        };
        wait_until("Nomad", is_ready).with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        Ok(nomad)
    }

    /// The command that submits a job of this many instances of `sleep`, and doesn't wait for them.
    pub fn submit(&self, instances: usize) -> Result<Command> {
        let job = format!(
            r#"job "sleep" {{
  group "sleep" {{
    count = {instances}
    ephemeral_disk {{ size = 10 }}
    task "sleep" {{
      driver = "exec"
      config {{
        command = "/bin/sleep"
        args = ["86400"]
      }}
      logs {{
        max_files = 1
        max_file_size = 1
      }}
      resources {{
        cpu = 10
        memory = 32
      }}
    }}
  }}
}}
"#
        );
        let file = self.dir.join("job.hcl");
        fs::write(&file, job)?;
        let mut command = self.command();
        command.args(["job", "run", "-detach"]).arg(file);
        Ok(command)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env_remove("NOMAD_ADDR");
        command
    }
}
