//! Pins both formats of the translation to golden files, which hold what release d35e3099 made of the projects here,
//! and what the optional fields of `tepui.stack.one_host` add.
//!
//! A service whose definition changes is restarted by the first `tepui apply` after an upgrade. So the files never
//! change: a new key gets a new project, and a different translation a new format. `UPDATE=1` writes only missing files.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

use api::definition::Definition;
use compose::build::BuildOptions;
use compose::stack::{Kind, Stack};
use compose::translate::{ADDITIONS, Earlier, Options, translate};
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

/// Translates `PROJECT.yaml` in a format, and completes the stack as `tepui apply` does.
fn translate_project(
    project: &str,
    files: &[(&str, &str)],
    name: &str,
    format: u8,
    mut options: Options,
) -> Stack {
    let directory = tempfile::tempdir().unwrap();
    for (path, content) in files {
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
    if let Some(rules) = [Earlier::FirstFormat, Earlier::SecondFormat].get(usize::from(format) - 1) {
        options.earlier = project.services.keys().map(|name| (name.clone(), *rules)).collect();
    }
    // As `tepui apply` decides for unchanged services that a release has deployed.
    let additions = ADDITIONS.map(|addition| addition.behaviour);
    options.lacking = project.services.keys().map(|name| (name.clone(), additions.into())).collect();
    let mut stack = translate(&project, &options).unwrap();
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
        let value =
            json!({"phase": object.phase, "one_shot": object.one_shot, "definition": object.definition});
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
    for (format, suffix) in [(1, "format1"), (2, "format2"), (3, "one_host")] {
        let actual = describe(&translate_project(project, &FILES, name, format, options.clone()));
        let file = format!("{DIRECTORY}/{project}.{suffix}.json");
        if env::var_os("UPDATE").is_some() && !Path::new(&file).exists() {
            fs::write(&file, format!("{:#}\n", json!(actual))).unwrap();
        }
        let golden = fs::read(&file).unwrap_or_else(|error| panic!("failed to read {file}: {error}"));
        let golden: BTreeMap<String, Value> = serde_json::from_slice(&golden).unwrap();
        assert_eq!(Vec::from_iter(actual.keys()), Vec::from_iter(golden.keys()), "{file}");
        for (key, value) in &actual {
            assert!(*value == golden[key], "{key} differs from {file}; it is now {value:#}");
        }
    }
}

#[test]
fn both_formats_match_their_golden_files() {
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
fn both_formats_match_their_golden_files_under_a_workload_policy() {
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

/// The schedulers add defaults, so they store more keys than they were sent.
fn assert_stored(sent: &Value, stored: &Value, path: &str) {
    match sent {
        Value::Object(fields) if !path.ends_with("/labels") => {
            for (key, value) in fields.iter().filter(|(key, _)| *key != "schedule") {
                assert_stored(value, &stored[key], &format!("{path}/{key}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(items.len(), stored.as_array().map_or(0, Vec::len), "{path}");
            items.iter().enumerate().for_each(|(index, item)| assert_stored(item, &stored[index], path));
        }
        Value::Number(number) => assert_eq!(number.as_f64(), stored.as_f64(), "{path}"),
        _ => assert_eq!(sent, stored, "{path}"),
    }
}

#[test]
fn unchanged_services_of_a_release_keep_their_definitions() {
    let stored = include_str!("deployed.json").replace("ebd7151cbaf41dd4", DIGEST);
    let stored: Vec<Value> = serde_json::from_str(&stored).unwrap();
    let read =
        |json: &Value| if json["id"].is_null() { Definition::of_job(json) } else { Definition::of_app(json) };
    let names = ["db", "My_Web", "seed"].map(str::to_owned);
    let options =
        Options { deployed: names.into_iter().zip(stored.iter().map(read)).collect(), ..Options::default() };
    let stack = translate_project("deployed", &[("conf/a", "a")], "shop", 1, options.clone());
    let workloads: Vec<_> = stack.objects.iter().filter(|object| object.kind != Kind::Network).collect();
    assert_eq!(workloads.len(), stored.len());
    for (object, stored) in workloads.into_iter().zip(options.deployed.values()) {
        assert_stored(&object.definition.to_json(), &stored.to_json(), &object.id);
    }
}
