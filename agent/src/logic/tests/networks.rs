//! Needs in named networks and the master's answers, and virtual addresses.

use expect_test::expect;
use wire::link;
use wire::link::from_master::Body;

use super::world::World;
use crate::logic::Event;

fn needs(sequence: u64, network: &str) -> Event {
    let need = link::NetworkNeed { network: network.to_owned(), addresses: 1, chosen: Vec::new() };
    Event::NetworksNeeded(Box::new(link::NetworkNeeds {
        sequence,
        networks: vec![need],
        ..Default::default()
    }))
}

#[test]
fn network_requests_are_sent_on_change_and_after_each_registration() {
    let mut world = World::registered();
    world.step(needs(1, "vnet1"));
    let assignments = link::NetworkAssignments { sequence: 1, ..Default::default() };
    world.receive(Body::NetworkAssignments(assignments));
    world.step(Event::LinkLost { link: world.link });
    // The master isn't there.
    world.step(needs(2, "vnet2"));
    world.join();
    expect![[r#"
        send needs 1 in ["vnet1"]
        assign networks 1
        send reregister [] of [] epoch 1
        send needs 2 in ["vnet2"]
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn empty_network_requests_are_not_sent() {
    let mut world = World::registered();
    world.step(Event::LinkLost { link: world.link });
    world.join();
    expect![[r#"
        send reregister [] of [] epoch 1
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn vip_updates_are_forwarded_on_arrival() {
    let mut world = World::registered();
    let web = link::VirtualAddress { address: "11.0.0.1".to_owned(), port: 80, ..Default::default() };
    let message =
        link::VirtualAddresses { complete: true, range: "11.0.0.0/8".to_owned(), addresses: vec![web] };
    world.receive(Body::VirtualAddresses(message.clone()));
    // Messages of a master with an earlier epoch are ignored.
    world.receive_at(0, Body::VirtualAddresses(message));
    let log = world.take_log();
    assert_eq!(
        log.lines().filter(|line| *line == "set 1 virtual addresses in 11.0.0.0/8").count(),
        1,
        "{log}"
    );
}
