//! Tests of the placement rule for named volumes.

use super::*;

/// Copies such as `/a@h1`, followed by `!` if it is missing and by `=/db` if that workload has used it.
fn map(copies: &str) -> VolumeMap {
    let record = |text: &str| {
        let (place, workload) = text.split_once('=').map_or((text, None), |(a, b)| (a, Some(b)));
        let (path, host) = place.trim_end_matches('!').split_once('@').unwrap();
        VolumeRecord {
            path: path.to_owned(),
            agent_id: host.to_owned(),
            host: host.to_owned(),
            state: if place.ends_with('!') { Presence::Missing } else { Presence::Present },
            workloads: workload.map(str::to_owned).into_iter().collect(),
            ..VolumeRecord::default()
        }
    };
    VolumeMap::of(copies.split_whitespace().map(record), MapContext::default())
}

fn demand(map: &VolumeMap, copies: usize, excluded: &str) -> Demand {
    let volumes = ["a", "b"].map(|name| NamedVolume::new(name).unwrap());
    let terms = Terms { copies: Some(copies), never_guesses: true, ..Terms::default() };
    let mut demand = map.demand("/db", "*", &volumes, terms);
    map.exclude(&mut demand, |copy| copy.host == excluded);
    demand
}

fn placed(map: &VolumeMap, demand: &Demand) -> String {
    map.place(demand).map_or_else(|obstacle| obstacle.to_string(), |placement| format!("on {placement}."))
}

#[test]
fn workloads_go_to_their_data_or_wait() {
    for (records, copies, excluded, expected) in [
        ("", 1, "", "on any agent."),
        ("/a@h1=/job", 1, "", "on h1."),
        ("/a@h1=/job /a@h2=/db", 1, "", "on h2."),
        ("/a@h1 /a@h2=/job", 1, "", "on h2."),
        ("/a@h1 /a@h2", 1, "", "h1, h2 each have a volume /a"),
        ("/a@h1 /a@h2 /b@h2", 1, "", "on h2."),
        ("/a@h1!=/db /a@h2=/job", 1, "", "the volume /a is missing on h1"),
        ("/a@h1! /a@h1", 1, "", "the volume /a is missing on h1"),
        ("/a@h1! /a@h1=/db", 1, "", "on h1."),
        ("/a@h1 /b@h2", 1, "", "the volumes are on different agents: /a on h1, /b on h2"),
        ("/a@h1=/db", 2, "", "on any agent."),
        ("/a@h1=/db /a@h2!=/db", 2, "", "on h1."),
        ("/a@h1=/db", 1, "h1", "the volume /a is on h1, which the constraints exclude"),
        ("/a@h1=/db /a@h2", 1, "h1", "on h2."),
        ("/a@h1=/other", 1, "h1", "on any agent."),
    ] {
        let map = map(records);
        let text = placed(&map, &demand(&map, copies, excluded));
        assert!(text.starts_with(expected), "{records}: {text}");
    }
}

#[test]
fn a_lost_copy_is_sought_first_and_a_restore_needs_a_backup() {
    let lost =
        VolumeRecord { agent_id: "S1".to_owned(), state: Presence::Stranded, ..VolumeRecord::default() };
    for has_backup in [None, Some(false), Some(true)] {
        let remedy = lost.loss_remedy(has_backup);
        assert!(remedy.starts_with("mount its disk"), "{remedy}");
        assert_eq!(remedy.contains("tepui volume restore"), has_backup == Some(true), "{remedy}");
    }
}

#[test]
fn only_per_host_copies_are_created_while_an_agent_is_unlisted() {
    let mut map = map("/b@h1!");
    map.context = MapContext { unlisted: Some("h9".to_owned()), ..MapContext::default() }.into();
    let single = demand(&map, 1, "");
    assert!(placed(&map, &single).starts_with("the volume /a may be on h9"));
    let per_host = map.place(&Demand { terms: Terms::default(), ..single }).unwrap();
    assert!(per_host.allows("h2") && !per_host.allows("h1"));
}

#[test]
fn an_agent_with_a_full_disk_takes_only_workloads_whose_volumes_it_has() {
    for (records, is_allowed) in [("/a@h1=/db", true), ("", false), ("/other@h1=/job", false)] {
        let mut map = map(records);
        map.context = MapContext { low_on_disk: ["h1".to_owned()].into(), ..MapContext::default() }.into();
        let placement = map.place(&demand(&map, 1, "")).unwrap();
        assert_eq!(placement.allows("h1"), is_allowed, "{records}");
        assert_eq!(placement.is_disk_full("h1"), !is_allowed, "{records}");
        let stateless = map.place(&Demand::default()).unwrap();
        assert!(!stateless.allows("h1") && stateless.allows("h2"), "{records}");
    }
}

#[test]
fn a_full_disk_takes_a_project_in_place_but_not_its_new_volume() {
    let mut map = map("");
    map.context = MapContext { low_on_disk: ["h1".to_owned()].into(), ..MapContext::default() }.into();
    let terms = Terms { is_in_place: true, ..Terms::single() };

    let only_project = Demand { terms: terms.clone(), ..Demand::default() };
    let with_volume = Demand { terms, ..demand(&map, 1, "") };

    assert!(map.place(&only_project).unwrap().allows("h1"));
    assert!(map.place(&with_volume).unwrap().is_disk_full("h1"));
}

#[test]
fn a_moved_workload_does_not_return_to_its_stale_copy() {
    let mut map = map("/a@h1=/db /a@h2");
    let mut copies = map.copies("/a").to_vec();
    demand(&map, 1, "h1").bind(&mut copies, 1);
    map.set("/a".to_owned(), copies);
    assert_eq!(placed(&map, &demand(&map, 1, "")), "on h2.");
}

#[test]
fn a_former_workload_ties_nothing_but_returns_to_its_copy() {
    let mut map = map("/a@h1=/db /a@h2=/job");
    let mut copies = map.copies("/a").to_vec();
    copies[0].workloads.extend(["/", "/db-one-off", "/web"].map(str::to_owned));
    copies[0].former_workloads.insert("/db".to_owned());
    assert_eq!(Vec::from_iter(copies[0].tied_workloads()), ["/web"]);
    map.set("/a".to_owned(), copies.clone());
    assert_eq!(placed(&map, &demand(&map, 1, "")), "on h1.");
    demand(&map, 1, "").bind(&mut copies, 0);
    assert_eq!(Vec::from_iter(copies[0].tied_workloads()), ["/db", "/db-one-off", "/web"]);
}

#[test]
fn a_directory_has_only_the_volumes_below_it() {
    let map = map("/shop@h /shop/a@h /shop/eu/a@h /shopping/a@h");
    assert_eq!([map.below("/shop").count(), map.below("/").count()], [2, 4]);
}

#[test]
fn copy_of_a_project_file_binds_workloads_only_once_it_has_a_record() {
    let mut file = crate::named_volumes::NamedVolume::new("bind.conf").unwrap();
    file.is_file = true;
    let data = crate::named_volumes::NamedVolume::new("data").unwrap();
    let path = "/shop/bind.conf".to_owned();
    let changed = VolumeRecord {
        path: path.clone(),
        workloads: ["/shop/a".to_owned()].into(),
        ..VolumeRecord::default()
    };
    let changed = VolumeMap::of([changed], MapContext::default());
    let counts = |map: &VolumeMap, workload: &str, volumes: &[_]| {
        map.demand(workload, "shop", volumes, Terms::single()).mounts.contains_key(&path)
    };
    let both = [file, data];
    assert!(!counts(&VolumeMap::default(), "/shop/a", &both[..1]));
    assert!(counts(&changed, "/shop/a", &both) && counts(&changed, "/shop/b", &both[..1]));
    assert!(!counts(&changed, "/shop/b", &both));
}
