//! Tests specs in the layouts of the vendors' generators. The host's `/dev/null` and the like stand in for GPUs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::{Value, json};

use super::*;

/// Two GPUs, of which the first has two names.
pub(crate) const NVIDIA: &str = "---
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
  - {name: 0, containerEdits: {deviceNodes: [{path: /dev/nvidia1, hostPath: /dev/zero, major: 9}]}}
  - {name: '1', containerEdits: {deviceNodes: [{path: /dev/nvidia0, hostPath: /dev/full, permissions: r}]}}
  - {name: GPU-a, containerEdits: {deviceNodes: [{path: /dev/nvidia1, hostPath: /dev/zero}]}}
  - {name: all, containerEdits: {deviceNodes: [{path: /dev/zero}, {path: /dev/full}]}}
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  deviceNodes: [{path: /dev/nvidiactl, hostPath: /dev/null}]
  mounts:
    - {hostPath: /etc/passwd, containerPath: /usr/lib/libcuda.so.9, options: [ro, rbind]}
  hooks:
    - path: /usr/bin/nvidia-cdi-hook
      args: [nvidia-cdi-hook, create-symlinks, --link, 'a::/lib/b', '--link=c::/dev/by-path/0:1']
    - {path: /usr/bin/nvidia-ctk, args: [nvidia-ctk, hook, update-ldcache, --folder, /usr/lib]}
    - {path: /usr/bin/nvidia-cdi-hook, args: [nvidia-cdi-hook, enable-cuda-compat]}
    - {path: /opt/hook}
";

/// A registry with these files, each in a directory of its own.
pub(crate) fn registry(files: &[(&str, &str)]) -> Registry {
    let write = |(name, text): &(&str, &str)| {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name), text).unwrap();
        dir
    };
    let dirs: Vec<_> = files.iter().map(write).collect();
    Registry::read(&dirs.iter().map(|dir| dir.path().to_owned()).collect::<Vec<_>>())
}

fn spec(kind: &str, devices: &[(&str, &[&str])]) -> String {
    let device = |(name, nodes): &(&str, &[&str])| {
        let nodes: Vec<Value> = nodes.iter().map(|path| json!({"path": path})).collect();
        json!({"name": name, "containerEdits": {"deviceNodes": nodes}})
    };
    json!({"kind": kind, "devices": devices.iter().map(device).collect::<Vec<_>>()}).to_string()
}

fn names(registry: &Registry, chosen: Option<&[String]>) -> Vec<String> {
    registry.gpus(chosen).iter().map(|gpu| gpu.names[0].clone()).collect()
}

#[test]
fn gpus_are_identified_by_their_device_nodes() {
    let nvidia = registry(&[("a.yaml", &format!("\u{feff}{}", NVIDIA.replace('\n', "\r\n")))]);
    assert_eq!(names(&nvidia, None), ["nvidia.com/gpu=GPU-a", "nvidia.com/gpu=1"], "{:?}", nvidia.problems);
    assert_eq!(names(&nvidia, Some(&["0".to_owned()])), ["nvidia.com/gpu=GPU-a"]);
    assert_eq!(nvidia.skipped(), BTreeSet::from(["/opt/hook", "enable-cuda-compat"]));
    let amd = spec("amd.com/gpu", &[("0", &["/dev/kfd", "/dev/a"]), ("1", &["/dev/kfd", "/dev/b"])]);
    let others = registry(&[("a.json", &amd), ("b.json", &spec("a.com/fpga", &[("0", &["/dev/c"])]))]);
    assert_eq!(names(&others, None), ["amd.com/gpu=0", "amd.com/gpu=1"]);
}

#[test]
fn the_later_directory_wins_and_a_broken_file_is_reported() {
    let old = spec("a.com/fpga", &[("0", &["/dev/gone"])]);
    let new = spec("a.com/fpga", &[("0", &["/dev/null"])]);
    let registry = registry(&[("a.json", &old), ("b.json", &new), ("c.yaml", "kind: ["), ("d.txt", "")]);
    Edits::default().add_device(registry.device("a.com/fpga=0").unwrap()).unwrap();
    let message = registry.device("a.com/fpga=1").unwrap_err().to_string();
    assert!(message.contains("c.yaml is not a valid CDI spec") && !message.contains('\n'), "{message}");
    assert_eq!(registry.problems.len(), 1);
}

#[test]
fn cdi_edits_use_host_device_numbers_without_duplicates() {
    let registry = registry(&[("a.yaml", NVIDIA)]);
    let mut edits = Edits::default();
    for name in ["0", "1", "GPU-a"] {
        edits.add_device(registry.device(&format!("nvidia.com/gpu={name}")).unwrap()).unwrap();
    }
    let devices = &edits.devices;
    let paths: Vec<_> = devices.nodes.iter().map(|node| node.path.to_str().unwrap()).collect();
    assert_eq!(paths, ["/dev/nvidiactl", "/dev/nvidia1", "/dev/nvidia0"]);
    assert_eq!(devices.nodes[1].number, fs::metadata("/dev/zero").unwrap().rdev());
    assert_eq!(devices.nodes[2].access, runtime::DeviceAccess::Read);
    let links: Vec<_> = devices.links.iter().map(|link| link.path.to_str().unwrap()).collect();
    assert_eq!(links, ["/lib/b", "/dev/by-path/0:1"]);
    assert_eq!(devices.library_dirs, Some(vec!["/usr/lib".into()]));
    assert!(devices.mounts.len() == 1 && devices.mounts[0].read_only);
    assert_eq!(edits.env["NVIDIA_VISIBLE_DEVICES"], "void");
}

#[test]
fn missing_files_are_reported() {
    let stale = registry(&[("a.yaml", &NVIDIA.replace("/etc/passwd", "/gone/libcuda.so.9"))]);
    let error = Edits::default().add_device(stale.device("nvidia.com/gpu=0").unwrap()).unwrap_err();
    let end = "a.yaml names /gone/libcuda.so.9, which is missing; after a driver upgrade run nvidia-ctk cdi generate";
    assert!(error.to_string().ends_with(end), "{error}");
    for (path, why) in [("/dev/gone", "is missing"), ("/etc/passwd", "not a device node")] {
        let error = Edits::default().add_path(Path::new(path), Path::new("/dev/a"), "rw").unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}
