//! Finds the cause in restic's error output. Exit codes name it only from version 0.17 on, and only some.

use std::net::SocketAddr;

use serde_json::Value;

const MAX_DETAIL: usize = 400;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    Passphrase,
    Locked,
    Full,
    Denied,
    Certificate,
    Unreachable,
    NoRepository,
    Damaged,
    /// A file with data is missing or truncated.
    LostPack,
    Other,
}

/// The first row with a matching text counts.
const SIGNS: [(Cause, &[&str]); 8] = [
    (Cause::Passphrase, &["wrong password"]),
    (Cause::Locked, &["already locked"]),
    (Cause::Full, &["no space left", "quota exceeded", "Insufficient Storage", "minimum free"]),
    (
        Cause::Denied,
        &[
            "(401)",
            "(403)",
            "Access Denied",
            "not authorized to",
            "Access Key Id",
            "request signature",
            "no credentials",
        ],
    ),
    (
        Cause::Damaged,
        &[
            "ciphertext verification failed",
            "repository contains errors",
            "wrong data returned",
            "invalid data returned",
            "not found in repository",
            "packs from index missing",
        ],
    ),
    (Cause::Certificate, &["x509:"]),
    (Cause::Unreachable, &["dial tcp", "connection reset", "i/o timeout", "handshake timeout"]),
    (
        Cause::NoRepository,
        &[
            "config: no such file",
            "<config/> does not exist",
            "bucket does not exist",
            "config file: Stat: The specified key",
            "repository does not exist",
        ],
    ),
];

/// How the backends and `restic check` say that a file is missing or truncated.
const LOSS_SIGNS: [&str; 3] = ["does not exist", "no such file", "unexpected file size"];
/// Refusals of credentials that are valid, but lack a permission.
const FORBIDDEN_SIGNS: [&str; 3] = ["(403)", "Access Denied", "not authorized to"];
/// Operations that change the target.
const WRITE_SIGNS: [&str; 8] = [
    "Save(<",
    "Remove(<",
    "create repository",
    "create key",
    "create lock",
    "unable to save",
    "PutObject",
    "RemoveObject",
];

/// What versions 0.18 and 0.14 say after a `restic init` that has saved its key, but no config.
const STRAY_KEY_SIGNS: [&str; 2] = ["already contains keys", "config or key"];

/// A failed run of restic.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ResticError {
    pub(super) cause: Cause,
    message: String,
}

fn cause_of(text: &str) -> Cause {
    let row = SIGNS.iter().find(|(_, signs)| signs.iter().any(|sign| text.contains(sign)));
    if let Some((cause, _)) = row {
        return *cause;
    }

    let is_about_pack = text.starts_with("pack ") || text.starts_with("Load(<data/");
    if is_about_pack && LOSS_SIGNS.iter().any(|sign| text.contains(sign)) {
        Cause::LostPack
    } else {
        Cause::Other
    }
}

/// Whether a line reports a lost pack. Version 0.14 goes on to retry each one for about a minute.
pub(super) fn is_lost_pack(line: &str) -> bool {
    cause_of(line) == Cause::LostPack
}

/// The id in a line of `restic check` about a lost pack.
pub(super) fn lost_pack_id(line: &str) -> Option<String> {
    let (id, _) = line.strip_prefix("pack ")?.split_once(':')?;
    is_lost_pack(line).then(|| id.to_owned())
}

/// Whether a line announces a retry that is unlikely to help. Version 0.18 goes on with those for 15 minutes.
pub(super) fn is_futile_retry(line: &str) -> bool {
    line.contains("retrying after")
        && (line.contains("(<config") || matches!(cause_of(line), Cause::Full | Cause::Denied))
}

/// Whether a line says that the credentials may not write or delete.
fn is_forbidden_write(line: &str) -> bool {
    let has_any = |signs: &[&str]| signs.iter().any(|sign| line.contains(sign));
    has_any(&FORBIDDEN_SIGNS) && has_any(&WRITE_SIGNS)
}

/// Drops the local end from Go's `read tcp LOCAL->REMOTE`: its port is another one in each attempt.
fn without_local_address(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.split_once("->") {
        Some((local, remote)) if local.parse::<SocketAddr>().is_ok() => remote,
        _ => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

/// A line without its JSON wrapper and prefixes.
fn detail_of(line: &str) -> String {
    let json: Value = serde_json::from_str(line).unwrap_or_default();
    let text = json["message"].as_str().or(json["error"]["message"].as_str()).unwrap_or(line);
    let text = text.lines().next().unwrap_or_default();
    let retried = text.split_once("retrying after ").and_then(|(_, rest)| rest.split_once(": "));
    let prefixes =
        ["Fatal: ", "repository does not exist: ", "unable to open config file: ", "Stat: ", "ignoring "];
    let text = prefixes.into_iter().fold(retried.map_or(text, |(_, why)| why), str::trim_start_matches);
    without_local_address(text.trim_end_matches('.')).chars().take(MAX_DETAIL).collect()
}

impl ResticError {
    pub(super) fn other(why: &str) -> ResticError {
        ResticError { cause: Cause::Other, message: format!("restic has failed: {why}") }
    }

    /// A new backup needs a lost pack of the target `url`.
    pub(super) fn incomplete_backup(url: &str) -> ResticError {
        let message = format!(
            "data in the target {url} is damaged: files that this backup needs are missing or truncated; have an admin \
             follow the advice of `restic check`, and back up again"
        );
        ResticError { cause: Cause::LostPack, message }
    }

    /// Adds the way out if the creation of this repository may have been interrupted. tepui can delete no remote file.
    pub(super) fn in_repository(mut self, repository: &str) -> ResticError {
        if STRAY_KEY_SIGNS.iter().any(|sign| self.message.contains(sign)) {
            self.message = format!(
                "{}; if the target has no files in {repository}/snapshots and {repository}/data, the first backup was \
                 interrupted: delete {repository} there",
                self.message
            );
        }
        self
    }

    pub(super) fn is_damage(&self) -> bool {
        matches!(self.cause, Cause::Damaged | Cause::LostPack)
    }

    /// The host name in restic's message about a lock: `… by PID 123 on HOST by USER`.
    pub(super) fn lock_holder(&self) -> Option<&str> {
        Some(self.message.split_once("by PID ")?.1.split_once(" on ")?.1.split_once(" by ")?.0)
    }

    /// Explains the error output of a run on the target `url`.
    pub(super) fn explain(errors: &str, url: &str) -> ResticError {
        let lines = || errors.lines().rev().filter(|line| !line.trim().is_empty());
        // A restore ends with only the number of its errors.
        let fatal = lines().find(|line| line.contains("Fatal:") && !line.contains("There were"));
        let recognised = fatal.into_iter().chain(lines()).find(|line| cause_of(line) != Cause::Other);
        // The lines are reversed, so `next_back` is the first line of the output.
        let line = recognised.or(fatal).or_else(|| lines().next_back());
        let cause = line.map_or(Cause::Unreachable, cause_of);
        let detail = line.map_or_else(|| "no response".to_owned(), detail_of);

        let message = match cause {
            Cause::Passphrase => {
                format!(
                    "the passphrase is wrong for {url}; give the one that `tepui volume target set` first got as --passphrase_file, which `tepui restore` takes as --target_passphrase_file"
                )
            }
            Cause::Locked => format!(
                "the target {url} is busy: {detail}; try again later (the lock of a lost host expires in 30 minutes)"
            ),
            Cause::Full if detail.contains("restic-temp-pack") => {
                "the agent's temporary directory is full; free some space".to_owned()
            }
            Cause::Full if detail.starts_with("error for") || detail.contains("restic-cache") => {
                "the agent's disk is full; free some space".to_owned()
            }
            Cause::Full => format!("the target {url} is full; free some space there"),
            Cause::Denied if line.is_some_and(is_forbidden_write) => format!(
                "the target {url} refuses changes, so its credentials are probably read-only: {detail}; give ones that may write and delete to `tepui volume target set`"
            ),
            Cause::Denied => format!(
                "the target {url} refuses the credentials: {detail}; give the right ones to `tepui volume target set`"
            ),
            Cause::Certificate => format!(
                "the certificate of the target {url} is not trusted: {detail}; install its CA on the agents"
            ),
            Cause::Unreachable => format!("the target {url} is unreachable: {detail}"),
            Cause::NoRepository if detail.contains("bucket does not exist") => {
                format!(
                    "the bucket of the target {url} does not exist; check its name, and whether it was deleted"
                )
            }
            Cause::NoRepository if url.starts_with("s3:") || url.starts_with("rest:") => {
                format!("the target {url} has lost its data, or its URL is wrong: {detail}")
            }
            Cause::NoRepository => format!("the target {url} is not mounted, or has lost its data: {detail}"),
            Cause::Damaged | Cause::LostPack => format!("data in the target {url} is damaged: {detail}"),
            Cause::Other => format!("restic has failed on {url}: {detail}"),
        };
        ResticError { cause, message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outputs are those of restic 0.14 and 0.18.
    #[test]
    fn each_failure_gives_one_line_with_its_cause() {
        let fatal = |why: &str| {
            format!(
                "Fatal: unable to open config file: {why}\nIs there a repository at the following location?\nT\n"
            )
        };
        let retry = |why: &str| format!("Stat(<config/>) returned error, retrying after 1.18s: {why}\n");
        for (why, expected) in [
            ("Stat: The specified bucket does not exist", "the bucket of the target T does not exist"),
            ("stat /t/root/config: no such file or directory", "not mounted"),
            ("unexpected HTTP response (401): 401 Unauthorized", "refuses the credentials"),
            (
                "Stat: The Access Key Id you provided does not exist in our records.",
                "refuses the credentials",
            ),
            ("dial tcp 127.0.0.1:9: connect: connection refused", "T is unreachable: dial tcp"),
            ("http: server gave HTTP response to HTTPS client", "failed on T: http: server gave"),
        ] {
            assert!(is_futile_retry(&retry(why)));
            for errors in [fatal(why), retry(why).repeat(3)] {
                let message = ResticError::explain(&errors, "T").to_string();
                assert!(message.contains(expected) && !message.contains('\n'), "{message}");
            }
        }
        for (errors, expected) in [
            (
                r#"{"message_type":"exit_error","code":12,"message":"Fatal: wrong password or no key found"}"#,
                "passphrase",
            ),
            ("Fatal: unable to save snapshot: write /t/data/c1: no space left on device", "target T is full"),
            (
                "ignoring error for /data/f: no space left on device\nFatal: There were 4 errors",
                "agent's disk",
            ),
            ("ignoring error for /data/f: ciphertext verification failed", "T is damaged"),
            ("", "unreachable: no response"),
        ] {
            assert!(ResticError::explain(errors, "T").to_string().contains(expected), "{errors}");
        }
        let locked = "unable to create lock in backend: repository is already locked exclusively by PID 7 on laptop by \
                      anna (UID 1, GID 1)\nlock was created at 2026-01-01";
        assert_eq!(ResticError::explain(locked, "T").lock_holder(), Some("laptop"));
        assert!(!is_futile_retry("Save(<data/9e5b>) returned error, retrying after 1s: connection reset"));
    }

    #[test]
    fn only_a_stray_key_suggests_deleting_the_repository() {
        for (errors, is_suggested) in [
            ("Fatal: create key in repository at T failed: repository already contains keys", true),
            ("Fatal: config or key 5e1f is damaged: ciphertext verification failed", true),
            ("ignoring error for /data/f: ciphertext verification failed", false),
        ] {
            let message = ResticError::explain(errors, "T").in_repository("path-shop").to_string();
            assert_eq!(message.contains("delete path-shop"), is_suggested, "{message}");
        }
    }

    #[test]
    fn only_a_missing_or_truncated_data_file_is_a_lost_pack() {
        let retry =
            |file: &str, why: &str| format!("Load(<{file}>, 0, 0) returned error, retrying after 1s: {why}");
        for line in [
            "pack 20a87d50: does not exist".to_owned(),
            "pack 20a87d50: unexpected file size: got 0, expected 121".to_owned(),
            retry("data/20a8", "open /t/data/20/20a8: no such file or directory"),
            retry("data/20a8", "The specified key does not exist."),
            retry("data/20a8", "<data/20a8> does not exist"),
        ] {
            assert!(is_lost_pack(&line), "{line}");
            assert!(ResticError::explain(&line, "T").to_string().contains("T is damaged"), "{line}");
        }

        for line in [
            "pack 20a87d50: not referenced in any index".to_owned(),
            "error: lstat data/pack 1: no such file or directory".to_owned(),
            retry("lock/76b5", "The specified key does not exist."),
            retry("data/20a8", "The specified bucket does not exist"),
            retry("data/20a8", "The Access Key Id you provided does not exist in our records."),
        ] {
            assert!(!is_lost_pack(&line), "{line}");
        }
    }

    #[test]
    fn only_a_forbidden_write_blames_read_only_credentials() {
        let is_read_only = |errors: &str| {
            let error = ResticError::explain(errors, "T");
            assert_eq!(error.cause, Cause::Denied, "{errors}");
            error.to_string().contains("read-only")
        };
        for errors in [
            "Save(<lock/31e7>) returned error, retrying after 1s: server response unexpected: 403 Forbidden (403)",
            "Fatal: create repository at T failed: Fatal: server response unexpected: 403 Forbidden (403)",
            "Fatal: create key in repository at T failed: client.PutObject: Access Denied.",
            "Fatal: create repository at T failed: client.MakeBucket: Access Denied.",
        ] {
            assert!(is_read_only(errors), "{errors}");
        }
        assert!(!is_read_only("Fatal: unable to open config file: Stat: Access Denied."));
        assert!(!is_read_only("Fatal: create repository at T failed: 401 Unauthorized (401)"));
    }

    #[test]
    fn errors_of_a_remote_target_name_no_mount_and_no_local_port() {
        let explain = |errors: &str| ResticError::explain(errors, "rest:T").to_string();
        let missing = explain("Fatal: unable to open config file: <config/> does not exist");
        assert!(missing.contains("its URL is wrong") && !missing.contains("mounted"), "{missing}");
        assert_eq!(
            explain("Fatal: read tcp 127.0.0.1:50312->127.0.0.1:8000: read: connection reset by peer"),
            "the target rest:T is unreachable: read tcp 127.0.0.1:8000: read: connection reset by peer"
        );
    }
}
