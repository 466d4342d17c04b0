//! Finds the servers' registry from a command's flags.

use anyhow::anyhow;
use client::Master;
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use stack::registry::Registry;

/// None unless the cluster is one of `tepui server` or `tepui dev`.
pub(crate) async fn find(flags: &Flags, master: &Master) -> Result<Option<Registry>, CommandError> {
    let connection = Connection::new(flags);
    if let Some((http, address)) = connection.cluster_service()? {
        return Ok(Some(Registry::new(http, address)));
    }
    Registry::probe(connection.http()?, master.address.clone()).await.map_err(failed)
}

pub(crate) async fn require(flags: &Flags) -> Result<Registry, CommandError> {
    let master = Connection::new(flags).masters()?.leader().await.map_err(failed)?;
    find(flags, &master).await?.ok_or_else(|| {
        failed(anyhow!(
            "found no cluster that keeps images; log in to one with `tepui login --join=TOKEN`, or start `tepui dev`"
        ))
    })
}
