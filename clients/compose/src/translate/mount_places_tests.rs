//! The table of decisions about the places of mounts.

use std::path::Path;

use model::stacks::{HostPath, MountPlace};

use super::mount_places::{Candidate, Layout};
use super::mount_spelling::Local;

/// `host`, `copy`, or a volume's name with an optional subpath.
fn place(text: &str) -> MountPlace {
    let (name, subpath) = text.split_once('/').unwrap_or((text, ""));
    match text {
        "host" => MountPlace::Host,
        "copy" => MountPlace::Copy,
        _ => MountPlace::Volume { volume: format!("/shop/{name}"), subpath: subpath.to_owned() },
    }
}

/// A source, in which `$` is the project's directory, followed by facts. By default it is a writable directory with files
/// that no agent has.
fn candidate(text: &str) -> Candidate {
    let mut words = text.split_whitespace();
    let source = words.next().unwrap();
    let mut mount = Candidate {
        name: source.replace('$', "."),
        real: Path::new("/project").join(&source[2..]),
        local: Local::Directory,
        is_absolute: source.starts_with('$'),
        is_writable: true,
        on_agents: Some(HostPath::Missing),
        ..Candidate::default()
    };
    for word in words {
        match word {
            "ro" => mount.is_writable = false,
            "file" => mount.local = Local::File,
            "missing" => mount.local = Local::Missing,
            "literal" => mount.is_literal = true,
            "agent-has" => mount.on_agents = Some(HostPath::Present),
            "agent-empty" => mount.on_agents = Some(HostPath::Empty),
            "agent-away" => mount.on_agents = None,
            _ => mount.kept = Some(place(word.strip_prefix("was=").unwrap())),
        }
    }
    mount
}

fn check(mounts: &str, volumes: &str, expected: &str) {
    let mut candidates: Vec<Candidate> = mounts.split(',').map(candidate).collect();
    let written: Vec<_> =
        candidates.iter().filter(|mount| mount.is_writable).map(|mount| mount.real.clone()).collect();
    for mount in &mut candidates {
        mount.is_written = written.contains(&mount.real);
        let is_config = mount.local == Local::File || (mount.local == Local::Directory && !mount.is_written);
        mount.looks_like_host_path = mount.is_absolute && !is_config;
    }
    let volumes = volumes.split_whitespace().map(|name| format!("/shop/{name}")).collect();
    let decide = |mounts: &[Candidate]| Layout { stack: "shop", mounts, volumes: &volumes }.decide();
    let mut expected: Vec<MountPlace> = expected.split_whitespace().map(place).collect();
    assert_eq!(decide(&candidates), expected, "{mounts}");
    candidates.reverse();
    expected.reverse();
    assert_eq!(decide(&candidates), expected, "{mounts}, in reverse");
    for (mount, place) in candidates.iter_mut().zip(&expected) {
        mount.kept = Some(place.clone());
        mount.on_agents = None;
    }
    assert_eq!(decide(&candidates), expected, "{mounts}, again while the agents are away");
}

#[test]
fn nested_path_is_part_of_its_parent() {
    for (mounts, expected) in [
        ("./a, ./a/b, ./a/b/c", "bind.a bind.a/b bind.a/b/c"),
        ("./a, ./ab", "bind.a bind.ab"),
        ("./a, ./a/b ro, ./a/f file, ./a/new missing", "bind.a bind.a/b bind.a/f bind.a/new"),
        ("./a ro, ./a/b, ./a/other ro", "bind.a bind.a/b copy"),
        ("./a ro, ./a/b ro", "copy copy"),
        ("./, ./a", "bind bind/a"),
        ("./a, $/a agent-has, $/a/b agent-away", "bind.a bind.a bind.a/b"),
        ("$/a agent-has, ./a/b agent-has, ./a/new missing", "host host host"),
        ("$/a was=host, ./a/b ro, ./a/c", "host copy bind.a.c"),
        ("./a, ./a/b ro literal", "bind.a copy"),
    ] {
        check(mounts, "", expected);
    }
}

#[test]
fn absolute_path_in_the_project_is_a_project_path_unless_an_agent_may_have_it() {
    for (mounts, expected) in [
        ("$/a", "bind.a"),
        ("$/a missing", "bind.a"),
        ("$/a agent-empty", "bind.a"),
        ("$/a missing agent-empty", "host"),
        ("$/a agent-has", "host"),
        ("$/a agent-away", "host"),
        ("$/a literal", "host"),
        ("$/a ro agent-has, $/f file agent-has", "copy bind.f"),
        ("$/a ro agent-has, $/a/b agent-has", "host host"),
    ] {
        check(mounts, "", expected);
    }
}

#[test]
fn mount_with_data_keeps_its_place() {
    for (mounts, volumes, expected) in [
        ("$/a was=host", "", "host"),
        ("$/a was=bind.a agent-has", "bind.a", "bind.a"),
        ("$/a agent-away", "bind.a", "bind.a"),
        ("./a was=bind.a, ./a/b was=bind.a.b", "", "bind.a bind.a.b"),
        ("./a, ./a/b", "bind.a bind.a.b", "bind.a bind.a.b"),
        // A parent is added.
        ("./a, ./a/b, ./a/b/c", "bind.a.b", "bind.a bind.a.b bind.a.b/c"),
        ("./a ro, ./a/b", "bind.a.b", "copy bind.a.b"),
        ("./a, ./a/b ro was=copy", "", "bind.a copy"),
        // The parent is removed, or comes back.
        ("./a/b ro was=bind.a/b", "bind.a", "bind.a/b"),
        ("./a/b/c", "bind bind.a", "bind.a/b/c"),
        ("./a ro, ./a/b was=bind.a/b", "bind.a", "bind.a bind.a/b"),
        ("./a.b, ./a/b/c", "bind.a.b", "bind.a.b bind.a.b.c"),
        // A writer of the same source is added.
        ("./a, ./a/b, ./a/b ro was=copy", "", "bind.a bind.a/b bind.a/b"),
    ] {
        check(mounts, volumes, expected);
    }
}
