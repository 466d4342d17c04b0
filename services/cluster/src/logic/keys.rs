//! Takes a key rotation through its phases. The new key is stored, encrypted, only while its rotation runs.

use authority::rotation::{MIN_OVERLAP, Phase, RotatedKey, Rotation};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::State;
use crate::{DAY, Reason, Refusal};

const MAX_OVERLAP: u64 = 365 * DAY;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeyCall {
    /// For the CA, `authorities` are its current and its new certificate.
    Start {
        id: String,
        sealed: String,
        overlap: u64,
        authorities: Option<[String; 2]>,
    },
    /// Returns the encrypted new key. All other calls return the view.
    Fetch {
        id: String,
    },
    /// A server has applied a phase. Repeating the call moves on once the phase is over.
    Confirm {
        id: String,
        phase: Phase,
        server: u64,
    },
    Finish,
}

impl State {
    /// Applies a call to the rotation of `key`. Returns the view, or for `Fetch` the encrypted new key.
    pub(super) fn rotate(&mut self, key: RotatedKey, call: KeyCall, now: u64) -> Result<Value, Refusal> {
        match (call, self.view.keys.rotation(key).cloned()) {
            (KeyCall::Start { id, sealed, overlap, authorities }, None) => {
                if !(MIN_OVERLAP..=MAX_OVERLAP).contains(&overlap) {
                    let why =
                        format!("the overlap must be {MIN_OVERLAP} seconds to {} days", MAX_OVERLAP / DAY);
                    return Err(Reason::Invalid.because(why));
                }

                self.new_keys.insert(key.to_string(), sealed);
                if let Some(authorities) = authorities {
                    self.change_view().keys.authorities = authorities.into();
                }
                let phase = Phase::Distributing;
                self.set_rotation(Rotation { key, id, phase, since: now, overlap, confirmed: Vec::new() });
            }
            (KeyCall::Start { id, .. }, Some(running)) if id != running.id => {
                let why = format!("this key is being rotated already; run `tepui key finish {key}` first");
                return Err(Reason::Conflict.because(why));
            }
            (KeyCall::Fetch { id }, Some(running)) if id == running.id => {
                return Ok(json!(self.new_keys.rows().get(&key.to_string())));
            }
            (KeyCall::Confirm { id, phase, server }, Some(mut running))
                if id == running.id && phase == running.phase =>
            {
                if !running.confirmed.contains(&server) {
                    running.confirmed.push(server);
                    self.set_rotation(running.clone());
                }
                if running.is_phase_over(&self.view, now) {
                    self.advance(running, now);
                }
            }
            (KeyCall::Finish, Some(running)) if running.phase == Phase::Distributing => {
                return Err(
                    Reason::Conflict.because("not all servers have the new key yet; see `tepui key list`")
                );
            }
            (KeyCall::Finish, Some(running)) => self.set_rotation(Rotation { overlap: 0, ..running }),
            (KeyCall::Finish | KeyCall::Fetch { .. }, _) => {
                let why = format!("this key is not being rotated; start with `tepui key rotate {key}`");
                return Err(Reason::NotFound.because(why));
            }
            // A repeated or late call.
            (KeyCall::Start { .. } | KeyCall::Confirm { .. }, _) => {}
        }
        Ok(json!(self.view))
    }

    fn set_rotation(&mut self, rotation: Rotation) {
        let rotations = &mut self.change_view().keys.rotations;
        rotations.retain(|other| other.key != rotation.key);
        rotations.push(rotation);
    }

    /// Moves a rotation to its next phase (distributing, overlap, retiring), or completes it after the last one.
    fn advance(&mut self, rotation: Rotation, now: u64) {
        let keys = &mut self.change_view().keys;
        let next_phase = match rotation.phase {
            Phase::Distributing => Phase::Overlap,
            Phase::Overlap => Phase::Retiring,
            Phase::Retiring => {
                if rotation.key == RotatedKey::Token {
                    keys.token_retired = now;
                    // `KeyCall::Finish` has cut the overlap short, which outdates the backups taken during it. After a full
                    // overlap they stay valid, since a cluster restored from one retires the old key by itself.
                    if rotation.overlap == 0 {
                        keys.token_since = now;
                    }
                }
                keys.rotations.retain(|other| other.key != rotation.key);
                self.new_keys.remove(&rotation.key.to_string());
                return;
            }
        };

        // Apply the effects of entering the next phase.
        match (rotation.key, next_phase) {
            (RotatedKey::Token, Phase::Overlap) => keys.token_since = now,
            (RotatedKey::Token, _) => {}
            (RotatedKey::Ca, Phase::Overlap) => {
                // The new CA comes first, and signs from now on.
                keys.authorities.reverse();
                keys.ca_since = now;
            }
            (RotatedKey::Ca, _) => {
                keys.retired.extend(keys.authorities.pop().as_deref().and_then(authority::fingerprint));
                // Join tokens from before the overlap contain the fingerprint of the retired CA, so they are dropped.
                self.ledger.tokens.retain(|token| token.info.origin.created >= rotation.since);
            }
        }
        self.set_rotation(Rotation { phase: next_phase, since: now, confirmed: Vec::new(), ..rotation });
    }
}
