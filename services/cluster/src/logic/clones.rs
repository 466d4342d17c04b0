//! Tells a host with a new address from its clone. Both bring a known key, but only a clone's original still answers.
//! Containers outlive their agent, so any machine at the holder's address counts as the original, unless the applicant is
//! the machine that has left that address.
//!
//! A supervisor restarts a refused clone, which must not get through while the original reboots. So an answer is stored,
//! and only a token from after it can move the key.

use core::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::State;
use super::hosts::remove_command;
use crate::messages::Applicant;
use crate::{HostKind, Reason, Refusal, TokenKind};

/// An applicant's claim to the key of the host at another address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyMove {
    pub(crate) key_hash: String,
    pub(crate) kind: HostKind,
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

/// The result of the servers' attempt to reach the holder of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HolderProbe {
    pub(crate) key_move: KeyMove,
    pub(crate) has_answered: bool,
    /// Whether any machine has accepted or refused a connection to the holder's address.
    #[serde(default)]
    pub(crate) is_address_in_use: bool,
}

impl State {
    /// Refuses a known key that may not move. Returns the move if its holder must be probed first.
    pub(super) fn check_key_move(
        &mut self,
        applicant: &Applicant,
        token: &str,
        token_version: u64,
        probe: Option<HolderProbe>,
    ) -> Result<Option<KeyMove>, Refusal> {
        let Some(holder) = self.host_with_key(&applicant.key) else { return Ok(None) };
        let Ok(from) = holder.info.address.parse() else { return Ok(None) };
        let kind = holder.info.kind;
        let to = applicant.address;
        let refusal = |cause: String| {
            Reason::Conflict.because(format!(
                "{cause}. If {to} is the same machine, stop its service, and give --join with a new token from \
                 `tepui token create {}`. A clone lacks all that the original has written since the copy, so let it \
                 do that only if the original is lost and powered off. Otherwise it needs an empty work directory",
                TokenKind::from(kind)
            ))
        };

        // A clone also has the original's token, and must not take its place by booting.
        let is_old_token = holder.token.as_deref() == Some(token) || token_version < holder.min_token_version;
        let has_records = self.view.storage.embedded_server() == Some(from);
        if is_old_token || kind != applicant.kind || has_records {
            return Err(refusal(format!("a host with this key has already joined as {from}")));
        }

        let key_move = KeyMove { key_hash: applicant.key.hash(), kind, from, to };
        let Some(probe) = probe.filter(|probe| probe.key_move == key_move) else { return Ok(Some(key_move)) };
        let cause = if probe.has_answered {
            format!("a host with this key is running at {from}")
        } else if probe.is_address_in_use && applicant.former_address != Some(from) {
            format!(
                "a host with this key has joined as {from}, where a machine is still on and may run its containers. If \
                 that is an unrelated machine, first disconnect it, or run {}",
                remove_command(&holder.info)
            )
        } else {
            return Ok(None);
        };

        let version = self.change_view().version;
        self.ledger.hosts.update(&from.to_string(), |host| host.min_token_version = version);
        Err(refusal(cause))
    }
}
