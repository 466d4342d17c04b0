//! Runs the admin's program that publishes TXT records for DNS-01, as `HOOK present|cleanup NAME VALUE`. That is also the
//! convention of lego's `exec` provider.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::Access;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::names::{DnsDomains, record_name};

/// Timeout of one call.
pub(super) const HOOK_TIMEOUT: Duration = Duration::from_secs(300);
/// Time to read the rest of the output after the exit. A process in the background may keep the pipes open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Bytes that are kept of each output: half from its start, and half from its end.
const MAX_OUTPUT: usize = 4096;
/// Stands for the middle of a longer output.
const GAP: &[u8] = b"\n...\n";
/// Characters that are shown of a line.
const MAX_LINE: usize = 300;
/// The only variables that the hook inherits besides `HOME`, since others may hold secrets.
const VARIABLES: [&str; 3] = ["PATH", "LANG", "TZ"];
const STICKY_BIT: u32 = 0o1000;

/// The program for DNS-01, and the domains for which it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ingress) struct DnsHook {
    pub(in crate::ingress) program: PathBuf,
    pub(in crate::ingress) domains: DnsDomains,
}

/// The TXT record for one challenge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TxtRecord {
    /// The name that the ACME server validates.
    pub(super) domain: String,
    /// In base64url.
    pub(super) value: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HookError {
    #[error("--acme_dns_hook can't be run: {0}")]
    Unusable(#[from] io::Error),
    #[error("--acme_dns_hook failed ({status}): {summary}")]
    Failed { status: ExitStatus, summary: String },
    #[error("--acme_dns_hook was killed after {} seconds: {summary}", .limit.as_secs())]
    TimedOut { limit: Duration, summary: String },
}

impl DnsHook {
    /// What to do if [`DnsHook::check`] fails.
    pub(in crate::ingress) const REMEDY: &str = "give a program that only root can change, in a place that a service's sandbox doesn't hide, such as /etc/tepui";

    /// Reports an unusable program before a renewal needs it. Never returns.
    pub(super) async fn report_unusable(self) {
        loop {
            let problem = self.check().err().map(|error| {
                let cause = HookError::Unusable(error);
                Problem::warning(
                    ProblemKind::CertificateOrderFailed,
                    Subject::this_host(),
                    cause,
                    DnsHook::REMEDY,
                )
            });
            problems::set("DNS hook", problem);
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Checks that this process can run the program, and that no other user can replace it. Returns its real path.
    pub(in crate::ingress) fn check(&self) -> io::Result<PathBuf> {
        let given = std::path::absolute(&self.program)?;
        let program = given
            .canonicalize()
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", given.display())))?;
        given.ancestors().chain(program.ancestors()).try_for_each(check_writers)?;
        if !program.is_file() || !is_executable(&program) {
            return Err(io::Error::other("it is not an executable file"));
        }
        // A binary may be executable without being readable.
        let Some(start) = read_start(&program) else { return Ok(program) };
        if !start.starts_with(b"#!") && !start.starts_with(b"\x7fELF") {
            return Err(io::Error::other("a script must begin with a line such as #!/bin/sh"));
        }
        if let Some(interpreter) = interpreter_of(&start)
            && !is_executable(&interpreter)
        {
            let shown = interpreter.to_string_lossy();
            return Err(io::Error::other(format!("its interpreter {} can't be run", shown.escape_debug())));
        }
        Ok(program)
    }

    /// Publishes a record. It needs a [`DnsHook::clean_up`] even if this fails.
    pub(super) async fn present(&self, record: &TxtRecord) -> Result<(), HookError> {
        self.run("present", record, HOOK_TIMEOUT).await
    }

    /// Removes a record. A failure is only logged, since a leftover record does no harm.
    pub(super) async fn clean_up(&self, record: &TxtRecord, limit: Duration) {
        if let Err(error) = self.run("cleanup", record, limit).await {
            tracing::warn!(%error, "failed to remove the TXT record {}", record_name(&record.domain));
        }
    }

    async fn run(&self, action: &str, record: &TxtRecord, limit: Duration) -> Result<(), HookError> {
        if !self.domains.contains(&record.domain) {
            return Err(io::Error::other("the name is not in --acme_dns_domains").into());
        }

        let mut command = Command::new(self.check()?);
        command.arg(action).arg(record_name(&record.domain)).arg(&record.value);
        command.env_clear().envs(VARIABLES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        // systemd: a unit without `User=` has no `HOME`, so it may have to come from the user database.
        command.envs(std::env::home_dir().map(|home| ("HOME", home)));
        command.current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut group = ProcessGroup(command.spawn()?);
        let mut output = Vec::new();
        let mut errors = Vec::new();
        let status = group.wait(limit, &mut output, &mut errors).await;

        let summary = summarize(&errors).or_else(|| summarize(&output));
        let summary = summary.unwrap_or_else(|| "it printed nothing".to_owned());
        let error = match status.transpose()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => HookError::Failed { status, summary },
            None => HookError::TimedOut { limit, summary },
        };

        let stdout = String::from_utf8_lossy(&output);
        let stderr = String::from_utf8_lossy(&errors);
        tracing::warn!(?stdout, ?stderr, "--acme_dns_hook {action} {} failed", record_name(&record.domain));
        Err(error)
    }
}

/// A child that leads a process group. Dropping it kills the group, unless the child has exited.
struct ProcessGroup(Child);

impl ProcessGroup {
    /// Waits for the child's exit, and keeps the ends of its outputs. `None` after the time limit.
    async fn wait(
        &mut self,
        limit: Duration,
        output: &mut Vec<u8>,
        errors: &mut Vec<u8>,
    ) -> Option<io::Result<ExitStatus>> {
        let stdout = self.0.stdout.take();
        let stderr = self.0.stderr.take();
        let mut reading = pin!(async {
            tokio::join!(keep_ends(stdout, output), keep_ends(stderr, errors));
        });
        let mut exit = pin!(timeout(limit, self.0.wait()));
        tokio::select! {
            status = &mut exit => {
                let _ = timeout(OUTPUT_TIMEOUT, reading).await;
                status.ok()
            }
            () = &mut reading => exit.await.ok(),
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A child has an id only until it is reaped, so the id can't be another process'.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Reads a pipe to its end, and keeps [`MAX_OUTPUT`] bytes.
async fn keep_ends(pipe: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let mut buffer = vec![0; MAX_OUTPUT];
    let half = MAX_OUTPUT / 2;
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..count]);
        if kept.len() > MAX_OUTPUT {
            kept.drain(half..kept.len() - half);
            kept[half - GAP.len()..half].copy_from_slice(GAP);
        }
    }
}

/// The first line that isn't blank, and the last if it differs, each shortened and without control characters.
fn summarize(output: &[u8]) -> Option<String> {
    let clean = |line: &str| -> String {
        line.chars().take(MAX_LINE).map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    let text = String::from_utf8_lossy(output);
    // A progress meter ends its lines with a carriage return.
    let mut lines = text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty());
    let first = clean(lines.next()?);
    match lines.next_back().map(clean) {
        Some(last) if last != first => Some(format!("{first} ... {last}")),
        _ => Some(first),
    }
}

/// Fails if a user other than root and this process' can replace a file, or the entries of a directory.
fn check_writers(path: &Path) -> io::Result<()> {
    let is_trusted = |owner: u32| owner == 0 || owner == geteuid().as_raw();
    let metadata = fs::metadata(path)?;
    // In a sticky directory only an entry's owner can replace it.
    let is_sticky = metadata.is_dir() && metadata.mode() & STICKY_BIT != 0;
    let is_writable = metadata.mode() & 0o022 != 0 && !is_sticky;
    if is_writable || !is_trusted(metadata.uid()) || !is_trusted(fs::symlink_metadata(path)?.uid()) {
        return Err(io::Error::other(format!("other users may write {}", path.display())));
    }
    Ok(())
}

/// Also false on a file system that is mounted with `noexec`.
fn is_executable(path: &Path) -> bool {
    rustix::fs::access(path, Access::EXEC_OK).is_ok()
}

/// The bytes by which the kernel decides how to run a file.
fn read_start(program: &Path) -> Option<Vec<u8>> {
    let mut start = Vec::new();
    File::open(program).ok()?.take(256).read_to_end(&mut start).ok()?;
    Some(start)
}

/// The program in a script's `#!` line, as the kernel reads it: a carriage return belongs to the name.
fn interpreter_of(start: &[u8]) -> Option<PathBuf> {
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let word = line.split(|byte| matches!(byte, b' ' | b'\t')).find(|word| !word.is_empty())?;
    Some(OsStr::from_bytes(word).into())
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn hook_in(dir: &Path, script: &str) -> DnsHook {
        let program = dir.join("hook");
        fs::write(&program, script).unwrap();
        set_mode(&program, 0o700);
        set_mode(dir, 0o700);
        DnsHook { program, domains: DnsDomains::parse("shop.example").unwrap() }
    }

    fn record(domain: &str) -> TxtRecord {
        TxtRecord { domain: domain.to_owned(), value: "-value".to_owned() }
    }

    #[tokio::test]
    async fn hook_gets_a_home_directory_when_the_server_has_none() {
        if std::env::var_os("HOME").is_some() {
            let mut rerun = Command::new(std::env::current_exe().unwrap());
            let output = rerun.arg("hook_gets_a_home_directory").env_remove("HOME").output().await.unwrap();
            let report = String::from_utf8_lossy(&output.stdout);
            assert!(report.contains(" 1 passed"), "{report}");
            return;
        }

        let dir = tempfile::tempdir().unwrap();
        let hook =
            hook_in(dir.path(), "#!/bin/sh\ntest \"$HOME\" = \"$(getent passwd $(id -u) | cut -d: -f6)\"\n");
        hook.present(&record("shop.example")).await.unwrap();
    }

    #[tokio::test]
    async fn hook_gets_the_arguments_of_lego_and_its_first_and_last_lines_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let failure = async |body: &str, domain: &str| {
            let hook = hook_in(dir.path(), &format!("#!/bin/sh\n{body}\n"));
            hook.present(&record(domain)).await.err().map(|error| error.to_string())
        };
        assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
        let body = "echo progress; printf '\\n%s\\r\\nmore\\n' \"$* [$CARGO_MANIFEST_DIR]\" >&2; exit 3";
        assert_eq!(
            failure(body, "shop.example").await.unwrap(),
            "--acme_dns_hook failed (exit status: 3): present _acme-challenge.shop.example. -value [] ... more"
        );
        let long = failure("seq 100000; printf '50%%\\rcause\\n'; exit 1", "shop.example").await.unwrap();
        assert!(long.ends_with("): 1 ... cause"), "{long}");
        assert_eq!(failure("head -c 1000000 /dev/zero", "shop.example").await, None);
        assert!(failure("head -c 1000000 /dev/zero; exit 1", "shop.example").await.unwrap().len() < 400);
        assert!(failure("true", "evilshop.example").await.unwrap().contains("not in --acme_dns_domains"));
    }

    #[tokio::test]
    async fn hanging_hook_is_killed_with_its_children() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 1000 & echo started; wait"]).process_group(0).stdout(Stdio::piped());
        let mut group = ProcessGroup(command.spawn().unwrap());
        let mut stdout = group.0.stdout.take().unwrap();
        stdout.read_u8().await.unwrap();
        assert!(group.wait(Duration::from_millis(10), &mut Vec::new(), &mut Vec::new()).await.is_none());
        drop(group);
        // The pipe ends only when `sleep` has exited too.
        timeout(testkit::timeout_secs(30), stdout.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    }

    #[test]
    fn hook_that_others_may_write_or_that_cannot_run_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let hook = hook_in(dir.path(), "#!/bin/sh\r\n");
        let refusal = || hook.check().unwrap_err().to_string();
        assert_eq!(refusal(), "its interpreter /bin/sh\\r can't be run");
        fs::write(&hook.program, "exit 0\n").unwrap();
        assert!(refusal().ends_with("#!/bin/sh"));
        fs::write(&hook.program, "#! /bin/sh -e\n").unwrap();
        hook.check().unwrap();
        set_mode(&hook.program, 0o600);
        assert_eq!(refusal(), "it is not an executable file");
        for path in [hook.program.as_path(), dir.path()] {
            set_mode(path, 0o770);
            assert_eq!(refusal(), format!("other users may write {}", path.display()));
            set_mode(path, 0o700);
        }
        fs::remove_file(&hook.program).unwrap();
        assert_eq!(hook.check().unwrap_err().kind(), io::ErrorKind::NotFound);
        assert!(refusal().starts_with(hook.program.to_str().unwrap()));
    }
}
