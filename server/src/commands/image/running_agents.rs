//! Finds the image stores of agents that run on this machine, for commands without a store flag.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::AgentFlags;
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use images::ImageStore;
use tokio::time::timeout;

use super::store_flags::store_of_agent;

/// Time limit for the master and the agents. The commands work without them as well.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The image stores on this machine, according to the master's agents.
pub async fn stores(flags: &Flags) -> Result<Vec<PathBuf>, CommandError> {
    let masters = Connection::new(flags).masters()?;
    let stores = async {
        let master = masters.leader().await?;
        let mut stores = BTreeSet::new();
        for agent in &master.agents().await? {
            // Another machine's agent may be down.
            let Ok(agent_flags) = master.client_for(agent)?.get("/flags").await else { continue };
            stores.extend(store_in(agent_flags).filter(|store| ImageStore::is_at(store)));
        }
        anyhow::Ok(stores.into_iter().collect())
    };
    Ok(timeout(SEARCH_TIMEOUT, stores).await.ok().and_then(Result::ok).unwrap_or_default())
}

/// The image store in an agent's flags.
fn store_in(AgentFlags { flags }: AgentFlags) -> Option<PathBuf> {
    let store = flags.docker_store_dir.or_else(|| Some(store_of_agent(&flags.work_dir?)));
    store.filter(|store| Path::is_absolute(store))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn image_store_is_derived_from_agent_flags() {
        let of = |flags: Value| store_in(view(&json!({ "flags": flags })));
        assert_eq!(of(json!({"work_dir": "/no/such"})), Some("/no/such/images".into()));
        assert_eq!(of(json!({"work_dir": "/a", "docker_store_dir": "/b"})), Some("/b".into()));
        assert_eq!((of(json!({"work_dir": "relative"})), of(json!({}))), (None, None));
    }
}
