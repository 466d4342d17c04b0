//! Tests of the choice of parents and of lookups, with helpers for the simulation.

use security::TicketScope;

use super::*;

const REPOSITORY: &str = "r.example/shop";

pub(super) fn id(digest: &str) -> link::ImageId {
    link::ImageId { repository: REPOSITORY.to_owned(), digest: digest.to_owned() }
}

/// An agent whose address and host name are its number.
pub(super) fn peer(number: u64) -> Peer {
    let announced = link::ImagePeer { ticket_key: format!("key {number}").into(), ..Default::default() };
    Peer { address: number.to_string(), hostname: number.to_string(), zone: None, announced }
}

fn tracker_of(agents: u64) -> Tracker {
    let mut tracker = Tracker::default();
    (1..=agents).for_each(|number| tracker.join(LinkId(number), peer(number)));
    tracker
}

fn wanted(not_from: &[u64]) -> link::ImageWanted {
    let not_from = not_from.iter().map(u64::to_string).collect();
    link::ImageWanted { id: Some(id("d")), not_from, ..Default::default() }
}

pub(super) fn ask(tracker: &mut Tracker, number: u64, not_from: &[u64]) -> Option<u64> {
    let parent = tracker.find_parent(LinkId(number), wanted(not_from), &|_| true)?;
    parent.address.parse().ok()
}

/// Reports the end of a pull, and the image if the pull has succeeded.
pub(super) fn finish(tracker: &mut Tracker, number: u64, stage: Option<Stage>) {
    let image = |stage: Stage| link::SharedImage {
        id: Some(id("d")),
        complete: stage == Stage::Complete,
        ..Default::default()
    };
    let added = stage.map(image).into_iter().collect();
    tracker.report(LinkId(number), link::SharedImages { added, removed: vec![], finished: vec![id("d")] });
}

#[test]
fn concurrent_pulls_form_a_binary_tree_with_one_registry_download() {
    let mut tracker = tracker_of(10_000);
    assert_eq!(ask(&mut tracker, 1, &[]), None);
    for number in 2..=10_000 {
        assert_eq!(ask(&mut tracker, number, &[]), Some(number / 2));
    }
    (1..=10_000).for_each(|number| finish(&mut tracker, number, Some(Stage::Complete)));
    let remembered = tracker.members.values().filter(|member| !member.images.is_empty()).count();
    assert_eq!(remembered, 256);
    (1..=10_000).for_each(|number| tracker.leave(LinkId(number)));
    assert!(tracker.swarms.is_empty());
}

#[test]
fn losing_a_parent_peer_causes_one_extra_registry_download() {
    let mut tracker = tracker_of(7);
    (1..=7).for_each(|number| _ = ask(&mut tracker, number, &[]));
    tracker.leave(LinkId(1));
    assert_eq!(ask(&mut tracker, 3, &[1]), Some(2), "the only earlier agent, although it has two children");
    assert_eq!(ask(&mut tracker, 2, &[1]), None);
}

#[test]
fn peers_with_the_complete_image_are_preferred() {
    let mut tracker = tracker_of(7);
    finish(&mut tracker, 1, Some(Stage::Partial));
    assert_eq!(ask(&mut tracker, 2, &[]), Some(1));
    assert_eq!(ask(&mut tracker, 3, &[]), Some(2));
    finish(&mut tracker, 4, Some(Stage::Complete));
    let parents: Vec<_> = (5..=7).map(|number| ask(&mut tracker, number, &[])).collect();
    assert_eq!(parents, [Some(4), Some(4), Some(2)]);
    assert_eq!(tracker.find_parent(LinkId(2), wanted(&[]), &|_| false), None, "silent agents are skipped");
}

#[test]
fn a_free_parent_in_the_same_zone_is_preferred() {
    let mut tracker = Tracker::default();
    for (number, zone) in (1..).zip(["a", "b", "b", "b", "c"]) {
        tracker.join(LinkId(number), Peer { zone: Some(zone.into()), ..peer(number) });
    }
    let parents: Vec<_> = (1..=5).map(|number| ask(&mut tracker, number, &[])).collect();
    assert_eq!(parents, [None, Some(1), Some(2), Some(2), Some(1)]);
}

#[test]
fn images_are_shared_only_with_reachable_and_permitted_peers() {
    type Change = fn(&mut link::ImagePeer);
    let plain: Change = |_| {};
    let tls: Change = |peer| peer.uses_tls = true;
    let insecure: Change = |peer| peer.insecure = true;
    let loopback: Change = |peer| peer.loopback_address = "127.0.0.1:5051".to_owned();
    let elsewhere: Change = |peer| peer.host_id = "other".to_owned();
    let receives_only: Change = |peer| peer.ticket_key.clear();
    let arm: Change = |peer| peer.platform = "linux/arm64".to_owned();
    // Parent, child, and whether a public and a private image are served.
    let cases = [
        (plain, plain, [true, false]),
        (plain, tls, [true, false]),
        (tls, tls, [true, true]),
        (tls, plain, [false, false]),
        (insecure, insecure, [true, true]),
        (insecure, plain, [true, false]),
        (plain, insecure, [true, false]),
        (loopback, plain, [true, true]),
        (loopback, elsewhere, [false, false]),
        (receives_only, plain, [false, false]),
        (tls, arm, [false, false]),
        (plain, arm, [false, false]),
    ];
    for (case, (parent, child, expected)) in cases.into_iter().enumerate() {
        let mut tracker = Tracker::default();
        for (number, change) in [(1, parent), (2, child)] {
            let mut peer = peer(number);
            change(&mut peer.announced);
            tracker.join(LinkId(number), peer);
        }
        ask(&mut tracker, 1, &[]);
        let found = [false, true].map(|is_private| {
            tracker.find_parent(LinkId(2), link::ImageWanted { is_private, ..wanted(&[]) }, &|_| true)
        });
        assert_eq!(found.each_ref().map(Option::is_some), expected, "case {case}");
        let scope = TicketScope { repository: REPOSITORY, digest: "d" };
        assert!(found.iter().flatten().all(|parent| scope.is_opened_by(&parent.ticket, b"key 1")));
    }
}

#[test]
fn tag_is_resolved_only_for_matching_or_anonymous_credentials() {
    let mut tracker = tracker_of(5);
    let reports = [
        ("old", "v1", "", 10),
        ("new", "v1", "", 20),
        ("newest", "v1", "alice", 30),
        ("hidden", "v2", "alice", 5),
    ];
    for (number, (digest, tag, login, resolved_at)) in (1..).zip(reports) {
        let resolutions = vec![link::ImageResolution { tag: tag.into(), login: login.into(), resolved_at }];
        let added =
            vec![link::SharedImage { id: Some(id(digest)), complete: true, resolutions, app_grants: vec![] }];
        tracker.report(LinkId(number), link::SharedImages { added, ..Default::default() });
    }
    let look_up = |repository: &str, tag: &str, digest: &str, login: &str| {
        let lookup = link::ImageLookup {
            request: 0,
            repository: repository.into(),
            tag: tag.into(),
            digest: digest.into(),
            logins: vec![login.into()],
        };
        tracker.look_up(LinkId(5), &lookup).map(|known| format!("{} by {}", known.digest, known.agent))
    };
    assert_eq!(look_up(REPOSITORY, "v1", "", "bob").as_deref(), Some("new by 2"));
    assert_eq!(look_up(REPOSITORY, "v1", "", "alice").as_deref(), Some("newest by 3"));
    assert_eq!(look_up(REPOSITORY, "", "hidden", "alice").as_deref(), Some("hidden by 4"));
    for (tag, digest) in [("v2", ""), ("v3", ""), ("", "hidden"), ("", "ne")] {
        assert_eq!(look_up(REPOSITORY, tag, digest, "bob"), None, "{tag}{digest}");
    }
    assert_eq!(look_up("r.example/sho", "v1", "", "alice"), None);
}

fn granted(app_grants: Vec<String>) -> link::SharedImages {
    let added = vec![link::SharedImage { id: Some(id("d")), app_grants, ..Default::default() }];
    link::SharedImages { added, ..Default::default() }
}

#[test]
fn grant_opens_one_digest_and_outlives_its_agent() {
    let is_open = |tracker: &Tracker, tag: &str, digest: &str, grant: &str| {
        let lookup = link::ImageLookup {
            request: 0,
            repository: REPOSITORY.into(),
            tag: tag.into(),
            digest: digest.into(),
            logins: vec!["expired".into(), grant.into()],
        };
        let known = tracker.look_up(LinkId(3), &lookup);
        known.inspect(|known| assert_eq!(known.resolution.as_ref().unwrap().login, grant)).is_some()
    };
    let mut tracker = tracker_of(3);
    tracker.report(LinkId(1), granted(vec!["web".into()]));
    tracker.report(LinkId(2), granted(vec!["worker".into()]));
    tracker.leave(LinkId(1));

    assert!(is_open(&tracker, "", "d", "web"));
    assert!(!is_open(&tracker, "", "d", "blog"));
    assert!(!is_open(&tracker, "", "e", "web"));
    assert!(!is_open(&tracker, "v1", "", "web"));

    for number in 0..swarm::MAX_APP_GRANTS {
        tracker.report(LinkId(2), granted(vec!["worker".into(), number.to_string()]));
    }
    assert!(is_open(&tracker, "", "d", "worker") && !is_open(&tracker, "", "d", "web"));
}

#[test]
fn incomplete_and_oversized_messages_are_refused() {
    let is_valid = |body| check_tracker_message(link::ToTracker { body: Some(body) }).is_some();
    let finished = |finished| to_tracker::Body::Images(link::SharedImages { finished, ..Default::default() });
    assert!(is_valid(finished(vec![id("d"); link::MAX_SHARED_IMAGES])));
    assert!(!is_valid(finished(vec![id("d"); link::MAX_SHARED_IMAGES + 1])));
    assert!(!is_valid(finished(vec![id(&"d".repeat(301))])));
    let grants =
        |length: usize, count: usize| to_tracker::Body::Images(granted(vec!["g".repeat(length); count]));
    assert!(is_valid(grants(32, link::MAX_SHARED_GRANTS)));
    assert!(!is_valid(grants(33, 1)) && !is_valid(grants(32, link::MAX_SHARED_GRANTS + 1)));
    assert!(!is_valid(to_tracker::Body::Wanted(Default::default())));
    assert!(!is_valid(to_tracker::Body::Lookup(Default::default())));
}
