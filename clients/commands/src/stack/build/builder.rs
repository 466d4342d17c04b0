//! Runs the user's Docker, podman or buildah. It never gets credentials of the cluster.
//!
//! A build is a function from absolute inputs to one archive. Its result is addressed by a tag that only this build
//! has: what an image id means depends on Docker's image store, and another build may move any shared name.

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use command_line::print::visible;
use compose::Project;
use compose::build::BuildInputs;
use stack::logic::images::build::Builder;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const UNTAG_TIMEOUT: Duration = Duration::from_secs(10);
/// Has the unique tags, which are `SECONDS-RANDOM`.
const RESULT_REPOSITORY: &str = "localhost/tepui-build";
/// The age at which a unique tag is taken for that of a killed command.
const STALE_TAG_SECONDS: i64 = 24 * 3600;
/// The builders' variables that name a file or a directory.
const PATH_VARIABLES: [&str; 9] = [
    "BUILDX_CONFIG",
    "CONTAINERS_CONF",
    "CONTAINERS_REGISTRIES_CONF",
    "CONTAINERS_STORAGE_CONF",
    "DOCKER_CERT_PATH",
    "DOCKER_CONFIG",
    "REGISTRY_AUTH_FILE",
    "SSH_AUTH_SOCK",
    "TMPDIR",
];
/// Flags that Docker's classic builder lacks.
const BUILDKIT_FLAGS: [&str; 5] =
    ["--allow=", "--build-context=", "--no-cache-filter=", "--secret=", "--ssh="];
/// Flags that podman and buildah lack, with their Compose keys.
const DOCKER_FLAGS: [(&str, &str); 2] =
    [("--allow=", "build.entitlements or build.privileged"), ("--no-cache-filter=", "build.no_cache_filter")];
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

/// One run of a builder.
pub(crate) struct Request<'a> {
    pub inputs: &'a BuildInputs,
    pub project: &'a Project,
    pub platform: Option<&'a str>,
    /// The lasting names of the result. They keep `image prune` from removing the cache.
    pub names: Vec<&'a str>,
    /// `--builder_args`.
    pub arguments: &'a [String],
}

/// The result of a build, by its unique tag. Dropping it removes that tag.
pub(crate) struct BuiltImage {
    builder: Program,
    name: String,
}

/// A builder on this machine.
#[derive(Clone, Copy)]
pub(crate) struct Program(pub Builder);

impl Program {
    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// The first builder that works. A Docker client without a daemon doesn't.
    pub async fn find(wanted: Option<Builder>) -> anyhow::Result<Program> {
        let mut reasons = Vec::new();
        for builder in Builder::ALL
            .into_iter()
            .filter(|builder| wanted.is_none_or(|wanted| wanted == *builder))
            .map(Program)
        {
            let mut probe =
                builder.command(if builder.0 == Builder::Buildah { "containers" } else { "version" });
            match tokio::time::timeout(PROBE_TIMEOUT, builder.output(&mut probe)).await {
                // The package podman-docker installs podman under Docker's name.
                Ok(Ok(version)) if version.lines().next().is_some_and(|line| line.contains("Podman")) => {
                    return Ok(Program(Builder::Podman));
                }
                Ok(Ok(_)) => return Ok(builder),
                Ok(Err(error)) => reasons.push(error.to_string()),
                Err(_) => reasons.push(format!("{} doesn't respond", builder.name())),
            }
        }
        let alternative = if wanted.is_some() { "choose another with --builder, or " } else { "" };
        bail!(
            "`build` needs a builder on this machine ({}); {alternative}install one with {INSTALL}. With --no_build, \
             services keep their deployed images",
            reasons.join("; ")
        )
    }

    fn command(self, verb: &str) -> Command {
        let mut command = Command::new(self.name());
        command.arg(verb).stdin(Stdio::null()).kill_on_drop(true);
        // Paths are made absolute, because a build has another working directory than this process.
        for name in PATH_VARIABLES {
            if let Some(path) = std::env::var_os(name).and_then(|path| std::path::absolute(path).ok()) {
                command.env(name, path);
            }
        }
        // podman and buildah refuse even an export if this variable names a directory without logins.
        let has_no_logins = |directory: OsString| !Path::new(&directory).join("config.json").exists();
        if self.0 != Builder::Docker && std::env::var_os("DOCKER_CONFIG").is_some_and(has_no_logins) {
            command.env_remove("DOCKER_CONFIG");
        }
        command
    }

    /// Whether it builds for this platform unasked. With `--platform`, podman and buildah look for a newer base image
    /// in each build, which is slow offline and restarts unchanged services.
    pub fn is_native(self, platform: &str) -> bool {
        let is_remote =
            ["CONTAINER_HOST", "CONTAINER_CONNECTION"].iter().any(|name| std::env::var_os(name).is_some());
        self.0 != Builder::Docker && is_host_platform(platform) && !is_remote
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

    /// Empty if the builder doesn't tell. It then builds with its defaults.
    async fn version(self) -> String {
        client::decoration(self.output(&mut self.command("--version")).await).unwrap_or_default()
    }

    /// Whether this is Docker 19 or 20, which has BuildKit, but not as its default. Compose builds with BuildKit.
    async fn has_optional_buildkit(self) -> bool {
        let version = self.version().await;
        ["Docker version 19.", "Docker version 20."].iter().any(|old| version.starts_with(old))
    }

    /// Whether this is buildah 1.24 or later, which accepts `--pull=missing`.
    /// Without that flag, buildah may look for a newer base image in each build.
    async fn has_pull_policies(self) -> bool {
        let version = self.version().await;
        let minor = version
            .strip_prefix("buildah version 1.")
            .and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        minor.is_some_and(|minor| minor >= 24)
    }

    /// Removes the unique tags that killed commands have left. A failure only leaves them to the next command.
    pub async fn remove_stale_tags(self) {
        let mut list = self.command("images");
        list.arg("--format={{.Tag}}").arg(format!("--filter=reference={RESULT_REPOSITORY}"));
        let Some(tags) = client::decoration(self.output(&mut list).await) else { return };
        let cutoff = jiff::Timestamp::now().as_second() - STALE_TAG_SECONDS;
        for tag in tags.split_whitespace() {
            let started = tag.split_once('-').and_then(|(seconds, _)| seconds.parse::<i64>().ok());
            if started.is_some_and(|started| started < cutoff) {
                let _ = self.output(self.command("rmi").arg(format!("{RESULT_REPOSITORY}:{tag}"))).await;
            }
        }
    }

    /// Takes the result of an earlier build, by its lasting name.
    pub async fn reuse(self, name: &str) -> anyhow::Result<BuiltImage> {
        let image = BuiltImage::new(self)?;
        self.output(self.command("tag").arg(name).arg(&image.name)).await?;
        Ok(image)
    }

    /// Builds an image. `scratch` is an empty directory with an absolute path.
    pub async fn build(self, request: &Request<'_>, scratch: &Path) -> anyhow::Result<BuiltImage> {
        let Request { inputs, project, arguments, .. } = *request;
        let context = Path::new(&inputs.context);
        let mut dockerfile = Path::new(&inputs.dockerfile).to_owned();
        ensure!(
            context.is_relative() || context.is_dir(),
            "the context {} is not a directory",
            context.display()
        );
        if let Some(text) = &inputs.dockerfile_inline {
            dockerfile = scratch.join("Dockerfile");
            fs::write(&dockerfile, text)?;
        } else if context.is_absolute() {
            dockerfile = find_dockerfile(context, &inputs.dockerfile)?;
        }

        let mut command = self.command("build");
        command.current_dir(self.prepare_directory(request, &dockerfile, scratch)?);
        command.arg("--file").arg(&dockerfile);
        command.envs(project.environment.iter().filter(|(name, _)| inputs.variables.contains(*name)));
        self.add_flags(&mut command, request).await?;
        command.args(request.platform.map(|platform| format!("--platform={platform}")));

        let image = BuiltImage::new(self)?;
        let names = request.names.iter().copied().chain([image.name.as_str()]);
        command.args(names.map(|name| format!("--tag={name}")));
        self.show(command.args(arguments).arg(context)).await?;
        Ok(image)
    }

    /// Returns the working directory of a build. It is empty unless there are `--builder_args`, in which any word may
    /// be a path relative to the project.
    fn prepare_directory(
        self,
        request: &Request<'_>,
        dockerfile: &Path,
        scratch: &Path,
    ) -> anyhow::Result<PathBuf> {
        let project = &request.project.directory;
        let directory = scratch.join("work");
        fs::create_dir(&directory)?;
        if request.arguments.is_empty() {
            return Ok(directory);
        }

        // podman and buildah look for the Dockerfile of a remote context in the working directory first.
        let local_dockerfile = project.join(dockerfile);
        if self.0 == Builder::Docker || dockerfile.is_absolute() || !local_dockerfile.exists() {
            return Ok(project.clone());
        }

        // Mirror the project with symlinks, without the entry that leads to that local Dockerfile.
        for entry in fs::read_dir(project)? {
            let entry = entry?;
            if !local_dockerfile.starts_with(entry.path()) {
                std::os::unix::fs::symlink(entry.path(), directory.join(entry.file_name()))?;
            }
        }
        Ok(directory)
    }

    /// Adds the flags of the inputs in this builder's spelling, and what makes it build as Compose does.
    async fn add_flags(self, command: &mut Command, request: &Request<'_>) -> anyhow::Result<()> {
        let flags = &request.inputs.flags;
        let has = |prefix: &str| flags.iter().any(|flag| flag.starts_with(prefix));
        if self.0 == Builder::Docker {
            // Attestations differ in each build. The classic builder would refuse `--provenance=false`.
            command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1").args(flags);
            if BUILDKIT_FLAGS.into_iter().any(has)
                || (std::env::var_os("DOCKER_BUILDKIT").is_none() && self.has_optional_buildkit().await)
            {
                command.env("DOCKER_BUILDKIT", "1");
            }
            return Ok(());
        }

        if let Some((_, keys)) = DOCKER_FLAGS.iter().find(|(flag, _)| has(flag)) {
            bail!("{} has no flag for {keys}; remove the key, or use --builder=docker", self.name());
        }
        // The OCI format drops HEALTHCHECK and SHELL.
        command.args(["--layers", "--format=docker"]);
        let has_policy = flags.iter().chain(request.arguments).any(|flag| flag.starts_with("--pull"));
        if self.0 == Builder::Buildah && !has_policy && self.has_pull_policies().await {
            command.arg("--pull=missing");
        }
        command.args(flags.iter().map(|flag| if flag == "--pull" { "--pull-always" } else { flag.as_str() }));
        Ok(())
    }
}

impl BuiltImage {
    fn new(builder: Program) -> anyhow::Result<BuiltImage> {
        let random = getrandom::u64().ok().context("failed to get random bytes")?;
        let name = format!("{RESULT_REPOSITORY}:{}-{random:016x}", jiff::Timestamp::now().as_second());
        Ok(BuiltImage { builder, name })
    }

    /// Writes the image to a new file in the format of `docker save`.
    pub async fn export(&self, file: &Path) -> anyhow::Result<()> {
        let builder = self.builder;
        let mut command = builder.command(if builder.0 == Builder::Buildah { "push" } else { "save" });
        if builder.0 == Builder::Buildah {
            let mut target = OsString::from("docker-archive:");
            target.push(file);
            command.arg(&self.name).arg(target);
        } else {
            command.arg("--output").arg(file).arg(&self.name);
        }
        builder.output(&mut command).await.map(drop)
    }

    /// Pushes the image to an outside registry with the builder's own credentials. Docker writes no `digest_file`.
    pub async fn push_as(&self, target: &str, digest_file: Option<&Path>) -> anyhow::Result<()> {
        let builder = self.builder;
        let mut push = builder.command("push");
        if builder.0 == Builder::Docker {
            builder.output(builder.command("tag").arg(&self.name).arg(target)).await?;
            return builder.show(push.arg(target)).await;
        }

        if let Some(file) = digest_file {
            push.arg("--digestfile").arg(file);
        }
        builder.show(push.arg(&self.name).arg(format!("docker://{target}"))).await
    }

    /// Pushes the image with the tag `latest`, and returns its digest.
    pub async fn push(&self, repository: &str, scratch: &Path) -> anyhow::Result<String> {
        let builder = self.builder;
        let file = scratch.join("digest");
        self.push_as(&format!("{repository}:latest"), Some(&file)).await?;
        if builder.0 != Builder::Docker {
            return Ok(fs::read_to_string(file)?.trim().to_owned());
        }

        let mut inspect = builder.command("inspect");
        inspect.arg("--format={{json .RepoDigests}}").arg(&self.name);
        let names: Vec<String> = serde_json::from_str(&builder.output(&mut inspect).await?)?;
        let prefix = format!("{}@", repository.trim_start_matches("docker.io/"));
        let digest = names.iter().find_map(|name| name.strip_prefix(&prefix));
        digest.map(str::to_owned).context("docker has reported no digest")
    }
}

impl Drop for BuiltImage {
    /// Blocks, because it must also run when a signal cancels the command. The lasting names keep the image.
    fn drop(&mut self) {
        let mut command = self.builder.command("rmi");
        command.arg(&self.name).stdout(Stdio::null()).stderr(Stdio::null());
        let Ok(mut child) = command.as_std_mut().spawn() else { return };
        // Waits on a thread, because `Child::wait` has no timeout.
        let (exited, exit) = mpsc::channel();
        std::thread::spawn(move || exited.send(child.wait()));
        let _ = exit.recv_timeout(UNTAG_TIMEOUT);
    }
}

pub(super) fn is_host_platform(platform: &str) -> bool {
    matches!((std::env::consts::ARCH, platform), ("x86_64", "linux/amd64") | ("aarch64", "linux/arm64/v8"))
}

/// The path of the Dockerfile in a local context.
/// Like the builders, accepts `dockerfile` and `Containerfile` in place of the default name.
fn find_dockerfile(context: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let mut names = vec![name];
    if name == "Dockerfile" {
        names.extend(["dockerfile", "Containerfile"]);
    }
    let found = names.into_iter().map(|name| context.join(name)).find(|path| path.is_file());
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
