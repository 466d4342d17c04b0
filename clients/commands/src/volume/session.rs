//! Opens a session for a command, with its flags, its signals and its questions.

use std::io::{self, IsTerminal as _};
use std::ops::Deref;

use anyhow::{anyhow, ensure};
use command_line::connection::{ChronosFlag, Connection};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, block_on, failed};
use command_line::print::{self, visible};
use command_line::signals::Signals;
use futures_util::stream::{self, LocalBoxStream, StreamExt as _};
use stack::volumes::jobs::JobSource;
use stack::volumes::session::{Interrupts, Session};

pub(crate) struct CommandSession<'a> {
    pub flags: &'a Flags,
    session: Session,
}

impl Deref for CommandSession<'_> {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl<'a> CommandSession<'a> {
    pub fn job_source(&self) -> anyhow::Result<JobSource> {
        job_source(self.flags).map_err(as_failure)
    }

    pub async fn open(flags: &'a Flags) -> anyhow::Result<CommandSession<'a>> {
        CommandSession::open_with(flags, signals).await
    }

    /// For a command that handles signals itself. Its operations go on after one.
    pub async fn open_without_signals(flags: &'a Flags) -> anyhow::Result<CommandSession<'a>> {
        CommandSession::open_with(flags, || Ok(stream::pending().boxed_local())).await
    }

    async fn open_with(flags: &'a Flags, interrupts: Interrupts) -> anyhow::Result<CommandSession<'a>> {
        let marathon = Connection::new(flags).marathon().map_err(as_failure)?;
        let masters = Connection::new(flags).masters().map_err(as_failure)?;
        Ok(CommandSession {
            flags,
            session: Box::pin(Session::connect(marathon, masters, interrupts)).await?,
        })
    }
}

pub(super) fn with_session<T>(
    flags: &Flags,
    work: impl AsyncFnOnce(&CommandSession<'_>) -> anyhow::Result<T>,
) -> Result<T, CommandError> {
    let marathon = Connection::new(flags).marathon()?;
    let masters = Connection::new(flags).masters()?;
    block_on(async {
        let session = Session::connect(marathon, masters, signals).await.map_err(failed)?;
        Box::pin(work(&CommandSession { flags, session })).await.map_err(failed)
    })
}

fn signals() -> anyhow::Result<LocalBoxStream<'static, ()>> {
    let next = async |mut signals: Signals| {
        signals.next().await;
        Some(((), signals))
    };
    Ok(stream::unfold(Signals::new()?, next).boxed_local())
}

pub(super) fn as_failure(error: CommandError) -> anyhow::Error {
    match error {
        CommandError::Usage(bad) => anyhow!("{bad}"),
        CommandError::Failed(error) => error,
    }
}

pub(super) fn job_source(flags: &Flags) -> Result<JobSource, CommandError> {
    let is_expected = flags.context.is_some()
        || flags.local_server.is_some()
        || flags.typed::<ChronosFlag>().chronos.is_given();
    Ok(JobSource { chronos: Connection::new(flags).chronos()?, is_expected })
}

pub(crate) fn confirm(consequence: &str, is_confirmed: bool) -> anyhow::Result<()> {
    if !is_confirmed {
        print::note(visible(consequence));
        ensure!(io::stdin().is_terminal(), "give --yes to confirm. Nothing was changed");
        print::note("Continue? [y/N]");
        let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
        ensure!(
            ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()),
            "cancelled; nothing was changed"
        );
    }
    Ok(())
}
