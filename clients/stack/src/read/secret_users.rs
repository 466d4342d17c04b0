//! Asks the master and the schedulers for the users of secrets. A failure makes them unknown, and fails no command.

use std::time::Duration;

use anyhow::{bail, ensure};
use api::secret_users::{DEFINITIONS_PATH, Definitions, INVENTORY_PATH, Inventory, SecretUsers};
use client::{Master, SchedulerClient};
use http::Method;
use tokio::time::timeout;

const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(5);

/// A scheduler that the cluster may have.
pub struct Scheduler<'a> {
    /// The name of its flag and of its framework.
    pub name: &'static str,
    /// `None` if its address is unknown.
    pub client: Option<&'a SchedulerClient>,
    /// Whether it counts only if the master has its framework.
    pub is_optional: bool,
}

impl Scheduler<'_> {
    async fn fetch_definitions(&self) -> anyhow::Result<Definitions> {
        let name = self.name;
        let Some(client) = self.client else { bail!("--{name} is not given") };
        let Ok(response) = timeout(SCHEDULER_TIMEOUT, client.send(Method::GET, DEFINITIONS_PATH, None)).await
        else {
            bail!("{name} doesn't answer");
        };
        let response = response?;
        ensure!(response.status.is_success(), "{name} answers {} {}", response.status, response.message());
        Ok(client.parse(&response)?)
    }
}

pub async fn fetch(master: &Master, schedulers: &[Scheduler<'_>]) -> SecretUsers {
    let inventory: Inventory = match master.get(INVENTORY_PATH).await {
        Ok(inventory) => inventory,
        Err(why) => return SecretUsers::unavailable(why.to_string()),
    };
    let mut definitions = Vec::new();
    let mut unknown = Vec::new();
    for scheduler in schedulers {
        let is_registered = inventory.tasks.schedulers.contains(scheduler.name);
        if scheduler.is_optional && !is_registered {
            continue;
        }
        match Box::pin(scheduler.fetch_definitions()).await {
            Ok(reported) => definitions.push(reported),
            Err(why) => unknown.push(why.to_string()),
        }
    }
    let mut users = SecretUsers::new(&inventory, &definitions);
    users.unknown.append(&mut unknown);
    users
}
