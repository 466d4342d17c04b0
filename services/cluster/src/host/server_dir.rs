//! The state in a server's work directory. Replaced state is moved into `former-TIME`, never deleted, and the agent's
//! directory with its volumes is never touched.

use std::fs::{self, DirBuilder, File};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use authority::{HostIdentity, HostKey, files, now};
use serde::{Deserialize, Serialize};

use crate::{ClusterError, HostKind, JoinToken, KeyFile, Keys, Layout, Membership};

/// The entries with a server's state. `cluster.json` leaves first and arrives last, so no server starts on a mixture.
const STATE: [&str; 5] = ["cluster.json", "ensemble", "keys", "stores", "tls"];
const RECORD_FILE: &str = "host.json";
/// Marks a server that a restore on another host has replaced.
const FENCE_FILE: &str = "fenced";
/// Marks a server that was given a new token since its agent last registered.
const NEW_TOKEN_FILE: &str = "new-token";

/// What a server keeps when it gets a new key by a restore or by joining again.
#[derive(Serialize, Deserialize)]
pub(super) struct ServerRecord {
    #[serde(flatten)]
    pub(super) identity: HostIdentity,
    /// The id of the last token that it has used.
    pub(super) token: Option<String>,
}

impl ServerRecord {
    /// Reads the record, or creates it from the current key.
    pub(super) fn open(layout: &Layout, address: IpAddr) -> Result<ServerRecord, ClusterError> {
        let path = layout.root().join(RECORD_FILE);
        if let Ok(Some(record)) = files::read_json(&path) {
            return Ok(record);
        }
        let id = HostKey::read(&layout.tls())?.public().hash();
        let record = ServerRecord { identity: HostIdentity { id, first_address: address }, token: None };
        files::replace_json(&path, &record)?;
        Ok(record)
    }

    pub(super) fn remember_token(
        layout: &Layout,
        address: IpAddr,
        token: &JoinToken,
    ) -> Result<(), ClusterError> {
        files::replace(&layout.root().join(NEW_TOKEN_FILE), "", files::PUBLIC)?;
        let record = ServerRecord { token: Some(token.id()), ..ServerRecord::open(layout, address)? };
        Ok(files::replace_json(&layout.root().join(RECORD_FILE), &record)?)
    }
}

/// Whether the server's agent may take a new id if it was removed. As on any host, that needs a new token.
pub fn may_agent_return(layout: &Layout) -> bool {
    layout.root().join(NEW_TOKEN_FILE).exists()
}

/// Keeps the server's current token from undoing a later removal of its agent.
pub fn record_agent_registration(layout: &Layout) -> Result<(), ClusterError> {
    if may_agent_return(layout) {
        files::remove(&layout.root().join(NEW_TOKEN_FILE))?;
    }
    Ok(())
}

/// Reads a server's membership, and checks that its keys are usable.
pub(super) fn read_membership(layout: &Layout) -> Result<Option<Membership>, ClusterError> {
    let read = || -> Result<Option<Membership>, ClusterError> {
        let Some(member) = Membership::reopen(layout, HostKind::Server)? else { return Ok(None) };
        let keys = Keys::read(layout)?;
        let needed = [
            KeyFile::CaKey,
            KeyFile::CaCertificate,
            KeyFile::Secrets,
            KeyFile::Jwt,
            KeyFile::Gateway,
            KeyFile::ZooKeeper,
        ];
        if let Some(empty) = needed.into_iter().find(|file| keys.get(*file).trim().is_empty()) {
            return Err(files::invalid(&layout.key(empty), "the file is empty").into());
        }
        // These calls only check that the files can be parsed.
        keys.signer()?;
        HostKey::read(&layout.tls())?;
        member.fingerprint()?;
        Ok(Some(member))
    };
    read().map_err(ClusterError::into_lost_state)
}

/// Whether a server has ever started in this directory.
pub(super) fn has_run(layout: &Layout) -> bool {
    [layout.store("master"), layout.ensemble(), layout.gateway()].iter().any(|dir| dir.exists())
}

pub(super) fn is_fenced(layout: &Layout) -> bool {
    layout.root().join(FENCE_FILE).exists()
}

pub(crate) fn mark_fenced(layout: &Layout) -> Result<(), ClusterError> {
    Ok(files::replace(&layout.root().join(FENCE_FILE), "", files::PUBLIC)?)
}

pub(super) fn lift_fence(layout: &Layout) -> Result<(), ClusterError> {
    if is_fenced(layout) {
        files::remove(&layout.root().join(FENCE_FILE))?;
    }
    Ok(())
}

/// The names of the entries with a server's state that the directory has.
pub fn state_entries(layout: &Layout) -> Vec<&'static str> {
    STATE.into_iter().filter(|name| layout.root().join(name).symlink_metadata().is_ok()).collect()
}

/// Moves all entries, or none.
fn move_entries(names: &[&str], from: &Path, to: &Path) -> Result<(), ClusterError> {
    for (moved, name) in names.iter().enumerate() {
        if let Err(error) = fs::rename(from.join(name), to.join(name)) {
            for name in names[..moved].iter().rev() {
                // The first error is the one to report.
                let _ = fs::rename(to.join(name), from.join(name));
            }
            return Err(files::failed("move", &from.join(name))(error).into());
        }
    }
    Ok(File::open(to).and_then(|dir| dir.sync_all()).map_err(files::failed("write", to))?)
}

/// Moves the named entries into a new directory `former-TIME`, and returns its path.
fn set_aside(layout: &Layout, names: &[&str]) -> Result<PathBuf, ClusterError> {
    let mut aside = layout.root().join(format!("former-{}", now()));
    while aside.exists() {
        aside.as_mut_os_string().push("+");
    }
    DirBuilder::new().mode(0o700).create(&aside).map_err(files::failed("create", &aside))?;
    move_entries(names, layout.root(), &aside)?;
    Ok(aside)
}

/// Sets everything aside but the host's key, with which it has just joined.
pub(super) fn set_stores_aside(layout: &Layout) -> Result<PathBuf, ClusterError> {
    let mut names = state_entries(layout);
    names.retain(|name| *name != "tls");
    set_aside(layout, &names).inspect(|aside| take_audit_logs_back(layout, aside))
}

/// Moves the audit logs from the stores in `aside` back into place, since they show which changes a restore has undone.
fn take_audit_logs_back(layout: &Layout, aside: &Path) {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    for store in entries(aside.join("stores")) {
        let target = layout.store(&store.file_name().to_string_lossy());
        for file in entries(store.path()) {
            let name = file.file_name();
            if name.to_string_lossy().starts_with(serving::audit::FILE_NAME)
                && let Err(error) =
                    fs::create_dir_all(&target).and_then(|()| fs::rename(file.path(), target.join(&name)))
            {
                tracing::warn!(path = %file.path().display(), %error, "failed to move an audit log back");
            }
        }
    }
}

/// Moves the state from `prepared`, which must be on the same file system, into a stopped server's work directory.
/// Returns where the previous state is, if there was any. The caller holds the lock of the work directory.
pub fn replace_state(layout: &Layout, prepared: &Layout) -> Result<Option<PathBuf>, ClusterError> {
    if let Ok(Some(former)) = Membership::read(layout) {
        // Save the host's identity first. If its key is lost, it gets a new one, and its agent is recognized by the address.
        let _ = ServerRecord::open(layout, former.address);
    }
    let previous = state_entries(layout);
    let aside = (!previous.is_empty()).then(|| set_aside(layout, &previous)).transpose()?;
    let mut names = state_entries(prepared);
    // `cluster.json` is the first name, and must arrive last so that no server starts on a partial state.
    names.reverse();
    move_entries(&names, prepared.root(), layout.root())?;
    lift_fence(layout)?;
    Ok(aside.inspect(|aside| take_audit_logs_back(layout, aside)))
}
