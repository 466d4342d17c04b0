//! Tests the leader's decisions. After each call the state is reloaded from the records that it has written.

mod access_model;
mod clone_model;
mod encryption_model;

use authority::rotation::Phase;
use authority::{HostKey, renew_message};
use security::access::SERVER_PRINCIPAL;

use super::*;
use crate::{DAY, Ensemble, Rehearsal, User};

const START: u64 = 1_000_000;

struct Cluster {
    records: BTreeMap<String, Vec<u8>>,
    now: u64,
}

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

fn key() -> HostKey {
    HostKey::generate().unwrap()
}

fn host(last: u8, kind: HostKind, key: &HostKey) -> Applicant {
    Applicant { address: ip(last), name: format!("h{last}\n"), kind, key: key.public(), former_address: None }
}

#[track_caller]
fn assert_refused(result: Result<Value, Refusal>, part: &str) {
    let why = result.expect_err("a refusal").message;
    assert!(why.contains(part), "{why}");
}

impl Cluster {
    /// A cluster with the server 10.0.0.1, and the tokens `agent` and `server`.
    fn new() -> Cluster {
        let mut cluster = Cluster { records: BTreeMap::new(), now: START };
        cluster.store(State::create("id".to_owned(), host(1, HostKind::Server, &key()), START));
        cluster.token("agent", NewToken::agent()).unwrap();
        cluster.token("server", NewToken::server(2)).unwrap();
        cluster
    }

    fn state(&self) -> State {
        State::load(&self.records).unwrap()
    }

    fn store(&mut self, mut state: State) {
        self.write(state.take_changes());
    }

    fn write(&mut self, changes: Vec<RecordChange>) {
        for change in changes {
            match change {
                RecordChange::Put { key, value } => self.records.insert(key, value),
                RecordChange::Remove { key } => self.records.remove(&key),
            };
        }
    }

    fn call(&mut self, call: Call) -> Result<Value, Refusal> {
        let mut state = self.state();
        let result = state.apply(call, self.now);
        self.store(state);
        result
    }

    fn token(&mut self, hash: &str, token: NewToken) -> Result<Value, Refusal> {
        self.call(Call::CreateToken { hash: hash.to_owned(), token, origin: Origin::default() })
    }

    /// Joins while no other host answers.
    fn join(&mut self, token: &str, last: u8, kind: HostKind, key: &HostKey) -> Result<Value, Refusal> {
        let call = |probe| Call::Join {
            token: token.to_owned(),
            host: host(last, kind, key),
            dead_server: None,
            probe,
        };
        let reply = self.call(call(None))?;
        match serde_json::from_value(reply.clone()).unwrap() {
            JoinReply::Accepted(_) => Ok(reply),
            JoinReply::NeedsProbe(key_move) => {
                self.call(call(Some(HolderProbe { key_move, has_answered: false, is_address_in_use: false })))
            }
        }
    }

    fn renew(&mut self, last: u8, key: &HostKey, is_certified: bool) -> Result<Value, Refusal> {
        let signature = key.sign(&renew_message(&ip(last).to_string())).unwrap();
        self.call(Call::Renew {
            address: ip(last),
            signature,
            certified: is_certified.then(|| key.public()),
            issued: self.now,
        })
    }

    fn remove(&mut self, last: u8) -> Result<Value, Refusal> {
        self.call(Call::RemoveHost { address: ip(last), kind: None, seen: None })
    }

    fn is_revoked(&self, key: &HostKey) -> bool {
        self.state().ledger.revoked_keys(self.now).contains(&key.public().hash())
    }
}

#[test]
fn agent_token_cannot_claim_another_hosts_address() {
    let mut cluster = Cluster::new();
    cluster.join("agent", 4, HostKind::Agent, &key()).unwrap();
    assert_refused(cluster.join("agent", 1, HostKind::Agent, &key()), "address of the server h1;");
    assert_refused(cluster.join("agent", 4, HostKind::Agent, &key()), "`tepui agents remove 10.0.0.4`");
    assert_refused(cluster.join("agent", 2, HostKind::Server, &key()), "is unknown");
    assert_refused(cluster.renew(4, &key(), true), "was removed");
    for address in ["::ffff:10.0.0.1", "127.0.0.1", "0.0.0.0"] {
        let host = Applicant { address: address.parse().unwrap(), ..host(5, HostKind::Agent, &key()) };
        assert_refused(
            cluster.call(Call::Join { token: "agent".into(), host, dead_server: None, probe: None }),
            "give --ip",
        );
    }
}

#[test]
fn retried_join_does_not_consume_the_token_again() {
    let mut cluster = Cluster::new();
    let second = key();
    cluster.join("server", 2, HostKind::Server, &second).unwrap();
    cluster.join("server", 2, HostKind::Server, &second).unwrap();
    assert_refused(cluster.join("server", 9, HostKind::Server, &second), "already joined as 10.0.0.2");
    cluster.join("server", 3, HostKind::Server, &key()).unwrap();
    assert_refused(cluster.join("server", 4, HostKind::Server, &key()), "is used up");
    cluster.now += DAY;
    assert_refused(cluster.join("agent", 4, HostKind::Agent, &key()), "has expired");
    cluster.join("server", 2, HostKind::Server, &second).unwrap();
    cluster.call(Call::RevokeToken { id: "server".into() }).unwrap();
    assert_refused(cluster.join("server", 2, HostKind::Server, &second), "was revoked");
    assert_eq!(cluster.call(Call::Tokens).unwrap(), json!([]));
    let view = cluster.state().view;
    assert_eq!(view.addresses(), [ip(1), ip(2), ip(3)]);
    assert!(!view.servers[1].has_started);
    cluster.call(Call::ServerStarted { number: view.servers[1].number, certificate_until: 0 }).unwrap();
    assert!(cluster.state().view.servers[1].has_started);
}

#[test]
fn a_removal_whose_response_was_lost_can_be_repeated() {
    for (token, kind) in [("agent", HostKind::Agent), ("server", HostKind::Server)] {
        let mut cluster = Cluster::new();
        cluster.join(token, 2, kind, &key()).unwrap();
        let remove = |last, seen| Call::RemoveHost { address: ip(last), kind: Some(kind), seen: Some(seen) };
        let before = cluster.state().view.version;
        let first = cluster.call(remove(2, before)).unwrap();
        let after = cluster.state().view.version;

        assert_eq!(cluster.call(remove(2, before)).unwrap(), first);
        assert_eq!(cluster.state().view.version, after);
        assert_refused(cluster.call(remove(2, after)), "no host has joined");
        assert_refused(cluster.call(remove(3, before)), "no host has joined");
    }
}

#[test]
fn a_removed_agent_needs_a_new_token_and_a_new_key() {
    let mut cluster = Cluster::new();
    let old = key();
    cluster.join("agent", 4, HostKind::Agent, &old).unwrap();
    assert_refused(
        cluster.call(Call::RemoveHost { address: ip(4), kind: Some(HostKind::Server), seen: None }),
        "agents remove",
    );
    cluster.remove(4).unwrap();
    assert!(cluster.is_revoked(&old));
    assert_refused(cluster.renew(4, &old, true), "was removed");
    assert_refused(cluster.join("agent", 4, HostKind::Agent, &key()), "after the join token was created");
    cluster.token("new", NewToken::agent()).unwrap();
    assert_refused(cluster.join("new", 4, HostKind::Agent, &old), "key of this host was revoked");
    cluster.join("new", 4, HostKind::Agent, &key()).unwrap();
}

#[test]
fn a_host_renews_after_its_certificate_has_expired() {
    let mut cluster = Cluster::new();
    let agent = key();
    cluster.join("agent", 4, HostKind::Agent, &agent).unwrap();
    cluster.now += 500 * DAY;
    cluster.renew(4, &agent, false).unwrap();
    assert_eq!(cluster.state().host_infos()[1].certificate_until, START + 590 * DAY);
}

#[test]
fn a_dead_server_is_replaced_and_its_key_stays_revoked() {
    let mut cluster = Cluster::new();
    let old = key();
    cluster.join("server", 2, HostKind::Server, &old).unwrap();
    assert_refused(cluster.join("server", 2, HostKind::Server, &key()), "running server");
    let mut replace = |last: u8| {
        let dead_server = cluster.state().view.server(ip(last)).map(|server| server.number);
        cluster.call(Call::Join {
            token: "server".into(),
            host: host(last, HostKind::Server, &key()),
            dead_server,
            probe: None,
        })
    };
    assert_refused(replace(1), "running server");
    replace(2).unwrap();
    assert_refused(cluster.remove(1), "only copy");
    cluster.now += 5000 * DAY;
    cluster.remove(2).unwrap();
    assert!(cluster.is_revoked(&old));
    assert_eq!(cluster.state().view.addresses(), [ip(1)]);
}

#[test]
fn a_jump_of_the_clock_erases_no_token_or_revocation_and_dead_tokens_make_room() {
    let mut cluster = Cluster::new();
    let removed = key();
    cluster.join("agent", 4, HostKind::Agent, &removed).unwrap();
    cluster.join("agent", 5, HostKind::Agent, &key()).unwrap();
    cluster.remove(4).unwrap();
    cluster.now += 5000 * DAY;
    cluster.token("future", NewToken::agent()).unwrap();
    cluster.remove(5).unwrap();
    cluster.now = START;
    assert!(cluster.is_revoked(&removed));
    cluster.join("agent", 6, HostKind::Agent, &key()).unwrap();

    let mut ledger = Ledger::new();
    let mut create = |number: usize, now| {
        ledger.create_token(format!("{number:064}"), NewToken::agent(), Default::default(), 0, now)
    };
    for number in 0..tokens::MAX_TOKENS {
        create(number, START + number as u64).unwrap();
    }
    assert!(create(tokens::MAX_TOKENS, START).is_err());
    create(tokens::MAX_TOKENS, START + 2 * DAY).unwrap();
    assert_eq!(ledger.tokens.rows().keys().next(), Some(&format!("{:064}", 1)));
}

#[test]
fn user_token_is_single_use() {
    let mut cluster = Cluster::new();
    cluster.token("user", NewToken::user(User::first_admin())).unwrap();
    let mut login = |token: &str, attempt: &str| {
        cluster.call(Call::Login { token: token.into(), attempt: attempt.into() })
    };
    assert_refused(login("agent", "a"), "is unknown");
    assert_eq!(login("user", "a").unwrap()["name"], "admin");
    assert_eq!(login("user", "a").unwrap()["is_repeated"], true);
    assert_refused(login("user", "b"), "is used up");
    cluster.now += 60;
    assert_refused(cluster.call(Call::Login { token: "user".into(), attempt: "a".into() }), "is used up");
    for name in [SERVER_PRINCIPAL, "everyone", "team:shop", ""] {
        assert!(
            cluster.token("x", NewToken::user(User { name: name.into(), ..User::first_admin() })).is_err()
        );
    }
    assert_refused(cluster.token("x", NewToken { valid_seconds: u64::MAX, ..NewToken::agent() }), "365 days");
}

#[test]
fn storage_change_that_would_lose_records_is_rejected() {
    let mut cluster = Cluster::new();
    let ensemble = Ensemble::External { url: "zk://z/tepui".to_owned() };
    let embedded = Storage::Embedded { server: ip(1) };
    let moving = Storage::Moving { from: ip(1), to: ensemble.clone() };
    let moved = Storage::ZooKeeper { ensemble };
    let set = |from: &Storage, to: &Storage| Call::SetStorage { from: from.clone(), to: to.clone() };
    assert_refused(cluster.call(set(&embedded, &moved)), "would lose");
    assert_refused(cluster.call(set(&moving, &moved)), "has changed");
    cluster.call(set(&embedded, &moving)).unwrap();
    let mut state = cluster.state();
    state.begin_term(&cluster.state().view, true);
    cluster.store(state);
    assert_eq!(cluster.state().view.storage, moved);
    cluster.call(set(&moving, &moved)).unwrap();
    assert_refused(cluster.call(set(&moved, &embedded)), "would lose");
}

#[test]
fn a_restore_keeps_agents_and_adopts_those_that_joined_later() {
    let mut cluster = Cluster::new();
    let [server, early, late] = [key(), key(), key()];
    cluster.join("server", 2, HostKind::Server, &server).unwrap();
    cluster.join("agent", 4, HostKind::Agent, &early).unwrap();
    let mut restored = cluster.state();
    cluster.join("agent", 5, HostKind::Agent, &late).unwrap();
    cluster.join("server", 3, HostKind::Server, &key()).unwrap();
    let lost = cluster.state().view;
    cluster.records.retain(|key, _| !["host/10.0.0.5", "host/10.0.0.3"].contains(&key.as_str()));
    restored.restore(host(9, HostKind::Server, &key()), START);
    cluster.store(restored);
    let view = cluster.state().view;
    assert!(view.is_newer_than(&lost) && cluster.is_revoked(&server));
    assert_eq!((view.addresses(), view.storage), (vec![ip(9)], Storage::Embedded { server: ip(9) }));
    assert_refused(cluster.join("agent", 6, HostKind::Agent, &key()), "is unknown");
    cluster.renew(4, &early, false).unwrap();
    assert_refused(cluster.renew(5, &late, false), "was removed");
    cluster.renew(5, &late, true).unwrap();
}

#[test]
fn a_rehearsal_has_only_its_server_and_new_agents() {
    let mut cluster = Cluster::new();
    let agent = key();
    cluster.join("server", 2, HostKind::Server, &key()).unwrap();
    cluster.join("agent", 4, HostKind::Agent, &agent).unwrap();
    assert_eq!(stored_addresses(&cluster.records).unwrap(), [ip(1), ip(2), ip(4)]);
    let mut state = cluster.state();
    state.view.former_servers.push(ip(7));
    state.view.keys.retired.push("fingerprint".to_owned());
    state.rehearse(host(9, HostKind::Server, &key()), Rehearsal::default(), START);
    cluster.store(state);
    let view = cluster.state().view;
    assert!(view.blocks_egress() && view.former_servers.is_empty() && view.keys.is_empty());
    assert_eq!((view.addresses(), stored_addresses(&cluster.records).unwrap()), (vec![ip(9)], vec![ip(9)]));
    assert_eq!(cluster.renew(4, &agent, true).unwrap_err().reason, Reason::Denied);
    assert_refused(cluster.join("agent", 5, HostKind::Agent, &key()), "is unknown");
    assert_refused(cluster.token("more", NewToken::server(2)), "only one server");
    cluster.token("new", NewToken::agent()).unwrap();
    for last in [1, 4] {
        assert_refused(cluster.join("new", last, HostKind::Agent, &key()), "a host of production");
    }
    let admission = cluster.join("new", 5, HostKind::Agent, &key()).unwrap();
    assert_eq!(admission["view"]["rehearsal"], json!({"allows_egress": false}));

    let mut state = cluster.state();
    state.restore(host(8, HostKind::Server, &key()), START + DAY);
    assert!(state.view.is_rehearsal(), "no restore makes it production");
}

#[test]
fn agents_move_and_swap_addresses_with_a_new_token() {
    let mut cluster = Cluster::new();
    let [first, second] = [key(), key()];
    cluster.join("agent", 4, HostKind::Agent, &first).unwrap();
    cluster.join("agent", 5, HostKind::Agent, &second).unwrap();
    assert_refused(cluster.join("agent", 6, HostKind::Agent, &first), "with a new token");
    cluster.token("new", NewToken::agent()).unwrap();
    assert_refused(cluster.join("new", 5, HostKind::Agent, &first), "is the address of the agent h5");
    assert_eq!(cluster.join("new", 4, HostKind::Agent, &second).unwrap()["first_address"], "10.0.0.5");
    cluster.join("new", 5, HostKind::Agent, &first).unwrap();
    assert!(!cluster.is_revoked(&first) && !cluster.is_revoked(&second));
    // The certificate for the previous address is still valid.
    assert_refused(cluster.renew(4, &first, true), "was removed");
    cluster.renew(4, &second, false).unwrap();
    assert_eq!(cluster.state().host_infos().len(), 3);
}

#[test]
fn certificates_that_are_newer_than_a_backup_replace_its_records() {
    let mut cluster = Cluster::new();
    let [moved, reinstalled, older] = [key(), key(), key()];
    cluster.join("agent", 4, HostKind::Agent, &moved).unwrap();
    let mut restored = cluster.state();
    restored.restore(host(9, HostKind::Server, &key()), START + DAY);
    cluster.store(restored);
    assert_eq!(cluster.state().view.former_servers, [ip(1)]);

    cluster.now = START - 1;
    assert_refused(cluster.renew(4, &older, true), "was removed");
    cluster.now = START + DAY;
    assert_refused(cluster.renew(9, &reinstalled, true), "was removed");
    cluster.renew(4, &reinstalled, true).unwrap();
    assert!(cluster.is_revoked(&moved));
    assert_refused(cluster.renew(4, &moved, true), "was removed");
    cluster.renew(5, &moved, true).unwrap();
    assert!(!cluster.is_revoked(&moved));

    cluster.token("new", NewToken::server(1)).unwrap();
    cluster.join("new", 1, HostKind::Server, &key()).unwrap();
    assert!(cluster.state().view.former_servers.is_empty());
}

#[test]
fn a_rotation_waits_for_every_server_and_for_its_overlap() {
    let mut cluster = Cluster::new();
    cluster.join("server", 2, HostKind::Server, &key()).unwrap();
    let call = |call| Call::Rotate(RotatedKey::Token, call);
    let start = |id: &str| {
        call(KeyCall::Start { id: id.into(), sealed: "key".into(), overlap: DAY, authorities: None })
    };
    let confirm = |cluster: &mut Cluster, index: usize, phase| {
        let server = cluster.state().view().servers[index].number;
        cluster.call(call(KeyCall::Confirm { id: "a".into(), phase, server })).unwrap();
        cluster.state().view().keys.rotation(RotatedKey::Token).map(|rotation| rotation.phase)
    };
    cluster.call(start("a")).unwrap();
    assert_refused(cluster.call(start("b")), "already");
    assert_eq!(confirm(&mut cluster, 0, Phase::Distributing), Some(Phase::Distributing));
    assert_refused(cluster.call(call(KeyCall::Finish)), "not all servers");
    assert_eq!(confirm(&mut cluster, 1, Phase::Distributing), Some(Phase::Overlap));
    for index in [0, 1] {
        assert_eq!(confirm(&mut cluster, index, Phase::Overlap), Some(Phase::Overlap));
    }
    cluster.now += DAY;
    for index in [0, 1] {
        assert_eq!(confirm(&mut cluster, index, Phase::Overlap), Some(Phase::Retiring));
    }
    assert_eq!(confirm(&mut cluster, 0, Phase::Retiring), Some(Phase::Retiring));
    assert_eq!(confirm(&mut cluster, 1, Phase::Retiring), None);
    assert!(!cluster.records.contains_key("key/token"));
    let now = cluster.now;
    let keys = cluster.state().view().keys.clone();
    assert_eq!([keys.token_since, keys.token_retired], [now - DAY, now]);
}
