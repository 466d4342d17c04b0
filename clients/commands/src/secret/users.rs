//! Finds the users of secrets in the cluster that a command's flags name.

use api::secret_users::SecretUsers;
use command_line::connection::{
    ChronosFlag, Connection, ConnectionFlags, JsonFlag, MarathonFlag, MasterFlag, with_master,
};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::{self, visible};
use stack::read::secret_users::{Scheduler, fetch};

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
