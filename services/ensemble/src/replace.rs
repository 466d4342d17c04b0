//! `tepui ensemble replace OLD NEW`: replaces a failed server with a new one.
//!
//! This uses ZooKeeper's dynamic reconfiguration, which commits the new member list atomically and without a
//! restart. With a rolling change, the servers with the old list and those with the new one could each form a
//! quorum if the failed server came back in between. For the same reason, the new server gets a new id.

use std::path::{Path, PathBuf};
use std::time::Duration;

use coordination::HostPort;
use model::flags::{BadFlag, invalid_flag};
use serde::Serialize;
use tokio::time::timeout;
use zookeeper_client::{Client, EnsembleUpdate, Error};

use crate::ReplaceFlags;
use crate::administrator;
use crate::logic::{Membership, Ports, Server};
use crate::service::data_dir::LocalMember;
use crate::service::probe::Probe;

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the change. The members must accept it, and a new leader may have to be elected.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// ZooKeeper's error code if the new configuration has no quorum.
const NO_QUORUM: i32 = -13;

/// A server that was replaced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Replacement {
    /// Host of the former member.
    pub old: String,
    /// Host of the new one.
    pub new: String,
    /// The new member list, in the format of `--servers`.
    pub servers: String,
}

/// Why a server could not be replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    #[error(transparent)]
    Usage(#[from] BadFlag),
    #[error("{} is not the data directory of a member; run this on the host of a healthy server", .0.display())]
    NoMember(PathBuf),
    #[error(
        "the only server of an ensemble can't be replaced; to grow the ensemble, restore its backup on \
         three new servers"
    )]
    Single,
    #[error("{name} is not a member; the members are {members}")]
    Unknown { name: String, members: String },
    #[error("{0} is a member already")]
    Member(String),
    #[error("all server ids up to 255 are used up; restore a backup into new servers")]
    NoNumber,
    #[error(
        "the server on this host can't be reached at {address}; run this on the host of a healthy server"
    )]
    Connect { address: String, source: Error },
    #[error("without {old}, the ensemble would have no quorum; start the other ones first")]
    NoQuorum { old: String },
    #[error("the leader doesn't allow this; run all servers with `tepui ensemble`")]
    Disabled,
    #[error(
        "the members didn't agree on the change; check that there is a quorum (tepui ensemble status), and try again"
    )]
    Refused { source: Error },
    #[error("failed to open a loopback port for the connection to ZooKeeper")]
    Tunnel(#[source] std::io::Error),
    #[error("no response within {} s; check the members with tepui ensemble status", .0.as_secs())]
    Slow(Duration),
}

/// Replaces a member. `old` is the host or number of a member, `new` the host of the new server, which may be started
/// before or afterwards.
pub async fn replace(flags: &ReplaceFlags, old: &str, new: &str) -> Result<Replacement, ReplaceError> {
    let data_dir = flags.data_dir.get()?;
    let local = LocalMember::read(&data_dir, Ports::default());
    let local = local.ok_or_else(|| ReplaceError::NoMember(data_dir.clone()))?;
    let client = connect_as_administrator(local.client.to_string(), &data_dir).await?;
    let change = change(&client, flags, old, new);
    timeout(CHANGE_TIMEOUT, change).await.unwrap_or(Err(ReplaceError::Slow(CHANGE_TIMEOUT)))
}

async fn connect_as_administrator(address: String, data_dir: &Path) -> Result<Client, ReplaceError> {
    let credentials =
        administrator::read(data_dir).map_err(|_| ReplaceError::NoMember(data_dir.to_owned()))?;
    let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT);
    let connector = connector.with_auth("digest", credentials.as_bytes());
    let connected = coordination::connect_to_zookeeper(connector, address.clone(), SESSION_TIMEOUT).await;
    connected.map_err(|source| ReplaceError::Connect { address, source })
}

/// Sets the members through `server`, unless the committed list is at least as recent as `target`.
pub(crate) async fn reconfigure(
    probe: &Probe,
    server: &HostPort,
    data_dir: &Path,
    target: &Membership,
) -> Result<(), ReplaceError> {
    let route = probe.route(server).map_err(ReplaceError::Tunnel)?;
    let client = connect_as_administrator(route.address.clone(), data_dir).await?;
    let change = async {
        let (text, _) = client.get_config().await?;
        let members = Membership::parse_configuration(&String::from_utf8_lossy(&text), Ports::default());
        if members.last_id() < target.last_id() {
            // An incremental change requires a plaintext client port for each new server.
            let lines = target.lines();
            let update = EnsembleUpdate::New { ensemble: lines.lines() };
            client.update_ensemble(update, i64::try_from(members.version).ok()).await?;
        }
        Ok(())
    };
    let changed = timeout(CHANGE_TIMEOUT, change).await.map_err(|_| ReplaceError::Slow(CHANGE_TIMEOUT))?;
    changed.map_err(|source| ReplaceError::Refused { source })
}

/// Replaces the member `old` by the server `new` in one incremental reconfiguration.
async fn change(
    client: &Client,
    flags: &ReplaceFlags,
    old: &str,
    new: &str,
) -> Result<Replacement, ReplaceError> {
    let (text, _) = client.get_config().await.map_err(|source| ReplaceError::Refused { source })?;
    let members = Membership::parse_configuration(&String::from_utf8_lossy(&text), Ports::default());
    let (leaving, joining) = plan(&members, flags, old, new)?;
    let (line, id) = (joining.to_string(), leaving.id.to_string());
    let update = EnsembleUpdate::Incremental {
        joinings: [line.as_str()].into_iter(),
        leavings: [id.as_str()].into_iter(),
    };
    let changed = client.update_ensemble(update, i64::try_from(members.version).ok()).await;
    let (text, _) = changed.map_err(|error| match error {
        Error::UnexpectedErrorCode(NO_QUORUM) => ReplaceError::NoQuorum { old: leaving.host.clone() },
        Error::ReconfigDisabled => ReplaceError::Disabled,
        source => ReplaceError::Refused { source },
    })?;
    let members = Membership::parse_configuration(&String::from_utf8_lossy(&text), Ports::default());
    Ok(Replacement { old: leaving.host.clone(), new: joining.host, servers: members.list() })
}

/// Returns the member to remove and its replacement, which inherits its ports.
fn plan<'m>(
    members: &'m Membership,
    flags: &ReplaceFlags,
    old: &str,
    new: &str,
) -> Result<(&'m Server, Server), ReplaceError> {
    if members.servers.len() < 2 {
        return Err(ReplaceError::Single);
    }
    let unknown = || ReplaceError::Unknown { name: old.to_owned(), members: members.list() };
    let leaving = members.find(old).ok_or_else(unknown)?;
    let listed =
        Membership::parse_list(new, leaving.ports).map_err(|why| invalid_flag("servers", new, &why))?;
    let [server] = &listed.servers[..] else {
        return Err(invalid_flag("servers", new, "expected one new server").into());
    };
    if members.servers.iter().any(|member| (&member.host, member.ports) == (&server.host, server.ports)) {
        return Err(ReplaceError::Member(server.host.clone()));
    }
    let address = if flags.client_address.non_empty().is_some() { flags.client_address.get()? } else { None };
    let client_host = address.map_or_else(|| server.host.clone(), |ip| ip.to_string());
    let id = members.next_id().ok_or(ReplaceError::NoNumber)?;
    Ok((leaving, Server::new(id, &server.host, server.ports).listening_on(&client_host)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_server_gets_a_new_number_and_the_same_ports() {
        let text = "server.1=m1:2888:3888:participant\nserver.2=m2:2889:3889:participant;m2:2182\nversion=1";
        let members = Membership::parse_configuration(text, Ports::default());
        let with = |old: &str, new: &str, client: &str| {
            let mut flags = ReplaceFlags::default();
            flags.client_address.set(client);
            plan(&members, &flags, old, new)
                .map(|(old, new)| (old.id, new.to_string()))
                .map_err(|why| why.to_string())
        };
        let added = |line: &str| Ok((2, line.to_owned()));
        assert_eq!(with("m2", "m3", ""), added("server.3=m3:2889:3889:participant;m3:2182"));
        assert_eq!(with("2", "m3:1:2", "0.0.0.0"), added("server.3=m3:1:2:participant;0.0.0.0:2182"));
        for (old, new, client, word) in [
            ("m4", "m3", "", "the members are m1,m2"),
            ("m1", "m1", "", "m1 is a member already"),
            ("m1", "m3,m4", "", "one new server"),
            ("m1", "m 3/", "", "not a valid server"),
            ("m1", "m3", "eth0", "IP address"),
        ] {
            let why = with(old, new, client).unwrap_err();
            assert!(why.contains(word), "{why}");
        }
        let none = Membership::default();
        assert!(matches!(plan(&none, &ReplaceFlags::default(), "a", "b"), Err(ReplaceError::Single)));
    }
}
