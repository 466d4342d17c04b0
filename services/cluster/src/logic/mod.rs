//! The cluster's state and all decisions about it. There is no I/O, and the time is an argument.
//!
//! | record | content |
//! |---|---|
//! | `cluster` | the [`ClusterView`] |
//! | `host/ADDRESS` | an agent or server |
//! | `token/HASH` | a token, by the hash of its secret |
//! | `acme/ISSUER/NAME` | an encrypted ACME account or certificate |
//! | `key/NAME` | the encrypted new key of a running rotation |
//! | `removed/HASH` | a removed host, by the hash of its key |

mod acme;
mod clones;
mod encryption;
mod hosts;
mod keys;
mod ledger;
mod moves;
pub(crate) mod named;
mod rehearsal;
mod table;
#[cfg(test)]
mod tests;
mod tokens;

use core::net::IpAddr;
use std::collections::BTreeMap;

use authority::PublicKey;
use authority::encryption::{HostReport, Switch};
use authority::rotation::RotatedKey;
use coordination::RecordChange;
use model::limits::Usage;
use model::problems::{Problem, Subject};
use security::access::{Maker, Origin};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::messages::Applicant;
use crate::{
    Backup, ClusterError, ClusterView, Defaults, HostKind, NewToken, Reason, Refusal, Settings, Storage,
};
pub(crate) use clones::{HolderProbe, KeyMove};
pub(crate) use keys::KeyCall;
pub(crate) use ledger::Ledger;
pub use rehearsal::stored_addresses;
use table::{Table, put};
pub(crate) use tokens::CheckedLogin;

const VIEW_KEY: &str = "cluster";

/// A request to the leader. Only servers make calls, after they have authenticated their client.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// `dead_server` is the number of the server at the host's address, if that doesn't answer.
    Join {
        token: String,
        host: Applicant,
        dead_server: Option<u64>,
        probe: Option<HolderProbe>,
    },
    /// `certified` is the key of a valid certificate for the address, if the host has sent one, and `issued` its time.
    Renew {
        address: IpAddr,
        signature: String,
        certified: Option<PublicKey>,
        #[serde(default)]
        issued: u64,
    },
    /// A server has started, or has signed a new certificate for itself.
    ServerStarted {
        number: u64,
        certificate_until: u64,
    },
    Hosts,
    /// `seen` is the version of the caller's view. A later removal counts as this one: the write of an earlier attempt
    /// can take effect after its leader has stepped down.
    RemoveHost {
        address: IpAddr,
        kind: Option<HostKind>,
        seen: Option<u64>,
    },
    RevokedKeys,
    CreateToken {
        hash: String,
        token: NewToken,
        #[serde(default)]
        origin: Origin,
    },
    AdoptToken {
        id: String,
        maker: Option<Maker>,
    },
    Tokens,
    RevokeToken {
        id: String,
    },
    /// Returns the user of a token without using it up.
    CheckLogin {
        token: String,
        attempt: String,
    },
    Login {
        token: String,
        attempt: String,
    },
    SetStorage {
        from: Storage,
        to: Storage,
    },
    Acme(authority::acme::AcmeCall),
    RecordBackup(Backup),
    SetDefaults(Defaults),
    Rotate(RotatedKey, KeyCall),
    /// Returns the status of the encryption, after the switch if there is one.
    Encryption(Option<Switch>),
    TunnelReport {
        host: std::net::Ipv4Addr,
        source: IpAddr,
        report: Box<HostReport>,
    },
}

/// The result of a join or a renewal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Accepted {
    pub(crate) key: PublicKey,
    /// Set if the host has moved.
    pub(crate) first_address: Option<IpAddr>,
    pub(crate) view: ClusterView,
}

/// The leader's reply to a server that has passed on a join.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum JoinReply {
    Accepted(Box<Accepted>),
    /// Nothing has changed. The call must be repeated with a [`HolderProbe`].
    NeedsProbe(KeyMove),
}

/// The record at [`VIEW_KEY`].
#[derive(Serialize, Deserialize)]
struct ViewRecord(#[serde(with = "authority::guarded_view")] ClusterView);

/// The view in the records of the cluster's store.
pub fn stored_view(records: &BTreeMap<String, Vec<u8>>) -> Option<ClusterView> {
    serde_json::from_slice(records.get(VIEW_KEY)?).ok().map(|ViewRecord(view)| view)
}

/// Makes the records of a backup name it as the last one. The cluster has learned of it only after they were read.
pub fn record_own_backup(records: &mut BTreeMap<String, Vec<u8>>, time: u64) {
    let Some(mut view) = stored_view(records) else { return };
    view.last_backup =
        view.addresses().into_iter().next().map(|server| Backup { time, server, interval: None });
    records.extend(serde_json::to_vec(&ViewRecord(view)).ok().map(|json| (VIEW_KEY.to_owned(), json)));
}

#[derive(Debug)]
pub(crate) struct State {
    view: ClusterView,
    is_view_changed: bool,
    ledger: Ledger,
    new_keys: Table<String>,
    acme: acme::Acme,
    reports: encryption::Reports,
}

impl State {
    /// The state of a new cluster.
    pub(crate) fn create(id: String, first_server: Applicant, now: u64) -> State {
        let storage = Storage::Embedded { server: first_server.address };
        let view = ClusterView {
            id,
            generation: now,
            version: 0,
            servers: Vec::new(),
            storage,
            last_backup: None,
            former_servers: Vec::new(),
            keys: Default::default(),
            rehearsal: None,
            encryption: Default::default(),
            settings: Settings { defaults: Defaults::Production, ..Settings::default() },
        };
        let mut state = State::empty(view);
        state.add_host(first_server, None, now);
        state
    }

    /// The limits that are nearly reached.
    pub(crate) fn limit_problems(&self) -> Vec<Problem> {
        let hosts = Usage::count("hosts", self.ledger.hosts.rows().len(), ledger::MAX_HOSTS);
        let certificates = Usage::count("ACME certificates", self.acme.files.rows().len(), acme::MAX_FILES);
        let problems = [
            hosts.problem(Subject::cluster(), "remove lost ones with `tepui agents remove`"),
            certificates
                .problem(Subject::cluster(), "use fewer host names; unused certificates go when they expire"),
        ];
        problems.into_iter().flatten().collect()
    }

    fn empty(view: ClusterView) -> State {
        State {
            view,
            is_view_changed: false,
            ledger: Ledger::new(),
            new_keys: Table::new("key/"),
            acme: acme::Acme::new(),
            reports: encryption::Reports::default(),
        }
    }

    pub(crate) fn load(records: &BTreeMap<String, Vec<u8>>) -> Result<State, ClusterError> {
        let view = stored_view(records);
        let mut state = State::empty(view.ok_or_else(|| ClusterError::Damaged(VIEW_KEY.to_owned()))?);
        state.ledger.load(records)?;
        state.new_keys.load(records)?;
        state.acme.files.load(records)?;
        Ok(state)
    }

    /// Makes `server` the only server of a restored state. Tokens are dropped, as they may have been revoked since.
    pub(crate) fn restore(&mut self, server: Applicant, now: u64) {
        self.remember_former_servers();
        for address in self.view.addresses().into_iter().chain([server.address]) {
            self.revoke_host(address, now);
        }
        self.ledger.tokens.retain(|_| false);
        // The schedule was a setting of a former server.
        self.view.last_backup.iter_mut().for_each(|backup| backup.interval = None);
        // The time orders two restores of the same backup.
        self.view.generation = now.max(self.view.generation + 1);
        self.view.encryption.restored_at = Some(now);
        // Hosts may have moved or been replaced since. Each keeps the keys that it knows until their owners report.
        self.view.encryption.peers.values_mut().for_each(|peer| peer.key = None);
        self.view.storage = Storage::Embedded { server: server.address };
        self.add_host(server, None, now);
    }

    /// Prepares the state for a leader whose cached view is `cached`.
    pub(crate) fn begin_term(&mut self, cached: &ClusterView, is_in_zookeeper: bool) {
        // The store was reset to an earlier state. Hosts would ignore its views until their versions catch up.
        if cached.is_newer_than(&self.view) {
            self.view.generation = cached.generation + 1;
            self.view.encryption.restored_at = Some(cached.generation);
            self.change_view();
        }
        // The move must be recorded before any other change, which a repeated copy would overwrite.
        if is_in_zookeeper && let Storage::Moving { to, .. } = self.view.storage.clone() {
            self.change_view().storage = Storage::ZooKeeper { ensemble: to };
        }
    }

    pub(crate) fn view(&self) -> &ClusterView {
        &self.view
    }

    /// The view, for a change. Each call raises its version and marks it to be stored.
    fn change_view(&mut self) -> &mut ClusterView {
        self.is_view_changed = true;
        self.view.version += 1;
        &mut self.view
    }

    /// The changes since the last call. They must be stored before any result or view is sent.
    pub(crate) fn take_changes(&mut self) -> Vec<RecordChange> {
        let view = std::mem::take(&mut self.is_view_changed)
            .then(|| put(VIEW_KEY.to_owned(), &ViewRecord(self.view.clone())));
        self.ledger
            .take_changes()
            .chain(self.acme.files.take_changes())
            .chain(self.new_keys.take_changes())
            .chain(view)
            .collect()
    }

    pub(crate) fn apply(&mut self, call: Call, now: u64) -> Result<Value, Refusal> {
        Ok(match call {
            Call::Join { token, host, dead_server, probe } => {
                json!(self.join(&token, host, dead_server, probe, now)?)
            }
            Call::Renew { address, signature, certified, issued } => {
                json!(self.renew(address, &signature, certified, issued, now)?)
            }
            Call::ServerStarted { number, certificate_until } => {
                json!(self.record_start(number, certificate_until))
            }
            Call::Acme(call) => json!(self.acme.apply(call, now)?),
            Call::Encryption(switch) => {
                if let Some(switch) = switch {
                    self.switch_encryption(switch, now)?;
                }
                self.advance_encryption(now);
                json!(self.encryption_status(now))
            }
            Call::TunnelReport { host, source, report } => json!(self.on_report(host, source, *report, now)?),
            Call::Hosts => json!(self.host_infos()),
            Call::RemoveHost { address, kind, seen } => json!(self.remove_host(address, kind, seen, now)?),
            Call::RevokedKeys => json!(self.ledger.revoked_keys(now)),
            Call::CreateToken { hash, token, origin } => {
                self.refuse_server_in_rehearsal(token.kind)?;
                self.ledger.create_token(hash, token, origin, self.view.version, now)?;
                json!(self.view)
            }
            Call::Rotate(key, call) => self.rotate(key, call, now)?,
            Call::AdoptToken { id, maker } => {
                json!(self.ledger.change_token(&id, |token| token.info.origin.maker = maker)?)
            }
            Call::Tokens => json!(self.ledger.token_infos(now)),
            Call::RevokeToken { id } => json!(self.ledger.revoke_token(&id)?),
            Call::CheckLogin { token, attempt } => json!(self.ledger.check_login(&token, &attempt, now)?),
            Call::Login { token, attempt } => json!(self.ledger.login(&token, attempt, now)?),
            Call::SetStorage { from, to } => json!(self.set_storage(&from, to)?),
            Call::SetDefaults(defaults) => {
                json!(self.set_settings(Settings { defaults, ..self.view.settings })?)
            }
            Call::RecordBackup(backup) => {
                self.change_view().last_backup = Some(backup);
                json!(self.view)
            }
        })
    }

    pub(crate) fn set_settings(&mut self, settings: Settings) -> Result<&ClusterView, Refusal> {
        if settings.ports != self.view.settings.ports && !self.view.is_standalone() {
            return Err(
                Reason::Conflict.because("the ports of a cluster can change only while it has one server")
            );
        }
        // Hosts would send their requests for the new view into a tunnel that the responses don't take.
        if settings.ports.cluster != self.view.settings.ports.cluster
            && self.view.encryption.stage.sends_through_tunnel()
        {
            return Err(Reason::Conflict
                .because("--cluster_port can change only after `tepui network encryption off`"));
        }
        if settings != self.view.settings {
            self.change_view().settings = settings;
        }
        Ok(&self.view)
    }

    /// Changes the storage if it is still `from`. Succeeds as well if it is `to` already.
    fn set_storage(&mut self, from: &Storage, to: Storage) -> Result<&ClusterView, Refusal> {
        if self.view.storage == to {
            return Ok(&self.view);
        }
        if self.view.storage != *from {
            return Err(Reason::Conflict.because("the cluster's storage has changed concurrently; try again"));
        }
        let keeps_records = match (from, &to) {
            (Storage::Moving { to: planned, .. }, Storage::ZooKeeper { ensemble }) => planned == ensemble,
            _ => from.embedded_server() == to.embedded_server(),
        };
        if !keeps_records {
            return Err(
                Reason::Invalid.because("this change of the storage would lose the cluster's records")
            );
        }
        self.change_view().storage = to;
        Ok(&self.view)
    }
}
