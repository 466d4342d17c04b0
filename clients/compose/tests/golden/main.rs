//! Pins the translation to golden files.
//!
//! A service whose definition changes is restarted by the first `tepui apply` after an upgrade, so a change of these files
//! belongs in the changelog. `UPDATE=1` rewrites them.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::{env, fs};

use compose::build::BuildOptions;
use compose::stack::Stack;
use compose::translate::{Options, translate};
use model::image_pull::{ImageHealthcheck, ImageInfo};
use serde_json::{Value, json};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");
const DIGEST: &str = "0123456789abcdef";
/// The files that the projects mount or build.
const FILES: [(&str, &str); 4] = [
    ("conf/app.conf", "workers = 2\n"),
    ("www/index.html", "Hello\n"),
    ("password.txt", "example-value\n"),
    ("Dockerfile", "FROM scratch\n"),
];

/// Translates `PROJECT.yaml`, and completes the stack as `tepui apply` does.
fn translate_project(project: &str, name: &str, options: &Options) -> Stack {
    let directory = tempfile::tempdir().unwrap();
    for (path, content) in FILES {
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    }
    fs::copy(format!("{DIRECTORY}/{project}.yaml"), directory.path().join("compose.yaml")).unwrap();
    let load = compose::Options {
        directory: directory.path().to_owned(),
        name: Some(name.to_owned()),
        ..compose::Options::default()
    };
    let project = compose::load(&load).unwrap();
    let mut stack = translate(&project, options).unwrap();
    for set in 0..stack.placement_sets.len() {
        stack.pin(set, "m1");
    }
    for entry in 0..stack.secrets.len() {
        stack.name_secret(entry, DIGEST);
    }
    stack
}

/// The parts of a stack that reach the cluster, by kind and name.
fn describe(stack: &Stack) -> BTreeMap<String, Value> {
    let objects = stack.objects.iter().map(|object| {
        let value = json!({"one_shot": object.one_shot, "definition": object.definition});
        (format!("{} {}", object.kind, object.id), value)
    });
    let volumes = stack.volumes.values().map(|volume| {
        (format!("volume {}", volume.path), json!({"external": volume.external, "backup": volume.backup}))
    });
    let secrets = stack
        .secrets
        .iter()
        .map(|secret| (format!("secret {}", secret.prefix), json!(String::from_utf8_lossy(&secret.content))));
    objects.chain(volumes).chain(secrets).collect()
}

fn assert_golden(project: &str, name: &str, options: &Options) {
    let actual = describe(&translate_project(project, name, options));
    let file = format!("{DIRECTORY}/{project}.json");
    if env::var_os("UPDATE").is_some() {
        fs::write(&file, format!("{:#}\n", json!(actual))).unwrap();
    }

    let golden = fs::read(&file).unwrap_or_else(|error| panic!("failed to read {file}: {error}"));
    let golden: BTreeMap<String, Value> = serde_json::from_slice(&golden).unwrap();
    assert_eq!(Vec::from_iter(actual.keys()), Vec::from_iter(golden.keys()), "{file}");
    for (key, value) in &actual {
        assert!(*value == golden[key], "{key} differs from {file}; it is now {value:#}");
    }
}

#[test]
fn translation_matches_its_golden_file() {
    let check = ImageHealthcheck {
        test: ["CMD-SHELL", "redis-cli ping"].map(str::to_owned).into(),
        interval: 5_000_000_000,
        ..ImageHealthcheck::default()
    };
    let cache =
        ImageInfo { volumes: vec!["/data".to_owned()], healthcheck: Some(check), ..ImageInfo::default() };
    let worker = "tepui.internal/shop/worker";
    let options = Options {
        networks: ["backbone".to_owned()].into(),
        time_zone_files: true,
        images: [("cache".to_owned(), cache)].into(),
        build: BuildOptions {
            has_cluster_registry: true,
            made: [(worker.to_owned(), format!("{worker}@sha256:{}", "1".repeat(64)))].into(),
            ..BuildOptions::default()
        },
        ..Options::default()
    };
    assert_golden("shop", "shop", &options);
}

#[test]
fn translation_matches_its_golden_file_under_a_workload_policy() {
    let options = Options {
        default_memory_limit: Some(192.0),
        dynamic_ports: true,
        is_host_forbidden: true,
        networks: ["lab".to_owned()].into(),
        network: Some("lab".to_owned()),
        limits_are_requests: true,
        ..Options::default()
    };
    assert_golden("team", "lab/blog", &options);
}
