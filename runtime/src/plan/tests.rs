//! Tests plans against expected text, and which parts of a spec have an effect.
use std::path::Path;

use ::oci_spec::runtime::Spec;
use expect_test::expect;

use super::*;
use crate::isolators::capabilities;
use crate::isolators::filesystem::protected;
use crate::spec::{ContainerId, ContainerKind, ContainerSpec, Network, Rootfs, SandboxMount};

fn spec() -> ContainerSpec {
    let mut spec = ContainerSpec::new(ContainerId::new("c1").unwrap(), vec!["sh".into()]);
    spec.rootfs = Rootfs::Directory("/srv/rootfs".into());
    spec.sandbox = Some(SandboxMount { source: "/srv/sandbox".into(), target: "/mnt/mesos/sandbox".into() });
    spec.hostname = Some("box".into());
    spec.env = vec![("A".into(), "b".into())];
    spec
}

fn planned(spec: &ContainerSpec) -> Spec {
    oci_spec(spec, Path::new("/run/tepui"), Vec::new(), Vec::new(), None)
}

#[test]
fn plan_matches_the_snapshot() {
    let mut oci = planned(&spec());
    oci.set_mounts(None);
    expect![[r#"{"ociVersion":"1.0.2-dev","root":{"path":"/rootfs","readonly":false},"process":{"terminal":false,"user":{"uid":0,"gid":0},"args":["sh"],"env":["HOME=/"],"cwd":"/"},"linux":{"cgroupsPath":"/","namespaces":[{"type":"mount"},{"type":"pid"}],"devices":[],"maskedPaths":["/proc/acpi","/proc/asound","/proc/interrupts","/proc/kcore","/proc/keys","/proc/key-users","/proc/latency_stats","/proc/sched_debug","/proc/scsi","/proc/timer_list","/proc/timer_stats","/sys/devices/virtual/powercap","/sys/firmware"],"readonlyPaths":["/proc/bus","/proc/fs","/proc/irq","/proc/sys","/proc/sysrq-trigger"]}}"#]].assert_eq(&serde_json::to_string(&oci).unwrap());
}

#[test]
fn only_the_mount_namespace_is_not_optional() {
    let mut spec = spec();
    spec.isolation.pid = false;
    let oci = serde_json::to_value(planned(&spec)).unwrap();
    assert_eq!(oci["linux"]["namespaces"], serde_json::json!([{ "type": "mount" }]));
}

#[test]
fn plan_does_not_rely_on_libcontainer_defaults() {
    let oci = planned(&spec());
    let (process, linux) = (oci.process().as_ref().unwrap(), oci.linux().as_ref().unwrap());
    assert!(linux.resources().is_none() && linux.seccomp().is_none() && oci.hooks().is_none());
    // Otherwise libcontainer calls the C library, which loads modules of the image for the lookup.
    assert!(process.env().as_ref().unwrap().iter().any(|entry| entry.starts_with("HOME=/")));
    let empty = |set: &Option<_>| set.as_ref().is_some_and(std::collections::HashSet::is_empty);
    let capabilities = capabilities::sets(&spec()).unwrap().unwrap();
    assert!(empty(capabilities.inheritable()) && empty(capabilities.ambient()));
}

#[test]
fn sysctls_are_checked_in_both_spellings() {
    for name in ["net/ipv4/conf/eth0.1/forwarding", "net.ipv4.conf.eth0/1.forwarding"] {
        assert_eq!(sysctl_path(name), "net/ipv4/conf/eth0.1/forwarding");
    }

    let mut spec = spec();
    spec.isolation.network = Network::None;
    for (name, is_allowed) in [
        ("net/core/somaxconn", true),
        ("kernel/shmmax", true),
        ("kernel/core_pattern", false),
        ("net/../kernel/core_pattern", false),
        ("net.//.kernel.core_pattern", false),
        ("/kernel/core_pattern", false),
    ] {
        spec.sysctls = [(name.to_owned(), "1".to_owned())].into();
        assert_eq!(check(&spec).is_ok(), is_allowed, "{name}");
    }
}

#[test]
fn initial_capabilities_are_kept_for_every_user() {
    let mut spec = spec();
    let chown: crate::spec::Capability = "CHOWN".parse().unwrap();
    spec.effective = Some([chown].into());
    let all = capabilities::sets(&spec).unwrap().unwrap();
    assert_eq!(all.bounding().as_ref().unwrap().len(), 12);
    for set in [all.permitted(), all.effective(), all.inheritable(), all.ambient()] {
        let names: Vec<String> = set.as_ref().unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(names, ["CHOWN"]);
    }
    spec.effective = Some(["NET_RAW".parse().unwrap()].into());
    assert!(check(&spec).unwrap_err().message.contains("CAP_NET_RAW"));
}

#[test]
fn a_privileged_command_sees_the_host_unchanged() {
    let mut spec = spec();
    spec.make_privileged();
    assert!(check(&spec).is_ok());
    assert!(capabilities::sets(&spec).unwrap().is_none() && !spec.isolation.no_new_privileges);
    assert!(!spec.isolation.seccomp);
    assert_eq!(protected(&spec, Path::new("/run/tepui")), (Vec::new(), Vec::new()));
}

fn shown(given: &[(&str, &str)], has_terminal: bool) -> Vec<String> {
    let identity = ExecUser { home: "/var/www".into(), ..ExecUser::default() };
    let given = given.iter().map(|(name, value)| variable(name, value)).collect();
    let all = environment(given, &identity, has_terminal);
    all.iter().map(|entry| String::from_utf8_lossy(entry).into_owned()).collect()
}

#[test]
fn the_environment_has_a_path_and_a_home() {
    let given = [("A", "b"), ("HOME", ""), ("PATH", "/bin")];
    assert_eq!(shown(&given, false), ["A=b", "PATH=/bin", "HOME=/var/www"]);
    assert_eq!(shown(&given, true), ["A=b", "PATH=/bin", "HOME=/var/www", "TERM=xterm"]);
    assert_eq!(shown(&[("TERM", "vt100"), ("HOME", "/")], true)[..2], ["TERM=vt100", "HOME=/"]);
}

#[test]
fn requested_variables_override_those_of_the_container() {
    let container_variables = [("PATH", "/bin"), ("HOME", "/root"), ("HOMEPAGE", "x")];
    let over = [("HOME", "/srv"), ("NEW", "a=b"), ("NEW", "c")];
    let all = [container_variables.as_slice(), over.as_slice()].concat();
    assert_eq!(shown(&all, false), ["PATH=/bin", "HOMEPAGE=x", "HOME=/srv", "NEW=c"]);
}

#[test]
fn a_container_without_a_command_has_nothing_to_run() {
    let refused = |change: fn(&mut ContainerSpec)| {
        let mut spec = spec();
        (spec.kind, spec.argv) = (ContainerKind::Shared, Vec::new());
        change(&mut spec);
        check(&spec).map_err(|failure| failure.message)
    };
    assert_eq!(refused(|_| {}), Ok(()));
    let changes: [fn(&mut ContainerSpec); 3] = [
        |spec| spec.argv = vec!["sh".into()],
        |spec| spec.program = Some("/bin/sh".into()),
        |spec| spec.own_init = true,
    ];
    for change in changes {
        assert!(refused(change).unwrap_err().contains("without a command"));
    }
    assert!(refused(|spec| spec.kind = ContainerKind::Command).unwrap_err().contains("empty"));
}

/// K15: of an image's configuration only command, environment, directory and user are used.
#[test]
fn k15_plans_have_no_labels_annotations_or_hooks() {
    let plain = spec();
    let mut value = serde_json::to_value(&plain).unwrap();
    for name in ["labels", "annotations", "hooks", "devices", "mounts", "privileged", "sysctl", "cdi"] {
        value[name] =
            serde_json::json!({ "io.kubernetes.cri-o.userns-mode": "host", "run.oci.handler": "/bin/sh" });
    }
    let dressed: ContainerSpec = serde_json::from_value(value).unwrap();
    assert_eq!(dressed, plain);
    let plain_plan = planned(&plain);
    assert_eq!(plain_plan, planned(&dressed));
    assert!(plain_plan.annotations().is_none() && plain_plan.hooks().is_none());
}
