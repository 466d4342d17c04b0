//! Sets ACLs of nodes in ZooKeeper. Nodes keep the ACL that they were created with, so it is set again when the
//! credentials in `--zk` have changed, and for records that earlier versions left readable.

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use zookeeper_client::{Acl, Acls, Error, Permission};

use super::Session;

/// Maximum number of concurrent requests. ZooKeeper writes up to 1000 to its disk at once, and no other master can lead
/// before tens of thousands of records are done.
const MAX_REQUESTS: usize = 512;

/// All clients can read the nodes of the election, so agents and commands need no credentials. ZooKeeper: `auth` stands
/// for all credentials of the session.
const ELECTION_ACL: &[Acl] = &[OWN, Acl::new_const(Permission::READ, "world", "anyone")];
/// Only the session's credentials have access, because records may contain passwords.
const RECORD_ACL: &[Acl] = &[OWN];
const OWN: Acl = Acl::new_const(Permission::ALL, "auth", "");
const OPEN_ACL: &[Acl] = &[Acl::new_const(Permission::ALL, "world", "anyone")];

impl Session {
    /// ACL for nodes of the election. Mesos: the same; without credentials, all clients have all rights.
    pub(super) fn election_acls(&self) -> Acls<'static> {
        Acls::new(if self.has_credentials() { ELECTION_ACL } else { OPEN_ACL })
    }

    /// ACL for nodes of a store.
    pub(super) fn record_acls(&self) -> Acls<'static> {
        Acls::new(if self.has_credentials() { RECORD_ACL } else { OPEN_ACL })
    }

    pub(super) fn has_credentials(&self) -> bool {
        self.url.login().is_some()
    }

    /// The ACL entries of this session's credentials as ZooKeeper stores them, read from this process's candidate node.
    async fn own_rights(&self, candidate_path: &str) -> Result<Vec<Acl>, Error> {
        let (mut acls, _) = self.client.get_acl(candidate_path).await?;
        acls.retain(|acl| acl.scheme() != "world");
        Ok(acls)
    }

    /// Gives all credentials of this session access to the masters' path, in place of former passwords of the same
    /// users. Entries of other users stay.
    pub(super) async fn share_path(&self, candidate_path: &str) -> Result<(), Error> {
        let session_acls = self.own_rights(candidate_path).await?;
        let (current_acls, _) = self.client.get_acl(self.path()).await?;
        // A path whose ACL has none of this session's entries is left as it is.
        let is_listed_in_acl = current_acls.iter().any(|acl| session_acls.contains(acl));
        if !is_listed_in_acl {
            return Ok(());
        }
        let users: Vec<&str> = session_acls.iter().map(user).collect();
        let other_users_acls =
            current_acls.iter().filter(|acl| acl.scheme() != "digest" || !users.contains(&user(acl)));
        let new_acls: Vec<Acl> = session_acls.iter().chain(other_users_acls).cloned().collect();
        if is_same(&new_acls, &current_acls) {
            return Ok(());
        }
        tracing::info!(ensemble = %self.url, node = self.path(), "the node belongs to the users in --zk from now on");
        match self.client.set_acl(self.path(), &new_acls, None).await {
            // An operator has set another ACL.
            Ok(_) | Err(Error::NoAuth) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Restricts the node, its children and theirs to the credentials of this session. If `all_private` is set, no
    /// record below was ever left readable; then the ACL of the node itself shows whether there is anything to do,
    /// because it is set last. Returns whether the nodes are private now.
    pub(super) async fn protect(&self, root: &str, all_private: bool) -> Result<bool, Error> {
        if !self.has_credentials() {
            return Ok(false);
        }

        let current_acls = match self.client.get_acl(root).await {
            Err(Error::NoNode) => return Ok(true),
            other => other?.0,
        };
        if all_private
            && let Some(candidate) = self.own_node.as_deref()
            && is_same(&self.own_rights(candidate).await?, &current_acls)
        {
            return Ok(true);
        }

        let mut descendants = Vec::new();
        for shard in self.client.list_children(root).await? {
            let shard = format!("{root}/{shard}");
            let records = self.client.list_children(&shard).await?;
            descendants.extend(records.into_iter().map(|record| format!("{shard}/{record}")));
            descendants.push(shard);
        }
        let nodes = descendants.len() + 1;

        let protect = |path: String| async move { self.make_private(&path).await };
        let protected =
            stream::iter(descendants).map(protect).buffer_unordered(MAX_REQUESTS).try_collect::<Vec<()>>();
        let protected = match protected.await {
            Ok(_) => self.make_private(root).await,
            Err(error) => Err(error),
        };

        match protected {
            Ok(()) => {
                tracing::info!(ensemble = %self.url, nodes, "only the users in --zk can read and change {root} from now on");
                Ok(true)
            }
            // An operator has set other ACLs.
            Err(Error::NoAuth) => {
                tracing::warn!(
                    ensemble = %self.url,
                    "the user in --zk may not change the ACL of {root}, so others may be able to read it; give it ADMIN there"
                );
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn make_private(&self, path: &str) -> Result<(), Error> {
        match self.client.set_acl(path, RECORD_ACL, None).await {
            Ok(_) | Err(Error::NoNode) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// The user in an ACL entry. ZooKeeper: its id is `user:digest`.
fn user(acl: &Acl) -> &str {
    acl.id().split(':').next().unwrap_or_default()
}

/// Whether two ACLs have the same entries in any order, since ZooKeeper doesn't keep the order.
fn is_same(left: &[Acl], right: &[Acl]) -> bool {
    left.iter().all(|acl| right.contains(acl)) && right.iter().all(|acl| left.contains(acl))
}
