//! Runs the user's Docker, podman or buildah. It never gets credentials of the cluster.

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use command_line::print::visible;
use compose::Project;
use compose::build::Build;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const INSTALL: &str = if cfg!(target_os = "macos") {
    "`brew install podman && podman machine init --now`"
} else {
    "`sudo apt-get install buildah` or `sudo dnf install buildah`"
};
/// How much of a builder's last output is searched for the cause of its failure.
const TAIL_BYTES: usize = 16 << 10;
const MAX_CAUSE_CHARS: usize = 400;
/// Remedies for failures that come from a builder's defaults, by lower-case words in its output.
const REMEDIES: [(&str, &str); 4] = [
    (
        "unknown instruction",
        "If the Dockerfile has heredocs (<<), it needs buildah 1.33, podman 4.8 or Docker 23",
    ),
    (
        "did not resolve to an alias",
        "To use Docker Hub as Docker does, add `unqualified-search-registries = [\"docker.io\"]` to registries.conf",
    ),
    (
        "did not get container create message",
        "It can't start containers here; try --builder_args=--isolation=chroot",
    ),
    ("http response to https client", "Declare that registry as insecure in the builder's own configuration"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Builder {
    Docker,
    Podman,
    Buildah,
}

impl Builder {
    pub const ALL: [Builder; 3] = [Builder::Docker, Builder::Podman, Builder::Buildah];

    pub fn name(self) -> &'static str {
        match self {
            Builder::Docker => "docker",
            Builder::Podman => "podman",
            Builder::Buildah => "buildah",
        }
    }

    /// The first builder that works. A Docker client without a daemon doesn't.
    pub async fn find(wanted: Option<Builder>) -> anyhow::Result<Builder> {
        let mut reasons = Vec::new();
        for builder in Builder::ALL.into_iter().filter(|one| wanted.is_none_or(|wanted| wanted == *one)) {
            let mut probe =
                builder.command(if builder == Builder::Buildah { "containers" } else { "version" });
            match tokio::time::timeout(PROBE_TIMEOUT, builder.output(&mut probe)).await {
                // The package podman-docker installs podman under Docker's name.
                Ok(Ok(version)) if version.lines().next().is_some_and(|line| line.contains("Podman")) => {
                    return Ok(Builder::Podman);
                }
                Ok(Ok(_)) => return Ok(builder),
                Ok(Err(error)) => reasons.push(error.to_string()),
                Err(_) => reasons.push(format!("{} doesn't respond", builder.name())),
            }
        }
        let other = if wanted.is_some() { "choose another with --builder, or " } else { "" };
        bail!(
            "`build` needs a builder on this machine ({}); {other}install one with {INSTALL}. With --no_build, \
             services keep their deployed images",
            reasons.join("; ")
        )
    }

    fn command(self, verb: &str) -> Command {
        let mut command = Command::new(self.name());
        command.arg(verb).stdin(Stdio::null()).kill_on_drop(true);
        // podman and buildah refuse even an export if this variable names a directory without logins.
        let has_no_logins = |directory: OsString| !Path::new(&directory).join("config.json").exists();
        if self != Builder::Docker && std::env::var_os("DOCKER_CONFIG").is_some_and(has_no_logins) {
            command.env_remove("DOCKER_CONFIG");
        }
        command
    }

    /// Whether it builds for this platform unasked. With `--platform`, podman and buildah look for a newer base image
    /// in each build, which is slow offline and restarts unchanged services.
    pub fn is_native(self, platform: &str) -> bool {
        let is_remote =
            ["CONTAINER_HOST", "CONTAINER_CONNECTION"].iter().any(|name| std::env::var_os(name).is_some());
        let is_own = matches!(
            (std::env::consts::ARCH, platform),
            ("x86_64", "linux/amd64") | ("aarch64", "linux/arm64/v8")
        );
        self != Builder::Docker && is_own && !is_remote
    }

    /// Runs a command silently, and returns its output.
    async fn output(self, command: &mut Command) -> anyhow::Result<String> {
        let name = self.name();
        let output = match command.output().await {
            Ok(output) => output,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => bail!("{name} is not installed"),
            Err(error) => bail!("{name} can't be started: {error}"),
        };
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{name}: {}",
            explain(&errors).unwrap_or_else(|| output.status.to_string())
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command whose output the user sees. Standard output is kept for the plan.
    async fn show(self, command: &mut Command) -> anyhow::Result<()> {
        let mut child = command.stdout(std::io::stderr()).stderr(Stdio::piped()).spawn()?;
        let mut errors = child.stderr.take().context("the builder has no standard error")?;
        let mut tail = Vec::new();
        let mut buffer = vec![0; TAIL_BYTES];
        while let length @ 1.. = errors.read(&mut buffer).await? {
            // A closed pipe must not fail the build.
            let _ = std::io::stderr().write_all(&buffer[..length]);
            tail.extend_from_slice(&buffer[..length]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
        }
        let status = child.wait().await?;
        let cause = || explain(&String::from_utf8_lossy(&tail)).unwrap_or_else(|| status.to_string());
        ensure!(status.success(), "{}: {}", self.name(), cause());
        Ok(())
    }

    /// Compose builds with BuildKit. Docker before version 23 has it, but not as its default.
    async fn has_optional_buildkit(self) -> bool {
        let version = self.output(&mut self.command("--version")).await.unwrap_or_default();
        ["Docker version 19.", "Docker version 20."].iter().any(|old| version.starts_with(old))
    }

    /// Unlike Docker and podman, buildah may look for a newer base image in each build. Since version 1.24 it can be
    /// told not to.
    async fn has_pull_policies(self) -> bool {
        let version = self.output(&mut self.command("--version")).await.unwrap_or_default();
        let minor = version
            .strip_prefix("buildah version 1.")
            .and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        minor.is_some_and(|minor| minor >= 24)
    }

    /// Builds an image, and returns its id. `scratch` is an empty directory.
    pub async fn build(
        self,
        build: &Build,
        project: &Project,
        arguments: &[String],
        scratch: &Path,
    ) -> anyhow::Result<String> {
        let context = Path::new(&build.context);
        let mut dockerfile = Path::new(&build.dockerfile).to_owned();
        ensure!(
            context.is_relative() || context.is_dir(),
            "the context {} is not a directory",
            context.display()
        );
        if let Some(text) = &build.dockerfile_inline {
            dockerfile = scratch.join("Dockerfile");
            fs::write(&dockerfile, text)?;
        } else if context.is_absolute() {
            dockerfile = find_dockerfile(context, &build.dockerfile)?;
        }
        let id_file = scratch.join("id");
        let mut command = self.command("build");
        command.current_dir(&project.directory).arg("--file").arg(&dockerfile).arg("--iidfile").arg(&id_file);
        // The name keeps `image prune` from removing the cache.
        command.arg("--tag").arg(&build.repository);
        command.envs(project.environment.iter().filter(|(name, _)| build.variables.contains(*name)));
        if self == Builder::Docker {
            // Attestations differ in each build. The classic builder would refuse `--provenance=false`.
            command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1").args(&build.flags);
            if build.flags.iter().any(|flag| flag.starts_with("--secret=") || flag.starts_with("--ssh="))
                || std::env::var_os("DOCKER_BUILDKIT").is_none() && self.has_optional_buildkit().await
            {
                command.env("DOCKER_BUILDKIT", "1");
            }
        } else {
            // The OCI format drops HEALTHCHECK and SHELL.
            command.args(["--layers", "--format=docker"]);
            let has_policy = build.flags.iter().chain(arguments).any(|flag| flag.starts_with("--pull"));
            if self == Builder::Buildah && !has_policy && self.has_pull_policies().await {
                command.arg("--pull=missing");
            }
            command.args(
                build.flags.iter().map(|flag| if flag == "--pull" { "--pull-always" } else { flag.as_str() }),
            );
        }
        self.show(command.args(arguments).arg(context)).await?;
        let id = fs::read_to_string(id_file).context("the builder has reported no image")?;
        Ok(id.trim().trim_start_matches("sha256:").to_owned())
    }

    /// Writes an image to a new file in the format of `docker save`.
    pub async fn export(self, id: &str, file: &Path) -> anyhow::Result<()> {
        let mut command = self.command(if self == Builder::Buildah { "push" } else { "save" });
        if self == Builder::Buildah {
            let mut target = OsString::from("docker-archive:");
            target.push(file);
            command.arg(id).arg(target);
        } else {
            command.arg("--output").arg(file).arg(id);
        }
        self.output(&mut command).await.map(drop)
    }

    /// Pushes an image to an outside registry with the builder's own login, and returns its digest.
    pub async fn push(self, id: &str, repository: &str, scratch: &Path) -> anyhow::Result<String> {
        let name = format!("{repository}:latest");
        if self != Builder::Docker {
            let file = scratch.join("digest");
            let target = format!("docker://{name}");
            self.show(self.command("push").arg("--digestfile").arg(&file).arg(id).arg(target)).await?;
            return Ok(fs::read_to_string(file)?.trim().to_owned());
        }
        self.output(self.command("tag").arg(id).arg(&name)).await?;
        self.show(self.command("push").arg(&name)).await?;
        let names = self.output(self.command("inspect").args(["--format={{json .RepoDigests}}", id])).await?;
        let names: Vec<String> = serde_json::from_str(&names)?;
        let prefix = format!("{}@", repository.trim_start_matches("docker.io/"));
        let digest = names.iter().find_map(|name| name.strip_prefix(&prefix));
        digest.map(str::to_owned).context("docker has reported no digest")
    }
}

/// Builders also take these other names in place of the default one.
fn find_dockerfile(context: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let others = ["dockerfile", "Containerfile"].into_iter().filter(|_| name == "Dockerfile");
    let found = [name].into_iter().chain(others).map(|name| context.join(name)).find(|path| path.is_file());
    found.with_context(|| format!("there is no file {}", context.join(name).display()))
}

/// The cause of a failure in a builder's standard error, with its remedy if one is known.
fn explain(output: &str) -> Option<String> {
    let mut lines = output.lines().map(str::trim).filter(|line| !line.is_empty()).rev();
    let marked = lines.clone().find_map(|line| line.strip_prefix("Error: ").or(line.strip_prefix("ERROR: ")));
    // buildah appends a dump of the step.
    let line = marked.or_else(|| lines.next())?.split(" &imagebuilder.").next()?;
    let cause = visible(&line.chars().take(MAX_CAUSE_CHARS).collect::<String>());
    let output = output.to_ascii_lowercase();
    Some(match REMEDIES.iter().find(|(words, _)| output.contains(words)) {
        Some((_, remedy)) => format!("{cause}. {remedy}"),
        None => cause,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_explained_by_its_last_error() {
        assert_eq!(explain("\n"), None);
        assert_eq!(explain("oops\nexit code: 1\n\n").unwrap(), "exit code: 1");
        assert_eq!(
            explain("Error: a\nERROR: failed to solve\nView build details").unwrap(),
            "failed to solve"
        );
        let heredoc = explain("Error: Unknown instruction: ECHO &imagebuilder.Step{}").unwrap();
        assert!(
            heredoc.starts_with("Unknown instruction: ECHO. If the Dockerfile has heredocs"),
            "{heredoc}"
        );
    }
}
