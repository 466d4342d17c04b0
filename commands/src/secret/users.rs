//! Asks the master and the schedulers for the users of secrets. A failure makes them unknown, and fails no command.

use std::time::Duration;

use anyhow::{bail, ensure};
use api::secret_users::{DEFINITIONS_PATH, Definitions, INVENTORY_PATH, Inventory, SecretUsers};
use client::{Master, SchedulerClient};
use command_line::connection::{
    ChronosFlag, Connection, ConnectionFlags, JsonFlag, MarathonFlag, MasterFlag, with_master,
};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use tokio::time::timeout;

const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(5);

model::flags! {
    /// The flags of all `secret` commands.
    pub struct SecretFlags {
        master: MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }
}

/// A scheduler that the cluster may have.
pub(crate) struct Scheduler<'a> {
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
        ensure!(response.status != StatusCode::NOT_FOUND, "{name} runs an earlier version");
        ensure!(response.status.is_success(), "{name} answers {} {}", response.status, response.message());
        Ok(client.parse(&response)?)
    }
}

pub(crate) async fn fetch(master: &Master, schedulers: &[Scheduler<'_>]) -> SecretUsers {
    let inventory: Inventory = match master.get(INVENTORY_PATH).await {
        Ok(inventory) => inventory,
        Err(why) => return SecretUsers::unavailable(why.to_string()),
    };
    let mut definitions = Vec::new();
    let mut unknown = Vec::new();
    for scheduler in schedulers {
        let is_registered = inventory.tasks.iter().any(|tasks| tasks.schedulers.contains(scheduler.name));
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

/// The users in the cluster of a command with [`SecretFlags`].
pub(super) fn find(flags: &Flags) -> SecretUsers {
    match try_find(flags) {
        Ok(users) => users,
        Err(CommandError::Failed(why)) => SecretUsers::unavailable(format!("{why:#}")),
        Err(CommandError::Usage(_)) => {
            SecretUsers::unavailable("--marathon or --chronos is not valid".to_owned())
        }
    }
}

fn try_find(flags: &Flags) -> Result<SecretUsers, CommandError> {
    let connection = Connection::new(flags);
    let marathon = connection.marathon()?;
    let chronos = connection.chronos()?;
    let is_joined = flags.context.is_some() || flags.local_server.is_some();
    // Beside a given master, a scheduler at the default address may belong to another cluster.
    let has_default_master = !flags.typed::<MasterFlag>().master.is_given();
    let schedulers = [
        ("marathon", &marathon.0, flags.typed::<MarathonFlag>().marathon.is_given()),
        ("chronos", &chronos.0, flags.typed::<ChronosFlag>().chronos.is_given()),
    ];
    let schedulers = schedulers.map(|(name, client, is_given)| Scheduler {
        name,
        client: (is_joined || is_given || has_default_master).then_some(client),
        is_optional: !is_joined && !is_given,
    });
    with_master(flags, async |master| Ok(Box::pin(fetch(&master, &schedulers)).await))
}

/// Warns if there may be further users.
pub(super) fn print_caveat(users: &SecretUsers) {
    if let Some(caveat) = users.caveat() {
        print::note(visible(&format!("warning: {caveat}")));
    }
}
