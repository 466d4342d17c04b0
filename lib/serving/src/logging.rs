//! Log level, which operators can change while the process runs: `/logging/toggle`, GET_ and SET_LOGGING_LEVEL.
//!
//! There is one level for the whole process. The program installs the function that applies it.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::StatusCode;
use model::time::parse_duration;
use wire::query::Query;

/// Level at the start of a process. Mesos' (glog's) levels count from here: 1 logs more, 2 and above everything.
pub const START: u32 = 0;

/// Applies a level, or returns the reason why it can't.
type Apply = Box<dyn Fn(u32) -> Result<(), String> + Send>;

struct Log {
    level: u32,
    /// Number of changes: a temporary level expires only if no other was set since.
    changes: u64,
    apply: Option<Apply>,
}

static LOG: Mutex<Log> = Mutex::new(Log { level: START, changes: 0, apply: None });

/// Error: the level can't be set.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LevelError {
    /// Invalid request; 400.
    #[error("{0}")]
    Bad(String),
    /// The log doesn't support it; 500.
    #[error("failed to change the log level: {0}")]
    Failed(String),
}

impl LevelError {
    pub fn status(&self) -> StatusCode {
        match self {
            LevelError::Bad(_) => StatusCode::BAD_REQUEST,
            LevelError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// A panic in another thread leaves the level unchanged, so a poisoned lock is not a problem.
fn log() -> MutexGuard<'static, Log> {
    LOG.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sets the function that applies levels in this process.
pub fn install(apply: impl Fn(u32) -> Result<(), String> + Send + 'static) {
    log().apply = Some(Box::new(apply));
}

/// The current level.
pub fn level() -> u32 {
    log().level
}

/// Sets a level. After `duration` it returns to [`START`], unless another level is set before. Needs a tokio runtime.
pub fn set(level: u32, duration: Duration) -> Result<(), LevelError> {
    let change = change_to(level)?;
    tracing::info!(level, ?duration, "log level changed");
    background::spawn(async move {
        tokio::time::sleep(duration).await;
        let is_unchanged = log().changes == change;
        if is_unchanged && change_to(START).is_ok() {
            tracing::info!("log level reset to {START}");
        }
    });
    Ok(())
}

/// Applies a level, and returns the number of this change, by which its expiry can tell whether another one followed.
fn change_to(level: u32) -> Result<u64, LevelError> {
    let mut log = log();
    let Some(apply) = &log.apply else {
        return Err(LevelError::Failed("this process' log has a fixed level".to_owned()));
    };
    apply(level).map_err(LevelError::Failed)?;
    log.level = level;
    log.changes += 1;
    Ok(log.changes)
}

/// `/logging/toggle?level=N&duration=D`. Returns the response's text: without parameters, the current level.
///
/// # Errors
/// Mesos: 400 when only one of both is given, for a level that is not a number or below the one at the start, and for an
/// invalid duration.
pub fn toggle(query: &Query) -> Result<String, LevelError> {
    let bad = |why: String| Err(LevelError::Bad(why));
    let (level, duration) = match (query.get("level"), query.get("duration")) {
        (None, None) => return Ok(format!("{}\n", self::level())),
        (Some(_), None) => return bad("Expecting 'duration=value' in query.\n".to_owned()),
        (None, Some(_)) => return bad("Expecting 'level=value' in query.\n".to_owned()),
        (Some(level), Some(duration)) => (level, duration),
    };
    let Ok(number) = level.parse::<i64>() else {
        return bad(format!("Invalid level '{}': expected a whole number.\n", level.escape_default()));
    };
    let Ok(number) = u32::try_from(number) else {
        return bad(format!("Invalid level '{number}': can't be below the original level {START}.\n"));
    };
    match parse_duration(duration) {
        Err(why) => bad(format!("{why}.\n")),
        Ok(duration) => set(number, duration).map(|()| String::new()),
    }
}

/// SET_LOGGING_LEVEL with the fields of the call, for which master and agent have messages of their own.
///
/// # Errors
/// A negative duration (400), or a log that can't be changed.
pub fn set_by_call(level: u32, nanoseconds: i64) -> Result<(), LevelError> {
    let Ok(nanoseconds) = u64::try_from(nanoseconds) else {
        return Err(LevelError::Bad("'set_logging_level.duration' must not be negative".to_owned()));
    };
    set(level, Duration::from_nanos(nanoseconds))
}

/// Logs a warning unless this process has logged it before: periodic repairs, and the agents of `tepui dev`, would
/// repeat it.
pub fn warn_once(warning: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.to_owned()) {
        tracing::warn!("{warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The level is global to the process, so all checks are in one test.
    #[tokio::test]
    async fn log_level_changes_are_temporary() {
        let toggle = |query: &str| toggle(&Query::parse(query));
        // http.md section 5: without both, the current verbosity.
        assert_eq!(toggle(""), Ok("0\n".to_owned()));
        assert!(matches!(toggle("level=1&duration=1secs"), Err(LevelError::Failed(_))), "nothing installed");
        let (sender, levels) = std::sync::mpsc::channel();
        install(move |level| sender.send(level).map_err(|gone| gone.to_string()));
        for bad in [
            "level=1",
            "duration=1secs",
            "level=-1&duration=1secs",
            "level=x&duration=1secs",
            "level=1&duration=soon",
        ] {
            assert_eq!(toggle(bad).unwrap_err().status(), StatusCode::BAD_REQUEST, "{bad}");
        }
        assert_eq!(toggle("level=2&duration=1hrs"), Ok(String::new()));
        assert_eq!((level(), levels.recv().unwrap()), (2, 2));
        // The later level counts, and the end of the earlier one doesn't reset it.
        set_by_call(1, 1_000_000).unwrap();
        assert_eq!(levels.recv().unwrap(), 1);
        assert!(set_by_call(1, -1).is_err());
        let back = background::spawn_blocking(move || levels.recv_timeout(testkit::timeout_secs(60)));
        assert_eq!((back.await.unwrap(), level()), (Ok(START), START));
    }
}
