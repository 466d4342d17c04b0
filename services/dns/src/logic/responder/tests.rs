//! Tests of queries and responses, as packets.

use model::Moment;

use super::*;
use crate::logic::{Event, Rules, Snapshot, State, fixture};

fn authority() -> Authority {
    let name = |text| name_of(text).unwrap();
    Authority {
        domain: name("mesos."),
        ttl: 60,
        weight: 1,
        mname: name("ns1.mesos."),
        rname: name("root.ns1.mesos."),
        refresh: 60,
        retry: 600,
        expire: 86_400,
        minimum: 30,
        recursion_available: true,
        sets_truncated: true,
    }
}

/// Agents 10.0.0.1 and so on, and a master with an address of each kind.
fn directory(agents: u16) -> Directory {
    let mut state = State::new(Rules { masters: vec!["fd00::1".to_owned()], ..fixture::rules() });
    let agent = |number: u16| {
        let [high, low] = number.to_be_bytes();
        let agent = crate::logic::Agent { address: ([10, 0, high, low], 5000 + number).into() };
        (format!("S{number}").as_str().into(), agent)
    };
    let known = Snapshot { agents: (1..=agents).map(agent).collect(), ..Snapshot::default() };
    let leader = "10.0.0.100:5050".parse().unwrap();
    let now = Moment::from_micros(7_000_000);
    state.step(now, Event::Subscribed { leader, state: Box::new(known) });
    state.step(now, Event::VirtualAddresses([("web.marathon".to_owned(), [11, 0, 0, 1].into())].into()));
    state.directory().clone()
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn exchange(responder: &Responder, directory: &Directory, query: &Message, by_tcp: bool) -> (Message, usize) {
    let packet = query.to_vec().unwrap();
    match responder.respond(directory, &packet, by_tcp, &mut SeededRng::new(1)) {
        Outcome::Reply(reply) => (Message::from_vec(&reply).unwrap(), reply.len()),
        other => panic!("{query}: {other:?}"),
    }
}

/// Code, flags and records, each section sorted.
fn shown(answer: &Message) -> Vec<String> {
    let metadata = &answer.metadata;
    let flags = [(metadata.authoritative, "aa"), (metadata.truncation, "tc")];
    let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| format!(" {flag}"));
    let mut lines = vec![format!("{:?}{}", metadata.response_code, flags.collect::<String>())];
    let sections =
        [("", &answer.answers), ("authority ", &answer.authorities), ("additional ", &answer.additionals)];
    for (section, records) in sections {
        let mut records: Vec<String> = records.iter().map(|record| format!("{section}{record}")).collect();
        records.sort();
        lines.extend(records);
    }
    lines
}

#[test]
fn known_names_are_resolved() {
    let (responder, directory) = (Responder::new(authority()), directory(1));
    let soa = "authority mesos. 60 IN SOA ns1.mesos. root.ns1.mesos. 7 60 600 86400 30";
    for (name, kind, expected) in [
        ("leader.mesos.", RecordType::A, &["NoError aa", "leader.mesos. 60 IN A 10.0.0.100"][..]),
        ("LeaDer.MESOS.", RecordType::A, &["NoError aa", "LeaDer.MESOS. 60 IN A 10.0.0.100"]),
        ("leader.*.mesos.", RecordType::A, &["NoError aa", "leader.*.mesos. 60 IN A 10.0.0.100"]),
        ("master0.mesos.", RecordType::AAAA, &["NoError aa", "master0.mesos. 60 IN AAAA fd00::1"]),
        // The name exists, but has no record of this type.
        ("leader.mesos.", RecordType::AAAA, &["NoError aa", soa]),
        ("_tcp.mesos.", RecordType::A, &["NoError aa", soa]),
        ("leader.mesos.", RecordType::TXT, &["NoError aa", soa]),
        ("nobody.mesos.", RecordType::A, &["NXDomain aa", soa]),
        ("_no._tcp.mesos.", RecordType::SRV, &["NoError aa"]),
        ("leader.mesos.", RecordType::SRV, &["NoError aa"]),
        ("nobody.mesos.", RecordType::AAAA, &["NoError aa", soa]),
        ("a\\.b.mesos.", RecordType::A, &["NXDomain aa", soa]),
        ("mesos.", RecordType::A, &["NoError aa", soa]),
        ("mesos.", RecordType::SOA, &["NoError aa", &soa["authority ".len()..]]),
        ("mesos.", RecordType::NS, &["NoError aa", "mesos. 60 IN NS ns1.mesos."]),
        ("mesos.", RecordType::AXFR, &["Refused"]),
        (
            "_leader._tcp.mesos.",
            RecordType::SRV,
            &[
                "NoError aa",
                "_leader._tcp.mesos. 60 IN SRV 0 1 5050 leader.mesos.",
                "additional leader.mesos. 60 IN A 10.0.0.100",
            ],
        ),
        (
            "master.mesos.",
            RecordType::ANY,
            &["NoError aa", "master.mesos. 60 IN A 10.0.0.100", "master.mesos. 60 IN AAAA fd00::1"],
        ),
    ] {
        let (answer, _) = exchange(&responder, &directory, &query(name, kind), false);
        assert_eq!(shown(&answer), expected, "{name} {kind}");
        assert_eq!((answer.metadata.id, answer.queries.len()), (4711, 1));
        assert!(answer.metadata.recursion_desired && answer.metadata.recursion_available);
    }
}

/// DC/OS has a zone for each kind of names, whose SOA record lets clients remember that a name doesn't exist.
#[test]
fn dcos_names_are_resolved() {
    let (responder, directory) = (Responder::new(authority()), directory(1));
    let soa = |zone: &str| format!("{zone} 60 IN SOA ns1.mesos. root.ns1.mesos. 7 60 600 86400 30");
    let missing = |zone: &str| format!("authority {}", soa(zone));
    for (name, kind, expected) in [
        (
            "Web.marathon.l4lb.thisdcos.directory.",
            RecordType::A,
            ["NoError aa", "Web.marathon.l4lb.thisdcos.directory. 60 IN A 11.0.0.1"].map(str::to_owned),
        ),
        (
            "web.marathon.l4lb.thisdcos.directory.",
            RecordType::AAAA,
            ["NoError aa".to_owned(), missing("l4lb.thisdcos.directory.")],
        ),
        (
            "db.marathon.l4lb.thisdcos.directory.",
            RecordType::A,
            ["NXDomain aa".to_owned(), missing("l4lb.thisdcos.directory.")],
        ),
        (
            "leader.mesos.thisdcos.global.",
            RecordType::A,
            ["NoError aa", "leader.mesos.thisdcos.global. 60 IN A 10.0.0.100"].map(str::to_owned),
        ),
        (
            "dcos.thisdcos.directory.",
            RecordType::SOA,
            ["NoError aa".to_owned(), soa("dcos.thisdcos.directory.")],
        ),
    ] {
        let (answer, _) = exchange(&responder, &directory, &query(name, kind), false);
        assert_eq!(shown(&answer), expected, "{name} {kind}");
    }
}

#[test]
fn dcos_names_can_be_forwarded() {
    let (directory, packet) = (directory(1), query("web.marathon.l4lb.thisdcos.directory.", RecordType::A));
    let packet = packet.to_vec().unwrap();
    for (domain, is_forwarded) in [
        ("thisdcos.directory.", true),
        ("marathon.l4lb.thisdcos.directory.", true),
        ("consul.", false),
        (".", false),
    ] {
        let domain = Name::from_ascii(domain).unwrap();
        let responder = Responder::new(authority()).with_forwarded([&domain].into_iter());
        let outcome = responder.respond(&directory, &packet, false, &mut SeededRng::new(1));
        assert_eq!(matches!(outcome, Outcome::Forward(_)), is_forwarded, "{domain}");
    }
}

/// A response without the order of its answers.
fn sorted(packet: &[u8]) -> String {
    let mut message = Message::from_vec(packet).unwrap();
    message.answers.sort_by_key(ToString::to_string);
    format!("{message:?}")
}

#[test]
fn fast_path_answers_match_the_general_path() {
    let (responder, directory) = (Responder::new(authority()), directory(20));
    let names = [
        "leader.mesos.",
        "LEADER.Mesos.",
        "slave.mesos.",
        "master0.mesos.",
        "ns1.mesos.",
        "web.marathon.l4lb.thisdcos.directory.",
        "nobody.mesos.",
        "leader.*.mesos.",
        "mesos.",
        "example.",
        ".",
    ];
    let kinds = [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::ANY];
    let edns = [None, Some((4096, false)), Some((100, true))];
    let mut plain = Vec::new();
    for (name, kind) in names.iter().flat_map(|name| kinds.map(|kind| (name, kind))) {
        for (edns, by_tcp) in edns.iter().flat_map(|edns| [(edns, false), (edns, true)]) {
            let mut request = query(name, kind);
            request.metadata.checking_disabled = by_tcp;
            if let Some((max_payload, dnssec_ok)) = edns {
                let mut edns = Edns::new();
                edns.set_max_payload(*max_payload).set_dnssec_ok(*dnssec_ok);
                request.set_edns(edns);
            }
            let (packet, mut random, mut reply) = (request.to_vec().unwrap(), SeededRng::new(1), vec![7]);
            if !responder.answer_addresses(&directory, &packet, by_tcp, &mut random, &mut reply) {
                assert_eq!(reply, [7], "{request}");
                continue;
            }
            let Outcome::Reply(expected) = responder.respond_to_any(&directory, &packet, by_tcp, &mut random)
            else {
                panic!("{request}");
            };
            assert_eq!(sorted(&reply[1..]), sorted(&expected), "{request}");
            plain.push(format!("{name} {kind}"));
        }
    }
    assert_eq!(plain.len(), 6 * 6, "{plain:?}");
}

#[test]
fn foreign_names_are_forwarded() {
    let (responder, directory) = (Responder::new(authority()), directory(0));
    let outcome = |packet: &[u8]| responder.respond(&directory, packet, false, &mut SeededRng::new(1));
    for name in ["example.com.", "notmesos.", "com.", ".", "thisdcos.directory.", "a.b.thisdcos.directory."] {
        let packet = query(name, RecordType::A).to_vec().unwrap();
        assert_eq!(outcome(&packet), Outcome::Forward(Name::from_ascii(name).unwrap()));
    }
}

#[test]
fn no_names_resolve_before_the_first_master_contact() {
    let (responder, state) = (Responder::new(authority()), State::new((*directory(0).rules).clone()));
    let leader = query("leader.mesos.", RecordType::A);
    let (answer, _) = exchange(&responder, state.directory(), &leader, false);
    assert_eq!(shown(&answer), ["ServFail"]);
}

#[test]
fn long_answers_are_truncated_and_flagged() {
    let directory = directory(5000);
    let everybody = query("slave.mesos.", RecordType::A);
    let mut with_edns = everybody.clone();
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    with_edns.set_edns(edns);
    for sets_truncated in [true, false] {
        let responder = Responder::new(Authority { sets_truncated, ..authority() });
        for (request, limit, least) in [(&everybody, 512, 29), (&with_edns, 1232, 70)] {
            let (answer, length) = exchange(&responder, &directory, request, false);
            assert!(length <= limit && answer.answers.len() >= least, "{length} {}", answer.answers.len());
            assert_eq!(answer.metadata.truncation, sets_truncated);
            assert_eq!(answer.edns.is_some(), request.edns.is_some());
        }
        let (answer, length) = exchange(&responder, &directory, &everybody, true);
        assert!(length > 60_000 && answer.answers.len() > 2000, "{length}");
        assert!(!answer.metadata.truncation, "there is no longer way");
    }
}

/// Leaving out additional records doesn't set the flag TC.
#[test]
fn additional_records_are_truncated_first() {
    let (responder, directory) = (Responder::new(authority()), directory(15));
    let services = query("_slave._tcp.mesos.", RecordType::SRV);
    let (answer, length) = exchange(&responder, &directory, &services, true);
    assert_eq!((answer.answers.len(), answer.additionals.len()), (15, 1));
    assert!(length > 512, "{length}");
    let (answer, length) = exchange(&responder, &directory, &services, false);
    assert_eq!((answer.answers.len(), answer.additionals.len()), (15, 0));
    assert!(length <= 512 && !answer.metadata.truncation, "{length}");
}

#[test]
fn answer_order_is_shuffled() {
    let (responder, directory) = (Responder::new(authority()), directory(10));
    let packet = query("slave.mesos.", RecordType::A).to_vec().unwrap();
    let mut random = SeededRng::new(1);
    let mut first = || match responder.respond(&directory, &packet, false, &mut random) {
        Outcome::Reply(reply) => Message::from_vec(&reply).unwrap().answers[0].to_string(),
        other => panic!("{other:?}"),
    };
    let seen: BTreeSet<String> = (0..200).map(|_| first()).collect();
    assert_eq!(seen.len(), 10);
}

#[test]
fn malformed_queries_are_rejected_or_ignored() {
    let (responder, directory) = (Responder::new(authority()), directory(1));
    let outcome = |packet: &[u8]| responder.respond(&directory, packet, false, &mut SeededRng::new(1));
    let code = |packet: &[u8]| match outcome(packet) {
        Outcome::Reply(reply) => Some(Message::from_vec(&reply).unwrap().metadata.response_code),
        Outcome::Ignore => None,
        Outcome::Forward(name) => panic!("{name}"),
    };
    let good = query("leader.mesos.", RecordType::A);
    let packet = good.to_vec().unwrap();
    assert_eq!(code(&packet), Some(ResponseCode::NoError));
    assert_eq!(code(&good.clone().into_response().to_vec().unwrap()), None);
    assert_eq!((code(&[]), code(&packet[..11])), (None, None));
    assert_eq!(code(&packet[..packet.len() - 1]), Some(ResponseCode::FormErr));
    let mut none = good.clone();
    none.queries.clear();
    assert_eq!(code(&none.to_vec().unwrap()), Some(ResponseCode::FormErr));
    let mut update = good.clone();
    update.metadata.op_code = OpCode::Notify;
    assert_eq!(code(&update.to_vec().unwrap()), Some(ResponseCode::NotImp));
    let mut chaos = good.clone();
    chaos.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(code(&chaos.to_vec().unwrap()), Some(ResponseCode::Refused));
    let mut newer = good;
    let mut edns = Edns::new();
    edns.set_version(1);
    newer.set_edns(edns);
    // BADVERS; the number has two names.
    assert_eq!(code(&newer.to_vec().unwrap()).map(u16::from), Some(16));
}
