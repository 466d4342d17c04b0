//! A seeded simulation of machines that share one key. They go down, get tokens and retry their joins in any order, and
//! each call meets a new leader. `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use std::collections::BTreeSet;

use model::random::SeededRng;

use super::*;

const DEFAULT_SEEDS: u64 = 10;
const STEPS: usize = 120;
const MACHINES: [u8; 3] = [2, 3, 4];

struct Simulation {
    cluster: Cluster,
    kind: HostKind,
    key: HostKey,
    holder: IpAddr,
    down: BTreeSet<IpAddr>,
    /// The token in each machine's configuration.
    tokens: BTreeMap<u8, String>,
    /// The tokens since the holder has last moved or answered.
    new_tokens: BTreeSet<String>,
    /// The probes that are on their way to the leader.
    probes: BTreeMap<u8, HolderProbe>,
}

impl Simulation {
    fn new(kind: HostKind, is_encrypted: bool) -> Simulation {
        let mut cluster = Cluster::new();
        let key = key();
        let token = crate::TokenKind::from(kind).to_string();
        cluster.join(&token, MACHINES[0], kind, &key).unwrap();
        if is_encrypted {
            cluster.call(Call::Encryption(Some(Switch::On))).unwrap();
        }

        Simulation {
            cluster,
            kind,
            key,
            holder: ip(MACHINES[0]),
            down: BTreeSet::new(),
            tokens: MACHINES.map(|machine| (machine, token.clone())).into(),
            new_tokens: BTreeSet::new(),
            probes: BTreeMap::new(),
        }
    }

    fn give_token(&mut self, machine: u8, token: String) {
        self.cluster.token(&token, NewToken { kind: self.kind.into(), ..NewToken::agent() }).unwrap();
        self.tokens.insert(machine, token.clone());
        self.new_tokens.insert(token);
    }

    /// Makes the next call of a machine's join, and returns what has happened.
    fn join(&mut self, machine: u8) -> &'static str {
        let token = self.tokens[&machine].clone();
        let is_new = self.new_tokens.contains(&token);
        let probe = self.probes.remove(&machine);
        let current_probe = probe.as_ref().filter(|probe| probe.key_move.from == self.holder);
        let has_answered = current_probe.map(|probe| probe.has_answered);
        let before = self.cluster.state().view;

        let host = host(machine, self.kind, &self.key);
        let reply = self.cluster.call(Call::Join { token, host, dead_server: None, probe });
        let reply = reply.map(|reply| serde_json::from_value::<JoinReply>(reply).unwrap());
        let outcome = match (reply, is_new, has_answered) {
            (Err(_), false, _) => "old token",
            (Ok(JoinReply::NeedsProbe(key_move)), true, None) => {
                let has_answered = !self.down.contains(&key_move.from);
                self.probes
                    .insert(machine, HolderProbe { key_move, has_answered, is_address_in_use: has_answered });
                "probe"
            }
            (Err(_), true, Some(true)) => {
                self.new_tokens.clear();
                "clone"
            }
            (Ok(JoinReply::Accepted(_)), true, Some(false)) => {
                self.new_tokens.clear();
                self.holder = ip(machine);
                return "move";
            }
            unexpected => panic!("{unexpected:?}"),
        };

        let after = self.cluster.state().view;
        assert_eq!(
            (after.addresses(), after.encryption.peers),
            (before.addresses(), before.encryption.peers)
        );
        outcome
    }
}

#[test]
fn a_key_moves_only_from_a_silent_holder_by_a_token_from_after_its_last_answer() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds =
        number("SIM_SEED").map_or(0..=number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS), |seed| seed..=seed);

    let mut outcomes = BTreeSet::new();
    for seed in seeds {
        println!("SIM_SEED={seed}");
        let mut random = SeededRng::new(seed);
        let kind = if random.below(2) == 0 { HostKind::Agent } else { HostKind::Server };
        let mut simulation = Simulation::new(kind, random.below(2) == 0);
        for step in 0..STEPS {
            let machine = MACHINES[usize::try_from(random.below(3)).unwrap()];
            match random.below(7) {
                0 => _ = simulation.down.insert(ip(machine)),
                1 => _ = simulation.down.remove(&ip(machine)),
                2 => simulation.give_token(machine, format!("{step}-token")),
                _ if ip(machine) == simulation.holder => {}
                _ => _ = outcomes.insert(simulation.join(machine)),
            }
            assert_eq!(stored_addresses(&simulation.cluster.records).unwrap(), [ip(1), simulation.holder]);
            assert!(!simulation.cluster.is_revoked(&simulation.key));
        }
    }
    assert!(number("SIM_SEED").is_some() || outcomes.len() == 4, "{outcomes:?}");
}

#[test]
fn only_the_same_machine_takes_a_key_from_an_address_that_is_in_use() {
    for kind in [HostKind::Agent, HostKind::Server] {
        for (former, has_answered, moves) in
            [(None, false, false), (Some(4), false, false), (Some(2), true, false), (Some(2), false, true)]
        {
            let mut simulation = Simulation::new(kind, false);
            simulation.give_token(3, "new-token".to_owned());
            assert_eq!(simulation.join(3), "probe");

            let Simulation { mut cluster, key, mut probes, .. } = simulation;
            let probe = probes.remove(&3).map(|probe| HolderProbe { has_answered, ..probe });
            let host = Applicant { former_address: former.map(ip), ..host(3, kind, &key) };
            let reply =
                cluster.call(Call::Join { token: "new-token".to_owned(), host, dead_server: None, probe });
            assert_eq!(reply.is_ok(), moves, "{former:?}: {reply:?}");

            // A refusal holds while the original reboots.
            assert_eq!(cluster.join("new-token", 3, kind, &key).is_ok(), moves);
        }
    }
}
