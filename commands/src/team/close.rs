//! Closes an open cluster for `tepui team create`, without locking out the caller or the servers that are connected.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use client::{Master, Permissions};
use command_line::print::{self, visible};
use security::access::{AccessChange, AccessRecord, Grant, Path, Role, Who};
use serde::Deserialize;

use crate::policy::change;
use crate::policy::workloads::Workloads;

/// The response to `GET /access?followers=true`: the servers that follow the master's grants or endpoints.
#[derive(Deserialize)]
struct Followers {
    names: BTreeSet<String>,
    anonymous: usize,
}

/// Replaces `everyone admin /` by grants for the caller and the connected servers, and reports each change.
pub(super) async fn close(
    master: &Master,
    grants: &AccessRecord,
    workloads: &Workloads,
    force: bool,
) -> anyhow::Result<()> {
    let own: Permissions = master.get("/access/may").await?;
    let Some(caller) = own.name else {
        print::note(
            "warning: anybody is still admin of this cluster, because this command ran without \
             credentials. The policy and the quota apply, but anybody can change them. To enforce RBAC, \
             start the master with --credentials and run this command again with --credential",
        );
        return Ok(());
    };
    let followers = master.get("/access?followers=true").await?;
    let Followers { names, anonymous } = serde_json::from_value(followers)?;
    if anonymous > 0 && !force {
        bail!(
            "a scheduler, name server or gateway is connected without credentials and would lose its access. Restart it \
             with --credential, or give --force"
        );
    }
    let mut roles = server_roles(names, workloads);
    // Members must not get a role for the whole cluster because they happen to run a server.
    roles.retain(|name, _| grants.teams.values().all(|members| !members.contains(name)));
    roles.insert(caller, Role::Admin);
    for (name, role) in roles {
        let grant = Grant { who: name.parse().map_err(anyhow::Error::msg)?, role, path: Path::root() };
        if !grants.rows.iter().any(|row| row.who == grant.who && row.path.is_root() && row.role >= role) {
            change(master, &AccessChange::Grant(grant.clone()), false).await?;
            print::note(visible(&format!("granted: {grant}")));
        }
    }
    change(master, &AccessChange::Revoke { who: Who::Everyone, path: Path::root() }, force).await?;
    print::note(
        "closed the cluster: everyone is no longer admin. Servers that connect later need a grant, such as: tepui access \
         grant marathon edit",
    );
    Ok(())
}

/// `edit` for the principals of Marathon and Chronos, and `view` for those of DNS servers and gateways.
fn server_roles(names: BTreeSet<String>, workloads: &Workloads) -> BTreeMap<String, Role> {
    // Other schedulers don't follow the grants, and so don't keep their users apart.
    let role = |name: &str| {
        let is_scheduler = workloads.frameworks().any(|it| it.framework_info.principal() == name);
        if is_scheduler { Role::Edit } else { Role::View }
    };
    names.into_iter().map(|name| (name.clone(), role(&name))).collect()
}
