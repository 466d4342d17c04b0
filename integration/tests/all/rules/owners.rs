//! Each label has one declaration, and modules import each other in one direction.

use super::*;

/// Directories, each with the modules of its crate that it must not import.
const LAYERS: [(&str, &[&str]); 4] = [
    ("clients/stack/src/logic/", &["read", "rollout", "progress"]),
    ("clients/commands/src/volume/", &["stack", "compose"]),
    ("clients/commands/src/stack/", &["compose"]),
    ("agent/src/service/disk/", &["api"]),
];

#[test]
fn modules_import_in_one_direction() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        let above =
            LAYERS.iter().filter(|(directory, _)| name.starts_with(directory)).flat_map(|(_, above)| *above);
        for module in above.filter(|module| text.contains(&format!("crate::{module}::"))) {
            violations.push(format!("{name} imports {module}"));
        }
    }
    fail_if_any("imports against the direction", &violations);
}

#[test]
fn each_label_is_declared_once() {
    let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !name.contains("tests")) {
        let constants = text.lines().filter(|line| line.contains("const ") && line.contains("&str"));
        for value in constants.filter_map(|line| line.split('"').nth(1)) {
            // `images` depends on no crate, and repeats the name of the servers' registry.
            if (value.starts_with("tepui.") || value.starts_with("TEPUI_")) && value != "tepui.internal" {
                places.entry(value.to_owned()).or_default().push(name.clone());
            }
        }
    }
    assert!(places.len() > 30, "the test must see the labels");
    places.retain(|_, files| files.len() > 1);
    let violations: Vec<String> = places.iter().map(|(label, files)| format!("{label}: {files:?}")).collect();
    fail_if_any("labels with several declarations", &violations);
}
