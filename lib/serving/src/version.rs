//! Version and build information. Builds of the same source have the same: the only time in it is the builder's
//! `SOURCE_DATE_EPOCH`.

use std::sync::OnceLock;

use model::Timestamp;
use wire::v1;

/// Version that is sent to clients, masters and agents: that of the Mesos release whose API and behaviour tepui
/// matches. Clients compare it with the minimum that they need, and a master of Mesos refuses agents below 1.0.0, so
/// tepui's own version would mislead them.
pub const VERSION: &str = "1.12.0";

/// Version of tepui, in the field that holds the git tag in Mesos.
pub const RELEASE: &str = concat!("tepui-", env!("CARGO_PKG_VERSION"));

/// Git commit of the build. The program sets it, so that a new commit doesn't recompile all crates.
static COMMIT: OnceLock<&'static str> = OnceLock::new();
/// Digits of the commit that are displayed.
const SHORT_COMMIT: usize = 12;

/// Sets the commit; empty if it is unknown. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    // An earlier call has set the same commit.
    let _ = COMMIT.set(commit);
}

fn commit() -> Option<&'static str> {
    COMMIT.get().copied().filter(|commit| !commit.is_empty())
}

/// Version of tepui for display: `0.1.0 (1a2b3c4d5e6f)`.
pub fn with_commit() -> String {
    let version = env!("CARGO_PKG_VERSION");
    match commit() {
        Some(commit) => format!("{version} ({})", &commit[..commit.len().min(SHORT_COMMIT)]),
        None => version.to_owned(),
    }
}

/// Build time in seconds since the epoch; zero if the builder has set none.
fn built() -> u32 {
    option_env!("SOURCE_DATE_EPOCH").and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Formats a time as Mesos does: `2026-11-20 16:00:00`.
fn date(seconds: u32) -> String {
    let time = Timestamp::from_micros(i64::from(seconds) * 1_000_000);
    time.to_string().replace('T', " ").replace('Z', "")
}

/// The response to GET_VERSION, which `/version` also shows.
pub fn info() -> v1::VersionInfo {
    v1::VersionInfo {
        version: VERSION.to_owned(),
        build_date: Some(date(built())),
        build_time: Some(built().into()),
        // The builder's user name isn't published, but Mesos' clients expect the field.
        build_user: Some(String::new()),
        git_sha: commit().map(str::to_owned),
        git_branch: None,
        git_tag: Some(RELEASE.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_calendar_dates() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_399, "2000-02-28 23:59:59"),
            (951_782_400, "2000-02-29 00:00:00"),
            (951_868_800, "2000-03-01 00:00:00"),
            (1_000_000_000, "2001-09-09 01:46:40"),
            (u32::MAX, "2106-02-07 06:28:15"),
        ] {
            assert_eq!(date(seconds), text);
        }
    }

    #[test]
    fn version_is_comparable_by_mesos_clients() {
        let parts: Vec<u32> = VERSION.split('.').map(|part| part.parse().unwrap()).collect();
        assert!(parts.len() == 3 && parts[0] >= 1);
        assert!(info().git_tag().starts_with("tepui-"));
        assert_eq!((with_commit().as_str(), info().git_sha), (env!("CARGO_PKG_VERSION"), None));
        set_commit("0123456789abcdef0123");
        assert!(with_commit().ends_with(" (0123456789ab)"));
        assert_eq!(info().git_sha.as_deref(), Some("0123456789abcdef0123"));
    }
}
