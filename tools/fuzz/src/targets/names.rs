//! Queries to the name server, and labels that give a task a virtual address.

use dns::logic::{
    Agent, Authority, Directory, Event, IpSource, LabelRule, Outcome, Responder, Rules, Snapshot, State,
};
use hickory_proto::rr::Name;
use model::Moment;
use model::random::SeededRng;
use model::virtual_addresses::{DOMAIN, VirtualName, of_task};
use wire::v1;

use super::choice;

/// Any reply, over UDP or TCP, belongs to its query and isn't longer than allowed.
pub(crate) fn query(data: &[u8]) {
    let Some((transport, packet)) = choice(data) else { return };
    let (by_tcp, directory, mut random) = (transport % 2 == 1, directory(), SeededRng::new(1));
    let responder = Responder::new(authority());
    let Outcome::Reply(reply) = responder.respond(&directory, packet, by_tcp, &mut random) else { return };
    assert!(by_tcp || reply.len() <= 1232, "{} bytes", reply.len());
    assert_eq!(reply[..2], packet[..2]);
    // A reply to a reply could start an endless exchange.
    let next = responder.respond(&directory, &reply, by_tcp, &mut random);
    assert_eq!(next, Outcome::Ignore, "a reply gets no reply");
}

/// The label of a port: protocol, framework and value on a line each. A name of a virtual address is one of DNS, and is the
/// same after it was written and read.
pub(crate) fn virtual_address(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut lines = text.splitn(3, '\n');
    let (Some(protocol), Some(framework), Some(value)) = (lines.next(), lines.next(), lines.next()) else {
        return;
    };

    let label = |key: &str| {
        let labels = vec![v1::Label { key: key.to_owned(), value: Some(value.to_owned()) }];
        Some(v1::Labels { labels })
    };
    let port = v1::Port {
        number: 80,
        protocol: Some(protocol.to_owned()),
        labels: label("VIP_0"),
        ..Default::default()
    };
    let discovery = v1::DiscoveryInfo { ports: Some(v1::Ports { ports: vec![port] }), ..Default::default() };

    for (port, index) in of_task(framework, Some(&discovery), label("vip_PORT0").as_ref()) {
        assert!(index == 0 && port.port > 0, "{port:?}");
        assert_eq!(VirtualName::from(port.name.to_string().as_str()), port.name);
        if let VirtualName::Named(name) = &port.name {
            Name::from_ascii(format!("{name}.{DOMAIN}.")).expect("a name of DNS");
        }
    }
}

/// So many agents that the answer doesn't fit into a packet.
fn directory() -> Directory {
    let mut state = State::new(Rules {
        domain: "mesos".to_owned(),
        labels: LabelRule::Rfc1123,
        ip_sources: vec![IpSource::Host],
        masters: Vec::new(),
        own_name: "ns1.mesos.".to_owned(),
        own_addresses: vec![[10, 0, 1, 1].into()],
    });
    let agent = |number: u8| {
        let id = format!("S{number}").as_str().into();
        (id, Agent { address: ([10, 0, 0, number], 5051).into() })
    };
    let known = Box::new(Snapshot { agents: (0..=99).map(agent).collect(), ..Snapshot::default() });
    let leader = ([10, 0, 2, 1], 5050).into();
    state.step(Moment::ZERO, Event::Subscribed { leader, state: known });
    state.directory().clone()
}

fn authority() -> Authority {
    let name = |text| Name::from_ascii(text).expect("a name");
    Authority {
        domain: name("mesos."),
        ttl: 60,
        weight: 1,
        mname: name("ns1.mesos."),
        rname: name("root.ns1.mesos."),
        refresh: 60,
        retry: 600,
        expire: 86_400,
        minimum: 60,
        recursion_available: true,
        sets_truncated: true,
    }
}
