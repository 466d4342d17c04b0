//! The public state of key rotations, which is part of the view. A rotation moves to its next phase only when every
//! server has confirmed the current one, so no server signs with a key that another refuses.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ClusterView, Server};

pub const KEYS_PATH: &str = "/cluster/keys";
/// `POST`: the caller's JWT, signed with the current key.
pub const RENEW_LOGIN_PATH: &str = "/cluster/keys/login";
/// The claim of a renewed JWT with the id of its key.
pub const KEY_CLAIM: &str = "key";
/// Shortest overlap in seconds. Finishing a rotation ends it earlier.
pub const MIN_OVERLAP: u64 = 120;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotatedKey {
    /// Signs JWTs.
    Token,
    Ca,
}

impl fmt::Display for RotatedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RotatedKey::Token => "token",
            RotatedKey::Ca => "ca",
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Both keys are accepted, and the old one signs.
    Distributing,
    /// Both keys are accepted, and the new one signs.
    Overlap,
    /// Only the new key is accepted.
    Retiring,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rotation {
    pub key: RotatedKey,
    /// The id or fingerprint of the new key.
    pub id: String,
    pub phase: Phase,
    /// Unix time at which the phase began.
    pub since: u64,
    /// Length of [`Phase::Overlap`] in seconds.
    pub overlap: u64,
    /// The numbers of the servers that have applied the phase.
    pub confirmed: Vec<u64>,
}

impl Rotation {
    /// The servers that have not applied the phase yet.
    pub fn awaited<'a>(&self, view: &'a ClusterView) -> Vec<&'a Server> {
        view.servers.iter().filter(|server| !self.confirmed.contains(&server.number)).collect()
    }

    /// Unix time at which a running overlap ends.
    pub fn overlap_end(&self) -> Option<u64> {
        (self.phase == Phase::Overlap).then(|| self.since.saturating_add(self.overlap))
    }

    /// Whether all servers have applied the phase and, for the overlap, its time is up.
    pub fn is_phase_over(&self, view: &ClusterView, now: u64) -> bool {
        self.awaited(view).is_empty() && self.overlap_end().is_none_or(|end| end <= now)
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyState {
    /// At most one for each key.
    pub rotations: Vec<Rotation>,
    /// The trusted CA certificates in PEM, starting with the one that signs. Empty until the first rotation.
    pub authorities: Vec<String>,
    /// The fingerprints of retired CAs, which the `--join` of hosts may still have.
    pub retired: Vec<String>,
    /// Unix time since which the current CA signs. Older tokens have the fingerprint of another one.
    pub ca_since: u64,
    /// Unix time before which backups have a former token key, or an overlap that was ended early.
    pub token_since: u64,
    /// Unix time at which a token key was last retired.
    pub token_retired: u64,
}

impl KeyState {
    pub fn is_empty(&self) -> bool {
        *self == KeyState::default()
    }

    pub fn rotation(&self, key: RotatedKey) -> Option<&Rotation> {
        self.rotations.iter().find(|rotation| rotation.key == key)
    }

    /// The content of `ca.pem`; none until the first rotation.
    pub fn bundle(&self) -> Option<String> {
        (!self.authorities.is_empty()).then(|| self.authorities.concat())
    }
}

/// Body of `POST` [`KEYS_PATH`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum KeyRequest {
    Rotate {
        key: RotatedKey,
        overlap_seconds: u64,
    },
    /// Ends the overlap now.
    Finish {
        key: RotatedKey,
    },
}

/// An element of `GET` [`KEYS_PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyInfo {
    pub key: RotatedKey,
    /// The id or fingerprint of the key that signs.
    pub id: String,
    pub rotation: Option<Rotation>,
    /// The addresses of the servers that the rotation waits for.
    pub waiting_for: Vec<String>,
}
