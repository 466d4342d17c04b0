//! Tests of the choice of agents.

use compose::Location;
use compose::stack::Volume;
use model::volumes::{ListedVolume, Presence};
use serde_json::json;

use super::*;
use crate::fixtures::{agent, snapshot, stack};

fn unreachable(host: &str) -> AgentState {
    AgentState { volumes: None, ..agent(host, 1024, &[]) }
}

/// The records of these agents' volumes.
fn records(agents: &[AgentState]) -> Records {
    let mut records = Records::default();
    for state in agents {
        let host = &state.agent.hostname;
        if state.volumes.is_none() {
            records.list.unlisted.insert(host.clone(), host.clone());
        }
        for path in state.volumes.iter().flatten().cloned() {
            let record =
                VolumeRecord { path, agent_id: host.clone(), host: host.clone(), ..VolumeRecord::default() };
            records.list.volumes.push(ListedVolume { record, ..ListedVolume::default() });
        }
    }
    records
}

fn placed(agents: &[AgentState], pinned: Option<&str>, force: bool) -> String {
    placed_by(&records(agents), agents, pinned, force)
}

/// Places `/db` with two volumes. Returns the host of its new volumes or else its pin, and their number; or the error.
fn placed_by(records: &Records, agents: &[AgentState], pinned: Option<&str>, force: bool) -> String {
    let mut stack = stack(json!([{"id": "/db"}]));
    let volume = |path: &str| Volume {
        path: path.to_owned(),
        external: false,
        backup: None,
        location: Location::default(),
    };
    let volumes = vec![volume("/a"), volume("/b")];
    stack.placement_sets.push(PlacementSet {
        members: vec![0],
        volumes,
        mem: 128.0,
        ..PlacementSet::default()
    });
    let deployed = pinned.map(|host| json!({"id": "/db", "constraints": [["hostname", "IS", host]]}));
    let mut findings = Findings::default();
    let snapshot = &snapshot(json!(Vec::from_iter(deployed)));
    let new = place(
        &mut stack,
        &BTreeSet::new(),
        Cluster { snapshot, agents, records, hosts: &Hosts::default() },
        force,
        &mut findings,
    )
    .volumes;
    match findings.errors.first() {
        Some(error) => error.message.clone(),
        None => {
            let host = new.first().map(|volume| volume.host.as_str());
            format!("{} +{}", host.or(stack.objects[0].definition.pinned_host()).unwrap_or("-"), new.len())
        }
    }
}

#[test]
fn new_volumes_go_to_the_agent_with_the_most_room() {
    assert_eq!(placed(&[agent("a1", 256, &[]), agent("a2", 512, &[])], None, false), "a2 +2");
    assert_eq!(placed(&[agent("a1", 256, &[]), agent("a2", 512, &[])], Some("a1"), false), "a1 +2");
    assert!(
        placed(&[agent("a1", 64, &[])], None, false).starts_with("no active agent has 0 CPUs and 128 MB")
    );
}

#[test]
fn a_stack_that_gathers_its_data_keeps_it_on_one_agent_while_that_has_room() {
    for (gathers_data, mem, expected) in
        [(false, 200.0, "a2 a1"), (true, 200.0, "a2 a2"), (true, 300.0, "a2 a1")]
    {
        let agents = [agent("a1", 500, &[]), agent("a2", 512, &[])];
        let mut stack = Stack { gathers_data, ..stack(json!([{"id": "/a"}, {"id": "/b"}])) };
        stack.placement_sets =
            [0, 1].map(|index| PlacementSet { members: vec![index], mem, ..PlacementSet::default() }).into();

        let (snapshot, records) = (&snapshot(json!([])), &Records::default());
        let cluster = Cluster { snapshot, agents: &agents, records, hosts: &Hosts::default() };
        place(&mut stack, &BTreeSet::new(), cluster, false, &mut Findings::default());

        let pins = stack.objects.iter().filter_map(|object| object.definition.pinned_host());
        assert_eq!(Vec::from_iter(pins).join(" "), expected);
    }
}

#[test]
fn guest_without_volumes_is_pinned_beside_the_volume_of_its_owner() {
    let agents = [agent("a1", 256, &["/state"]), agent("a2", 512, &[])];
    let docker = json!({"parameters": [{"key": "network-of", "value": "/vpn"}]});
    let mut stack = stack(json!([{"id": "/app", "container": {"docker": docker}}, {"id": "/vpn"}]));
    let volume =
        Volume { path: "/state".to_owned(), external: false, backup: None, location: Location::default() };
    stack.placement_sets.push(PlacementSet {
        members: vec![0, 1],
        volumes: vec![volume],
        ..PlacementSet::default()
    });

    let cluster = Cluster {
        snapshot: &snapshot(json!([])),
        agents: &agents,
        records: &records(&agents),
        hosts: &Hosts::default(),
    };
    place(&mut stack, &BTreeSet::new(), cluster, false, &mut Findings::default());
    assert!(stack.objects.iter().all(|object| object.definition.pinned_host() == Some("a1")));
}

/// Places `/db` and `/backup`, which share a volume on `a1`. Only `/db` is deployed, and `/backup` writes to its host.
fn place_host_writer(hosts: &Hosts) -> (Stack, Findings) {
    let agents = [agent("a1", 256, &["/shop/data"]), agent("a2", 512, &[])];
    let data = json!({"external": {"name": "shop/data"}});
    let host_path = json!({"hostPath": "/srv", "containerPath": "/srv", "mode": "RW"});
    let db = json!({"id": "/shop/db", "container": {"volumes": [data]}});
    let mut stack = stack(json!([db, {"id": "/shop/backup", "container": {"volumes": [data, host_path]}}]));
    let volume = Volume {
        path: "/shop/data".to_owned(),
        external: false,
        backup: None,
        location: Location::default(),
    };
    stack.placement_sets.push(PlacementSet {
        members: vec![0, 1],
        volumes: vec![volume],
        ..PlacementSet::default()
    });

    let cluster =
        Cluster { snapshot: &snapshot(json!([db])), agents: &agents, records: &records(&agents), hosts };
    let mut findings = Findings::default();
    place(&mut stack, &BTreeSet::new(), cluster, false, &mut findings);
    (stack, findings)
}

#[test]
fn a_running_service_gets_no_pin_for_the_host_path_of_another() {
    let (stack, _) = place_host_writer(&Hosts::default());
    let pins = Vec::from_iter(stack.objects.iter().map(|object| object.definition.pinned_host()));
    assert_eq!(pins, [None, Some("a1")]);
}

#[test]
fn a_host_path_apart_from_the_volumes_is_refused_with_the_way_to_join_them() {
    let hosts = Hosts { kept: [("/srv".to_owned(), "a2".to_owned())].into(), ..Hosts::default() };
    let (_, findings) = place_host_writer(&hosts);
    assert!(findings.errors[0].message.contains("`tepui volume move VOLUME a2`"), "{findings:?}");
}

#[test]
fn no_volume_is_created_until_a_restored_cluster_has_scanned_its_target() {
    for (held, expected) in [(&["/a"][..], "the volume /b may have backups"), (&["/a", "/b"][..], "- +0")] {
        let agents = [agent("a1", 256, held)];
        let mut records = records(&agents);
        records.list.awaits_scan = true;
        let text = placed_by(&records, &agents, None, false);
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn replacement_of_a_volume_is_created_beside_it() {
    let agents = [agent("a1", 256, &["/shop/old"]), agent("a2", 512, &[])];
    let deployed =
        snapshot(json!([{"id": "/shop/db", "container": {"volumes": [{"external": {"name": "old"}}]}}]));
    let mut stack = stack(json!([{"id": "/shop/db"}]));
    let volumes = vec![Volume {
        path: "/shop/new".to_owned(),
        external: false,
        backup: None,
        location: Location::default(),
    }];
    stack.placement_sets.push(PlacementSet { members: vec![0], volumes, ..PlacementSet::default() });
    let placed = place(
        &mut stack,
        &BTreeSet::new(),
        Cluster {
            snapshot: &deployed,
            agents: &agents,
            records: &records(&agents),
            hosts: &Hosts::default(),
        },
        false,
        &mut Findings::default(),
    );
    assert_eq!(placed.volumes, [PlacedVolume::new("/shop/new", &agents[0])]);
}

#[test]
fn colocated_services_are_placed_with_their_volumes() {
    let agents = [agent("a1", 256, &["/a"]), agent("a2", 512, &[])];
    assert_eq!(placed(&agents, None, false), "a1 +1");
    assert_eq!(placed(&agents, Some("a2"), false), "a1 +1");
    let copies = [agent("a1", 256, &["/a", "/b"]), agent("a2", 512, &["/a", "/b"])];
    assert_eq!(placed(&copies, Some("a2"), false), "a2 +0");
    assert!(placed(&copies, None, true).contains("a1, a2 each have a volume /a"));
    let split = [agent("a1", 256, &["/a"]), agent("a2", 512, &["/b"])];
    assert!(placed(&split, Some("a1"), true).contains("/a on a1, /b on a2"));
}

#[test]
fn volume_on_an_unreachable_agent_is_not_recreated_empty() {
    let agents = [unreachable("a1"), agent("a2", 512, &[])];
    assert!(placed(&agents, None, false).contains("/a may be on a1"));
    assert_eq!(placed(&agents, None, true), "a2 +2");
    let stale = [unreachable("a1"), agent("a2", 512, &["/a", "/b"])];
    assert_eq!(placed(&stale, Some("a1"), true), "a1 +0");
    assert!(placed(&agents[1..], Some("removed"), false).contains("/a may be on removed"));
    assert_eq!(placed(&agents[1..], Some("removed"), true), "a2 +2");
}

#[test]
fn recorded_volumes_need_no_pin_and_are_not_replaced_without_force() {
    let agents = [agent("a1", 256, &["/a", "/b"]), unreachable("a2")];
    let mut records = records(&agents[..1]);
    for (deployed, expected) in [(None, "- +0"), (Some("a1"), "a1 +0"), (Some("former-name"), "- +0")] {
        assert_eq!(placed_by(&records, &agents, deployed, false), expected);
    }
    records.list.volumes[0].record.state = Presence::Missing;
    assert!(placed_by(&records, &agents, None, false).starts_with("the volume /a is missing on a1"));
    assert_eq!(placed_by(&records, &agents, None, true), "a1 +1");
}

fn on_host(
    definitions: serde_json::Value,
    deployed: serde_json::Value,
    hosts: &Hosts,
    force: bool,
) -> String {
    let agents = [agent("a1", 256, &[]), agent("a2", 512, &[])];
    let mut stack = stack(definitions);
    stack.host_users = (0..stack.objects.len()).collect();
    stack.placement_sets = stack
        .host_users
        .iter()
        .map(|index| PlacementSet { members: vec![*index], mem: 200.0, ..PlacementSet::default() })
        .collect();
    let mut findings = Findings::default();
    let cluster =
        Cluster { snapshot: &snapshot(deployed), agents: &agents, records: &Records::default(), hosts };
    place(&mut stack, &BTreeSet::new(), cluster, force, &mut findings);
    let pins = stack.objects.iter().filter_map(|object| object.definition.pinned_host());
    findings.errors.first().map_or_else(|| Vec::from_iter(pins).join(" "), |error| error.message.clone())
}

fn with_path(id: &str, mode: &str) -> serde_json::Value {
    json!({"id": id, "container": {"volumes": [{"hostPath": "/srv/x", "mode": mode}]}})
}

#[test]
fn services_that_use_their_host_share_the_agent_that_has_their_paths() {
    let apps = json!([{"id": "/a"}, with_path("/b", "RO"), {"id": "/c"}]);
    assert_eq!(on_host(apps.clone(), json!([]), &Hosts::default(), false), "a2 a2 a2");
    let has = |found| [("/srv/x".to_owned(), found)].into();
    for (first, second) in [(HostPath::Present, HostPath::Empty), (HostPath::Empty, HostPath::Missing)] {
        let paths = [("a1".to_owned(), has(first)), ("a2".to_owned(), has(second))].into();
        let hosts = Hosts { paths, ..Hosts::default() };
        assert_eq!(on_host(apps.clone(), json!([]), &hosts, false), "a1 a1 a1");
    }
}

#[test]
fn deployed_service_keeps_its_agent_and_new_ones_join_it() {
    let running = [("/b".to_owned(), "a1".to_owned()), ("/c".to_owned(), "a2".to_owned())].into();
    let apps = json!([{"id": "/a"}, {"id": "/b"}, {"id": "/c"}]);
    let deployed = json!([{"id": "/b"}, {"id": "/c"}]);
    assert_eq!(on_host(apps, deployed, &Hosts { running, ..Hosts::default() }, false), "a1 a1 a2");
}

#[test]
fn data_in_a_host_path_is_found_after_down_and_left_only_by_force() {
    let place = |id: &str, host: &str, force| {
        let hosts = Hosts { kept: [("/srv/x".to_owned(), host.to_owned())].into(), ..Hosts::default() };
        on_host(json!([with_path(id, "RW")]), json!([]), &hosts, force)
    };
    assert_eq!([place("/db", "a1", false), place("/renamed", "a1", false)], ["a1", "a1"]);
    assert!(place("/db", "gone", false).contains("/db has its data in /srv/x on gone"));
    assert!(place("/renamed", "gone", false).contains("/renamed has its data in /srv/x on gone"));
    assert_eq!(place("/db", "gone", true), "a2");
}

#[test]
fn a_missing_volume_blocks_only_a_deploy_that_includes_its_service() {
    let errors_and_notes = |skipped: &[usize]| {
        let mut stack = stack(json!([{"id": "/db"}, {"id": "/web"}]));
        let volume =
            Volume { path: "/data".to_owned(), external: true, backup: None, location: Location::default() };
        stack.placement_sets.push(PlacementSet {
            members: vec![0],
            volumes: vec![volume],
            ..PlacementSet::default()
        });
        let agents = &[agent("a1", 1024, &[])];
        let snapshot = &snapshot(json!([]));
        let cluster = Cluster { snapshot, agents, records: &records(agents), hosts: &Hosts::default() };

        let mut findings = Findings::default();
        place(&mut stack, &skipped.iter().copied().collect(), cluster, false, &mut findings);
        [findings.errors.len(), findings.notes.len()]
    };

    assert_eq!(errors_and_notes(&[1]), [1, 0]);
    assert_eq!(errors_and_notes(&[0]), [0, 1]);
}

#[test]
fn starting_apart_from_the_files_of_a_host_path_is_a_loss() {
    let losses = |hosts: &Hosts, mem: f64, wanted_host: Option<&str>| {
        let mut stack = stack(json!([with_path("/db", "RW")]));
        let constraints =
            Vec::from_iter(wanted_host.map(|host| ["hostname", "IS", host].map(str::to_owned).to_vec()));
        stack.placement_sets.push(PlacementSet {
            members: vec![0],
            mem,
            constraints,
            ..PlacementSet::default()
        });
        let agents = &[agent("a1", 256, &[]), agent("a2", 512, &[])];
        let cluster = Cluster { snapshot: &snapshot(json!([])), agents, records: &Records::default(), hosts };

        let mut findings = Findings::default();
        place(&mut stack, &BTreeSet::new(), cluster, false, &mut findings);
        assert_eq!(findings.errors, []);
        findings.losses.len()
    };

    let written = Hosts { kept: [("/srv/x".to_owned(), "a1".to_owned())].into(), ..Hosts::default() };
    assert_eq!([losses(&written, 128.0, Some("a1")), losses(&written, 128.0, Some("a2"))], [0, 1]);

    let has = |host: &str, found| (host.to_owned(), [("/srv/x".to_owned(), found)].into());
    let found = Hosts {
        paths: [has("a1", HostPath::Present), has("a2", HostPath::Missing)].into(),
        ..Hosts::default()
    };
    assert_eq!(losses(&found, 128.0, None), 0);
    assert_eq!(losses(&found, 300.0, None), 1, "only a2 has room");
    assert_eq!(losses(&found, 128.0, Some("a2")), 0);
}
