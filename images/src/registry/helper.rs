//! Runs Docker's credential helpers: `docker-credential-NAME get` with the registry on standard input.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::docker_config::Credential;
use super::error::RegistryError;
use crate::reference::DEFAULT_REGISTRY;

/// Long, because helpers of clouds send requests to their servers.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the output; tokens of clouds have a few KiB.
const MAX_OUTPUT: u64 = 64 << 10;
/// Output of every helper that has no credentials for a registry. The exit status is 1 then, as for any failure.
const NOTHING_FOUND: &[u8] = b"credentials not found";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperOutput {
    username: String,
    secret: String,
}

/// Whether the name is safe as part of a file name.
fn is_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    !name.is_empty() && name.len() <= 100 && name.bytes().all(allowed)
}

/// Requests the credentials for a registry from the helper. Its output is never logged and never part of a message.
pub(super) async fn get_credential(name: &str, registry: &str) -> Result<Option<Credential>, RegistryError> {
    let refused =
        |program: String, why: String| RegistryError::Helper { registry: registry.to_owned(), program, why };
    if !is_name(name) {
        let why = "its name in the Docker configuration may have letters, digits, dots, dashes and underscores only";
        return Err(refused("docker-credential-…".into(), why.into()));
    }
    let program = format!("docker-credential-{name}");
    run(program.as_ref(), registry, TIMEOUT).await.map_err(|why| refused(program, why))
}

/// Runs one program; the error describes its failure.
async fn run(program: &OsStr, registry: &str, timeout: Duration) -> Result<Option<Credential>, String> {
    let mut command = Command::new(program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    // In its own process group, so that programs started by it are killed too.
    let mut child = command
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("it can't be started ({error}); is it in the PATH?"))?;

    let group = child.id();
    let outcome = match tokio::time::timeout(timeout, exchange(&mut child, registry)).await {
        Err(_) => Err(format!("it did not answer within {} s", timeout.as_secs_f32())),
        Ok(Err(error)) => Err(format!("communication with it failed ({error})")),
        Ok(Ok((_, output))) if output.len() as u64 > MAX_OUTPUT => {
            Err(format!("its output exceeds {MAX_OUTPUT} bytes"))
        }
        Ok(Ok(result)) => Ok(result),
    };
    if outcome.is_err() {
        kill_group(group);
    }
    let (success, output) = outcome?;

    if !success {
        let has_no_credentials = output.windows(NOTHING_FOUND.len()).any(|part| part == NOTHING_FOUND);
        return if has_no_credentials {
            Ok(None)
        } else {
            Err("it failed; run it by hand to see why".into())
        };
    }
    parse_credential(&output).map(Some).map_err(str::to_owned)
}

/// Parses the credentials in a helper's output.
pub(super) fn parse_credential(output: &[u8]) -> Result<Credential, &'static str> {
    let credentials: HelperOutput =
        serde_json::from_slice(output).map_err(|_| "its answer is not JSON with Username and Secret")?;
    Ok(match credentials.username.as_str() {
        // Docker's convention for an OAuth2 refresh token.
        "<token>" => Credential::IdentityToken(credentials.secret),
        _ => Credential::Password { user: credentials.username, password: credentials.secret },
    })
}

/// Sends the registry's name to the helper. Returns whether it succeeded, and its output.
async fn exchange(child: &mut Child, registry: &str) -> std::io::Result<(bool, Vec<u8>)> {
    let server = match registry {
        DEFAULT_REGISTRY => "https://index.docker.io/v1/",
        other => other,
    };
    if let Some(mut input) = child.stdin.take() {
        match input.write_all(server.as_bytes()).await {
            // A helper may close its input without reading it.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => return Err(error),
            _ => {}
        }
    }
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(MAX_OUTPUT + 1).read_to_end(&mut output).await?;
    }
    // The caller refuses oversized output whatever the status, and kills the helper, so its exit is not awaited.
    if output.len() as u64 > MAX_OUTPUT {
        return Ok((true, output));
    }
    Ok((child.wait().await?.success(), output))
}

fn kill_group(group: Option<u32>) {
    let group = group.and_then(|id| rustix::process::Pid::from_raw(i32::try_from(id).ok()?));
    if let Some(group) = group {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn helper_names_cannot_contain_paths_or_shell_syntax() {
        for good in ["ecr-login", "pass", "gcloud", "acr_env.v2"] {
            assert!(is_name(good), "{good}");
        }
        for bad in ["", "../x", "a/b", "/bin/sh", "a b", "a\0", "a;b", "é"] {
            assert!(!is_name(bad), "{bad:?}");
        }
    }

    /// A helper that never answers, with a child that outlasts the test.
    const HANGING: &str = "sleep 86400 & echo $! > pid; mv pid child; wait";

    /// Runs a shell script as a helper.
    async fn scripted(script: &str) -> (Result<Option<Credential>, String>, tempfile::TempDir) {
        use std::os::unix::fs::PermissionsExt;
        let place = tempfile::tempdir().unwrap();
        let program = place.path().join("docker-credential-x");
        let text = format!("#!/bin/sh\ncd '{}'\n{script}\n", place.path().display());
        std::fs::write(&program, text).unwrap();
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
        let timeout = if script == HANGING { Duration::from_secs(1) } else { testkit::timeout_secs(30) };
        let found = tokio::time::timeout(
            testkit::timeout_secs(60),
            run(program.as_os_str(), "r.example:5000", timeout),
        );
        (found.await.expect("the helper is not stopped"), place)
    }

    #[tokio::test]
    async fn credential_helpers_are_invoked_as_in_docker() {
        let answer = r#"echo '{"ServerURL":"x","Username":"u","Secret":"p"}'"#;
        let (found, place) = scripted(&format!(r#"echo "$1 $(cat)" > asked; {answer}"#)).await;
        assert_eq!(found, Ok(Some(Credential::Password { user: "u".into(), password: "p".into() })));
        assert_eq!(std::fs::read_to_string(place.path().join("asked")).unwrap(), "get r.example:5000\n");
        let token = r#"echo '{"Username":"<token>","Secret":"t"}'"#;
        assert_eq!(scripted(token).await.0, Ok(Some(Credential::IdentityToken("t".into()))));
        let nothing = "echo 'credentials not found in native keychain'; exit 1";
        assert_eq!(scripted(nothing).await.0, Ok(None));
        // A helper that does not read its input.
        assert!(scripted(&format!("exec <&-; {answer}")).await.0.unwrap().is_some());
    }

    #[tokio::test]
    async fn failing_helpers_are_bounded_and_leak_no_output() {
        let hostile = [
            ("echo s3cret; exit 3", "it failed"),
            ("echo s3cret", "not JSON"),
            (HANGING, "did not answer within 1 s"),
            ("while :; do echo s3cret; done", "exceeds 65536 bytes"),
            ("kill -9 $$", "it failed"),
        ];
        for (script, expected) in hostile {
            let (found, place) = scripted(script).await;
            let why = found.unwrap_err();
            assert!(why.contains(expected) && !why.contains("s3cret"), "{script}: {why}");
            if let Ok(child) = std::fs::read_to_string(place.path().join("child")) {
                let state =
                    || std::fs::read_to_string(format!("/proc/{}/stat", child.trim())).unwrap_or_default();
                let deadline = std::time::Instant::now() + testkit::timeout_secs(60);
                while !state().is_empty() && !state().contains(") Z ") {
                    assert!(std::time::Instant::now() < deadline, "what it started goes on");
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
        let missing = run("/nonexistent/docker-credential-x".as_ref(), "r", TIMEOUT).await.unwrap_err();
        assert!(missing.contains("can't be started"), "{missing}");
        let bad = get_credential("../evil", "r").await.unwrap_err().to_string();
        assert!(bad.contains("letters, digits") && !bad.contains("evil"), "{bad}");
    }
}
