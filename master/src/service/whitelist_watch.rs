//! Reports changes of the `--whitelist` file to the event loop.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::handle::Handle;
use crate::config::WhitelistFile;
use crate::logic::Event;

/// As in Mesos.
const INTERVAL: Duration = Duration::from_secs(5);

/// Reads the file for as long as the master runs. A standby does too, so that it begins its term with the current list.
pub(super) async fn run(file: Arc<WhitelistFile>, handle: Handle) -> Infallible {
    let mut last_error = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let before = file.last();
        let reader = file.clone();
        let result = background::run_blocking(move || reader.refresh()).await;

        let error = result.err();
        if let Some(why) = &error
            && error != last_error
        {
            tracing::error!("--whitelist keeps its last list, or else allows no agent: {why}");
        }
        last_error = error;

        if file.last() != before {
            tracing::info!("--whitelist has changed");
            // It fails on a standby, and when the master stops.
            let _ = handle.send(Event::WhitelistChanged(file.last())).await;
        }
    }
}
