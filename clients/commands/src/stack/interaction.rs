//! Questions and signals while a command holds the lease of a stack.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::ensure;
use command_line::print;
use command_line::signals::Signals;
use model::stacks::StackChange;
use stack::logic::planner::removal::Removal;
use stack::rollout::record::Lease;

/// Runs `work` under [`Lease::guard`], until a signal arrives.
pub(crate) async fn guard(
    lease: &Lease<'_>,
    work: impl Future<Output = anyhow::Result<StackChange>>,
) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new()?;
    let interruption = async {
        let code = signals.next().await;
        if lease.has_begun() {
            print::note("tepui: the changes that were sent continue; run the command again to resume");
        }
        code
    };
    let code = lease.guard(work, interruption).await?;
    Ok(code.map_or(ExitCode::SUCCESS, ExitCode::from))
}

/// Asks before volumes are destroyed. They have been listed already.
pub(crate) async fn confirm(removal: &Removal, is_confirmed: bool) -> anyhow::Result<()> {
    if is_confirmed {
        return Ok(());
    }
    let volumes = match removal.destroyed_count() {
        0 => return Ok(()),
        1 => "1 volume".to_owned(),
        count => format!("{count} volumes"),
    };
    ensure!(
        io::stdin().is_terminal(),
        "{volumes} would be destroyed; give --yes to confirm. Nothing was changed"
    );
    ask(&format!("Destroy {volumes}?")).await
}

/// Fails unless the user agrees at the terminal.
pub(crate) async fn ask(question: &str) -> anyhow::Result<()> {
    print::note(format_args!("{question} [y/N]"));
    // On a thread of its own, so that the lease is renewed and Ctrl-C works meanwhile.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(io::stdin().lines().next()));
    let answer = receiver.await?.transpose()?.unwrap_or_default();
    ensure!(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()), "cancelled; nothing was changed");
    Ok(())
}
