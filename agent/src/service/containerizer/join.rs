//! Runs commands in a container and opens its standard input. The container's keeper does both, and passes descriptors
//! for input and output.

use std::time::Duration;

use runtime::copy::processes;
use runtime::protocol::{
    self, Command, JoinRequest, Report, VERSION_WITH_DETACH, VERSION_WITH_MEMORY_LIMIT,
    VERSION_WITH_SESSIONS, VERSION_WITH_SIGNALS,
};
use runtime::{Exit, Failure, FailureKind, Stage};
use tokio::io::AsyncWriteExt;

use super::container::Container;
use super::keeper::KeeperConnection;
use crate::containerizer::Pending;
use crate::joined::{InputEnd, JoinError, Joined, JoinedProcess};

/// Timeout for a keeper's first message.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the start of a command: its container may be short of CPU or memory.
const START_TIMEOUT: Duration = Duration::from_secs(30);

impl JoinedProcess for KeeperConnection {
    fn signal(&mut self, signal: i32) -> Pending<'_, ()> {
        Box::pin(async move {
            // If the keeper is gone, the command has exited.
            let _ = self.send(&Command::Signal { signal }).await;
        })
    }

    fn ended(&mut self) -> Pending<'_, Exit> {
        Box::pin(async move {
            loop {
                match self.report().await {
                    Ok(Report::Left { status }) => return status,
                    Ok(_) => {}
                    // The keeper is gone, so the whole container has exited.
                    Err(_) => return Exit::Signal(9),
                }
            }
        })
    }
}

/// Runs a command in a container.
pub(super) async fn join(container: &Container, command: JoinRequest) -> Result<Joined, JoinError> {
    let may_change_user = command.may_change_user;
    let mut keeper = request(container, &Command::Join(command)).await?;
    let report = response(&mut keeper, START_TIMEOUT).await;

    let Report::Joined { pid } = report.map_err(|error| explain(error, may_change_user))? else {
        return Err(JoinError::NotRunning);
    };
    let ends = std::mem::take(&mut keeper.descriptors);
    Ok(Joined { pid, ends, process: Box::new(keeper) })
}

pub(super) async fn open_input(container: &Container) -> Result<InputEnd, JoinError> {
    let mut keeper = request(container, &Command::Attach {}).await?;
    match (response(&mut keeper, RESPONSE_TIMEOUT).await?, keeper.descriptors.pop()) {
        (Report::Attached { terminal }, Some(descriptor)) => {
            Ok(InputEnd { descriptor, is_terminal: terminal })
        }
        _ => Err(JoinError::NotRunning),
    }
}

pub(super) async fn close_input(container: &Container) -> Result<(), JoinError> {
    let closing = async {
        let mut keeper = request(container, &Command::CloseInput {}).await?;
        // There is no response: the keeper closes the connection when it has read everything.
        let _ = keeper.stream.shutdown().await;
        while keeper.report().await.is_ok() {}
        Ok(())
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, closing).await.map_err(|_| timed_out())?
}

pub(super) async fn signal(container: &Container, signal: i32) -> Result<(), JoinError> {
    let mut keeper = request(container, &Command::Signal { signal }).await?;
    match response(&mut keeper, RESPONSE_TIMEOUT).await? {
        Report::Signalled {} => Ok(()),
        _ => Err(JoinError::NotRunning),
    }
}

pub(super) async fn raise_memory_limit(container: &Container, bytes: u64) -> Result<(), JoinError> {
    let mut keeper = request(container, &Command::RaiseMemoryLimit { bytes }).await?;
    match response(&mut keeper, RESPONSE_TIMEOUT).await? {
        Report::Resized {} => Ok(()),
        _ => Err(JoinError::NotRunning),
    }
}

/// Connects to the keeper, checks its version, and sends a command. Returns the connection, for the response.
async fn request(container: &Container, command: &Command) -> Result<KeeperConnection, JoinError> {
    let frame = protocol::encode(command).map_err(|_| too_long())?;
    let (mut keeper, _guard) = container.connect_locked().await.ok_or(JoinError::NotRunning)?;
    let hello = tokio::time::timeout(RESPONSE_TIMEOUT, keeper.report()).await.map_err(|_| timed_out())?;
    check_version(&hello.map_err(|_| JoinError::NotRunning)?, command)?;
    keeper.stream.write_all(&frame).await.map_err(|_| JoinError::NotRunning)?;
    Ok(keeper)
}

/// Refuses a keeper that doesn't support a command, by the version in its first message. It may be older than this
/// agent.
fn check_version(hello: &Report, command: &Command) -> Result<(), JoinError> {
    let min_version = match command {
        Command::Signal { .. } => VERSION_WITH_SIGNALS,
        Command::RaiseMemoryLimit { .. } => VERSION_WITH_MEMORY_LIMIT,
        Command::Join(join) if join.detach || join.argv == [processes::PROGRAM] => VERSION_WITH_DETACH,
        _ => VERSION_WITH_SESSIONS,
    };
    match hello {
        Report::Hello { version, .. } if *version < min_version => Err(JoinError::Unsupported(
            "The container was started by an earlier version of the agent, and doesn't support this; start the task \
             again"
                .to_owned(),
        )),
        Report::Hello { .. } => Ok(()),
        _ => Err(JoinError::NotRunning),
    }
}

fn refusal(failure: Failure) -> JoinError {
    match failure {
        Failure { stage: Stage::Prepare, kind: FailureKind::User, .. } => JoinError::OtherUser,
        Failure { message, .. } => JoinError::Refused(message),
    }
}

/// Recognises a keeper of an earlier release, which ignores `may_change_user`.
fn explain(error: JoinError, may_change_user: bool) -> JoinError {
    if may_change_user && error == JoinError::OtherUser {
        let why = "The container was started by an earlier version of the agent, which allows another user only in a \
                   container that runs as root; start the task again";
        return JoinError::Unsupported(why.to_owned());
    }
    error
}

fn too_long() -> JoinError {
    let max_kb = protocol::MAX_FRAME >> 10;
    JoinError::Refused(format!("The command is longer than {max_kb} kB with its arguments and environment"))
}

fn timed_out() -> JoinError {
    JoinError::Refused("The container's keeper did not answer in time; the host may be overloaded".to_owned())
}

/// The response to a command. Skips the state that a keeper sends on each new connection.
async fn response(keeper: &mut KeeperConnection, timeout: Duration) -> Result<Report, JoinError> {
    let receiving = async {
        loop {
            match keeper.report().await {
                Ok(Report::Started { .. } | Report::Killing { .. } | Report::Checked(_)) => {}
                Ok(Report::Refused(failure)) => return Err(refusal(failure)),
                Ok(report) => return Ok(report),
                Err(_) => return Err(JoinError::NotRunning),
            }
        }
    };
    tokio::time::timeout(timeout, receiving).await.unwrap_or_else(|_| Err(timed_out()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeper_without_session_support_is_detected() {
        let of = |version| check_version(&Report::Hello { version, keeper_pid: 1 }, &Command::Attach {});
        assert!(of(1).unwrap_err().to_string().contains("start the task again"));
        assert_eq!((of(VERSION_WITH_SESSIONS), of(99)), (Ok(()), Ok(())));
        assert_eq!(
            check_version(&Report::Attached { terminal: true }, &Command::Attach {}),
            Err(JoinError::NotRunning)
        );
        let signal = Command::Signal { signal: 10 };
        let hello = Report::Hello { version: VERSION_WITH_SIGNALS - 1, keeper_pid: 1 };
        assert!(check_version(&hello, &signal).is_err());
    }

    #[test]
    fn an_earlier_keeper_that_refuses_a_permitted_user_is_explained() {
        let refused = |stage| refusal(Failure { stage, kind: FailureKind::User, message: "no".to_owned() });

        assert!(explain(refused(Stage::Prepare), true).to_string().contains("earlier version"));
        assert_eq!(explain(refused(Stage::Prepare), false), JoinError::OtherUser);
        assert_eq!(explain(refused(Stage::User), true), JoinError::Refused("no".to_owned()));
    }

    #[test]
    fn an_earlier_keeper_gets_no_detached_command() {
        let hello = Report::Hello { version: VERSION_WITH_DETACH - 1, keeper_pid: 1 };
        let check =
            |detach| check_version(&hello, &Command::Join(JoinRequest { detach, ..JoinRequest::default() }));
        assert!(check(false).is_ok());
        assert!(matches!(check(true), Err(JoinError::Unsupported(_))));
    }
}
