//! Tests plans against expected text, and which parts of a spec have an effect.
use std::path::Path;

use expect_test::{Expect, expect};

use super::*;
use crate::isolators::filesystem::protected;
use crate::spec::{ContainerId, ContainerKind, Network, Rootfs, SandboxMount};

fn spec() -> ContainerSpec {
    let mut spec = ContainerSpec::new(ContainerId::new("c1").unwrap(), vec!["sh".into()]);
    spec.rootfs = Rootfs::Directory("/srv/rootfs".into());
    spec.sandbox = Some(SandboxMount { source: "/srv/sandbox".into(), target: "/mnt/mesos/sandbox".into() });
    spec.hostname = Some("box".into());
    spec.env = vec![("A".into(), "b".into())];
    spec
}

fn planned(spec: &ContainerSpec) -> Spec {
    let identity = ExecUser { uid: 33, gid: 34, groups: vec![34, 77], home: "/var/www".into() };
    oci_spec(spec, &identity).unwrap()
}

/// Compares the parts that the init reads, with sets in order.
fn check(spec: &ContainerSpec, want: Expect) {
    let mut value = serde_json::to_value(planned(spec)).unwrap();
    if let Some(sets) = value["process"]["capabilities"].as_object_mut() {
        for set in sets.values_mut().filter_map(serde_json::Value::as_array_mut) {
            set.sort_by_key(ToString::to_string);
        }
    }
    let mut text = String::new();
    for (name, value) in value["process"].as_object().into_iter().flatten() {
        text.push_str(&format!("{name}: {value}\n"));
    }
    want.assert_eq(&text);
}

#[test]
fn plan_with_full_isolation_matches_the_snapshot() {
    check(
        &spec(),
        expect![[r#"
            args: ["sh"]
            capabilities: {"ambient":[],"bounding":["CAP_AUDIT_WRITE","CAP_CHOWN","CAP_DAC_OVERRIDE","CAP_FOWNER","CAP_FSETID","CAP_KILL","CAP_NET_BIND_SERVICE","CAP_SETFCAP","CAP_SETGID","CAP_SETPCAP","CAP_SETUID","CAP_SYS_CHROOT"],"effective":["CAP_AUDIT_WRITE","CAP_CHOWN","CAP_DAC_OVERRIDE","CAP_FOWNER","CAP_FSETID","CAP_KILL","CAP_NET_BIND_SERVICE","CAP_SETFCAP","CAP_SETGID","CAP_SETPCAP","CAP_SETUID","CAP_SYS_CHROOT"],"inheritable":[],"permitted":["CAP_AUDIT_WRITE","CAP_CHOWN","CAP_DAC_OVERRIDE","CAP_FOWNER","CAP_FSETID","CAP_KILL","CAP_NET_BIND_SERVICE","CAP_SETFCAP","CAP_SETGID","CAP_SETPCAP","CAP_SETUID","CAP_SYS_CHROOT"]}
            cwd: "/"
            env: ["HOME=/"]
            noNewPrivileges: true
            terminal: false
            user: {"gid":34,"uid":33,"umask":18}
        "#]],
    );
}

#[test]
fn plan_without_isolation_matches_the_snapshot() {
    let mut spec = spec();
    spec.isolation = crate::spec::Isolation {
        controllers: [].into(),
        pid: false,
        ipc: false,
        uts: false,
        cgroup: false,
        network: Network::Host,
        seccomp: false,
        socketcall: false,
        capabilities: false,
        no_new_privileges: false,
    };
    spec.rootfs = Rootfs::Host;
    check(
        &spec,
        expect![[r#"
            args: ["sh"]
            capabilities: null
            cwd: "/"
            env: ["HOME=/"]
            noNewPrivileges: false
            terminal: false
            user: {"gid":34,"uid":33,"umask":18}
        "#]],
    );
}

#[test]
fn plan_does_not_rely_on_libcontainer_defaults() {
    let oci = planned(&spec());
    let (process, linux) = (oci.process().as_ref().unwrap(), oci.linux().as_ref().unwrap());
    assert!(linux.namespaces().is_none() && linux.seccomp().is_none() && oci.hooks().is_none());
    // Otherwise libcontainer calls the C library, which loads modules of the image for the lookup.
    assert!(process.env().as_ref().unwrap().iter().any(|entry| entry.starts_with("HOME=/")));
    let empty = |set: &Option<_>| set.as_ref().is_some_and(std::collections::HashSet::is_empty);
    let capabilities = process.capabilities().as_ref().unwrap();
    assert!(empty(capabilities.inheritable()) && empty(capabilities.ambient()));
}

#[test]
fn initial_capabilities_are_kept_for_every_user() {
    let mut spec = spec();
    let chown: crate::spec::Capability = "CHOWN".parse().unwrap();
    spec.effective = Some([chown].into());
    let oci = planned(&spec);
    let all = oci.process().as_ref().unwrap().capabilities().clone().unwrap();
    assert_eq!(all.bounding().as_ref().unwrap().len(), 12);
    for set in [all.permitted(), all.effective(), all.inheritable(), all.ambient()] {
        let names: Vec<String> = set.as_ref().unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(names, ["CHOWN"]);
    }
    spec.effective = Some(["NET_RAW".parse().unwrap()].into());
    assert!(super::check(&spec).unwrap_err().message.contains("CAP_NET_RAW"));
}

#[test]
fn a_privileged_command_sees_the_host_unchanged() {
    let mut spec = spec();
    spec.make_privileged();
    assert!(super::check(&spec).is_ok());
    let oci = planned(&spec);
    let process = oci.process().as_ref().unwrap();
    assert!(process.capabilities().is_none() && process.no_new_privileges() == Some(false));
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
        super::check(&spec).map_err(|failure| failure.message)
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
