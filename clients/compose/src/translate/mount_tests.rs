//! Tests of the sources of mounts, from Compose files in a temporary directory.

use std::os::unix::fs::symlink;
use std::path::Path;

use api::definition::Definition;
use model::stacks::HostPath;

use super::tests::{Shop, web};
use super::{MountFacts, Options, translate};
use crate::stack::Stack;

/// What a service has at `/x`.
fn source(definition: &Definition) -> String {
    let Some(volume) = definition.volumes().iter().find(|volume| volume.container_path.as_str() == "/x")
    else {
        return "copy".to_owned();
    };
    match volume.external.get() {
        Some(external) => format!("{} {}", external.name.as_str(), external.subpath().unwrap_or("whole")),
        None if volume.host_path.is_set() => "host".to_owned(),
        None => "copy".to_owned(),
    }
}

/// Services `a`, `b` and so on, each with one mount.
fn services(mounts: &[&str]) -> String {
    let lines =
        ('a'..).zip(mounts).map(|(name, mount)| format!("  {name}: {{image: x, volumes: ['{mount}']}}\n"));
    format!("services:\n{}", lines.collect::<String>())
}

fn sources(stack: &Stack) -> Vec<String> {
    let apps = stack.objects.iter().filter(|object| object.definition.app().is_some());
    apps.map(|object| source(&object.definition)).collect()
}

fn has_note(stack: &Stack, words: &str) -> bool {
    stack.notes.iter().any(|note| note.message.contains(words))
}

/// The options for a cluster whose agents have this much at these paths.
fn agents_with(found: HostPath, paths: &[&Path]) -> Options {
    let on_agents = paths.iter().map(|path| (path.display().to_string(), found)).collect();
    Options { mounts: MountFacts { on_agents, ..MountFacts::default() }, ..Options::default() }
}

/// The options after `up`, or after `up` and `down`.
fn after(stack: &Stack, is_deployed: bool) -> Options {
    let recorded = stack.mounts.clone().unwrap();
    let mounts =
        MountFacts { recorded, volumes: stack.volumes.keys().cloned().collect(), ..MountFacts::default() };
    let mut options = Options { mounts, ..Options::default() };
    if is_deployed {
        let apps = stack.objects.iter().filter_map(|app| Some((app.id.strip_prefix("/shop/")?, app)));
        options.deployed = apps.map(|(name, app)| (name.to_owned(), app.definition.clone())).collect();
    }
    options
}

#[test]
fn every_spelling_of_a_directory_leads_to_its_volume() {
    let root = Shop::with(&[("shop/data/a", "1")]);
    let root = root.0.path();
    symlink("shop", root.join("link")).unwrap();
    let home = root.display();
    let spellings = [
        "./data/".to_owned(),
        "./other/../data".to_owned(),
        "../shop/data".to_owned(),
        "${PWD}/data".to_owned(),
        format!("{home}/shop/other/../data"),
        format!("{home}/link/data"),
    ];
    let mut mounts = spellings.map(|source| format!("'{source}:/x'")).to_vec();
    mounts.extend(["{type: bind, source: data, target: /x}", "'bound:/x'"].map(str::to_owned));
    for mount in mounts {
        let yaml = format!(
            "services: {{a: {{image: x, volumes: [{mount}]}}}}\n\
             volumes: {{bound: {{driver: local, driver_opts: {{type: none, o: bind, device: ./data}}}}}}"
        );
        std::fs::write(root.join("shop/compose.yaml"), yaml).unwrap();
        let project =
            crate::load(&crate::Options { directory: root.join("shop"), ..crate::Options::default() })
                .unwrap();
        let on_agents =
            super::paths_to_locate(&project).into_iter().map(|path| (path, HostPath::Missing)).collect();
        let options =
            Options { mounts: MountFacts { on_agents, ..MountFacts::default() }, ..Options::default() };
        let stack = translate(&project, &options).unwrap();
        assert_eq!(sources(&stack), ["shop/bind.data whole"], "{mount}");
        assert_eq!(stack.secrets.len(), 1, "{mount}");
    }
}

#[test]
fn host_path_with_files_only_here_is_a_hazard() {
    let elsewhere = Shop::with(&[("a", "1")]);
    let path = elsewhere.0.path();
    let yaml = services(&[&format!("{}:/x", path.display())]);
    for (found, is_noted) in [(HostPath::Missing, true), (HostPath::Empty, true), (HostPath::Present, false)]
    {
        let stack = Shop::with(&[]).translate(&yaml, &agents_with(found, &[path])).unwrap();
        assert_eq!(sources(&stack), ["host"]);
        assert_eq!(has_note(&stack, "on no agent"), is_noted);
        assert_eq!(stack.hazards.len(), usize::from(is_noted));
        assert_eq!(stack.warnings, []);
    }
}

#[test]
fn project_directory_that_an_agent_has_gets_a_note_on_another_machine() {
    let shop = Shop::with(&[("conf/a", "1")]);
    let path = shop.0.path().join("conf");
    for is_remote_client in [false, true] {
        let mut options = agents_with(HostPath::Present, &[&path]);
        options.mounts.is_remote_client = is_remote_client;
        let stack = shop.translate(&services(&[&format!("{}:/x", path.display())]), &options).unwrap();
        assert_eq!(sources(&stack), ["host"]);
        assert_eq!(has_note(&stack, "write the source as './conf'"), is_remote_client);
    }
}

#[test]
fn host_path_that_is_left_for_another_checkout_gets_a_note() {
    let [first, second] = [(); 2].map(|()| Shop::with(&[("conf/a", "1")]));
    let translate = |shop: &Shop, options: &Options| {
        let mount = format!("{}/conf:/x", shop.0.path().display());
        shop.translate(&services(&[&mount]), options).unwrap()
    };
    let stack = translate(&first, &agents_with(HostPath::Present, &[&first.0.path().join("conf")]));
    let deployed = after(&stack, true);
    assert!(!has_note(&translate(&first, &deployed), "no longer shows"));
    assert!(has_note(&translate(&second, &deployed), "no longer shows"));
    assert!(translate(&second, &deployed).hazards.is_empty());

    let without_data = translate(&Shop::with(&[]), &deployed);
    assert!(without_data.hazards.keys().any(|problem| problem.message.contains("no longer shows")));
}

#[test]
fn new_outer_mount_that_lacks_the_data_of_an_inner_one_is_a_hazard() {
    let shop = Shop::with(&[("data/db/a", "1"), ("data/app.conf", "2")]);
    for (inner, count) in [("./data/db:/x", 1), ("./data/db:/x:ro", 0), ("./data/app.conf:/x", 0)] {
        let first = shop.translate(&services(&[inner]), &Options::default()).unwrap();
        let yaml = services(&[inner, "./data:/x:ro"]);
        let second = shop.translate(&yaml, &after(&first, true)).unwrap();
        assert_eq!(second.hazards.len(), count, "{inner}");
        assert!(shop.translate(&yaml, &after(&second, true)).unwrap().hazards.is_empty(), "{inner}");
    }
}

#[test]
fn outer_mount_leaves_the_files_of_an_inner_one_that_this_checkout_lacks() {
    let shop = Shop::with(&[("data/top", "1"), ("data/in/film", "2")]);
    let yaml = services(&["./data:/x", "./data/in:/x"]);
    let exceptions = |stack: &Stack| stack.objects[0].definition.copied_directories()["/x"].except.clone();
    let stack = shop.translate(&yaml, &Options::default()).unwrap();
    assert!(exceptions(&stack).is_empty());
    std::fs::remove_dir_all(shop.0.path().join("data/in")).unwrap();
    let stack = shop.translate(&yaml, &after(&stack, true)).unwrap();
    assert_eq!(exceptions(&stack), ["in".to_owned()].into());
}

#[test]
fn new_host_path_gets_a_note_if_an_agent_has_not_answered() {
    let shop = Shop::with(&[]);
    let yaml = services(&[&format!("{}/state:/x", shop.0.path().display())]);
    let stack = shop.translate(&yaml, &Options::default()).unwrap();
    assert_eq!(sources(&stack), ["host"]);
    assert!(has_note(&stack, "not every agent has answered"));
}

#[test]
fn inner_mounts_share_an_agent_and_bring_only_their_own_files() {
    let shop = Shop::with(&[("data/top", "1"), ("data/in/film", "2"), ("data/app.conf", "3")]);
    let yaml = services(&["./data:/x", "./data/in:/x:ro", "./data/app.conf:/x"]);
    let stack = shop.translate(&yaml, &Options::default()).unwrap();
    assert_eq!(sources(&stack), ["shop/bind.data whole", "shop/bind.data in", "shop/bind.data app.conf"]);
    assert_eq!(stack.placement_sets[0].members, [0, 1, 2]);
    for (index, file) in [(1, "/x/in/film"), (2, "/x/app.conf")] {
        let definition = &stack.objects[index].definition;
        assert_eq!(Vec::from_iter(definition.secret_files().into_keys()), [file]);
        assert!(definition.copied_directories()["/x"].is_covered("top"));
    }
    assert!(!has_note(&stack, "unlike on Docker"));
}

#[test]
fn mounts_keep_their_places_after_an_upgrade_and_after_down() {
    let shop = Shop::with(&[("data/in/a", "1"), ("data/conf/b", "2"), ("spool/c", "3")]);
    let yaml = services(&["./data:/x", "./data/in:/x", "./data/conf:/x:ro", "${PWD}/spool:/x"]);
    let spool = shop.0.path().join("spool");
    let literal =
        Options { mounts: MountFacts { is_literal: true, ..MountFacts::default() }, ..Options::default() };
    let old = shop.translate(&yaml, &literal).unwrap();
    assert_eq!(sources(&old), ["shop/bind.data whole", "shop/bind.data.in whole", "copy", "host"]);
    let new = shop.translate(&yaml, &agents_with(HostPath::Missing, &[&spool])).unwrap();
    assert_eq!(sources(&new)[1..], ["shop/bind.data in", "shop/bind.data conf", "shop/bind.spool whole"]);
    for (is_deployed, has_record) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut options = after(&old, is_deployed);
        options.mounts.on_agents.insert(spool.display().to_string(), HostPath::Empty);
        if !has_record {
            options.mounts.recorded.clear();
            options.mounts.written_host_paths.insert(spool.display().to_string());
        }
        let again = shop.translate(&yaml, &options).unwrap();
        assert_eq!(again.objects, old.objects, "deployed: {is_deployed}, recorded: {has_record}");
        assert!(has_note(&again, "to merge them") && has_note(&again, "on no agent"));
        assert!(!is_deployed || again.hazards.is_empty(), "recorded: {has_record}");
    }
    for is_deployed in [true, false] {
        let mut options = after(&new, is_deployed);
        options.mounts.on_agents.insert(spool.display().to_string(), HostPath::Present);
        let without_parent = shop.translate(&yaml.replace("./data:/x", "./other:/x"), &options).unwrap();
        assert_eq!(sources(&without_parent)[1..], sources(&new)[1..], "deployed: {is_deployed}");
    }
}

#[test]
fn deployed_copy_stays_if_its_absolute_source_is_missing() {
    for mount in ["${PWD}/conf/a:/x:ro", "${PWD}/conf/a:/x", "${PWD}/conf:/x:ro"] {
        let shop = Shop::with(&[("conf/a", "1")]);
        let yaml = services(&[mount]);
        let stack = shop.translate(&yaml, &Options::default()).unwrap();
        std::fs::remove_dir_all(shop.0.path().join("conf")).unwrap();
        let again = shop.translate(&yaml, &after(&stack, true)).unwrap();
        assert_eq!(again.objects, stack.objects, "{mount}");
        assert!(has_note(&again, "the deployed copy stays"), "{mount}");
    }
}

#[test]
fn unreachable_agent_does_not_make_a_directory_with_files_an_empty_host_path() {
    let shop = Shop::with(&[("data/a", "1")]);
    let mut options = Options::default();
    options.mounts.not_on_reachable_agents =
        ["data", "absent"].map(|name| shop.0.path().join(name).display().to_string()).into();
    let stack = shop.translate(&services(&["${PWD}/data:/x", "${PWD}/absent:/x"]), &options).unwrap();
    assert_eq!(sources(&stack), ["shop/bind.data whole", "host"]);
    assert!(has_note(&stack, "an unreachable agent may have it"));
}

#[test]
fn directory_that_cannot_be_copied_stays_a_host_path() {
    let shop = Shop::with(&[("data/large", &"x".repeat(300 << 10))]);
    let options = agents_with(HostPath::Missing, &[&shop.0.path().join("data")]);
    let stack = shop.translate(&services(&["${PWD}/data:/x"]), &options).unwrap();
    assert_eq!(sources(&stack), ["host"]);
    assert!(has_note(&stack, "exceeds the limit") && has_note(&stack, "on no agent"));
}

#[test]
fn subpath_of_a_named_volume_needs_a_valid_path() {
    let translate = |subpath: &str| {
        let yaml = web(&format!(
            "volumes: [{{type: volume, source: data, target: /x, volume: {{subpath: {subpath}}}}}]"
        ));
        Shop::with(&[]).translate(&yaml, &Options::default())
    };
    assert_eq!(sources(&translate("./a/b/").unwrap()), ["shop/data a/b"]);
    assert!(translate("../a").unwrap_err().to_string().contains("not a valid subpath"));
}
