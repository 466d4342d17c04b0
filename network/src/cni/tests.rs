//! Tests with shell scripts as plugins, which write down their calls, and with files as network namespaces.

use std::fs;
use std::process::Command;
use std::time::SystemTime;

use tempfile::TempDir;

use super::*;
use crate::ports::Protocol;

/// Start of every plugin: appends the command, the plugin's name, the environment and the configuration to `calls`.
const LOG_CALL: &str = r#"#!/bin/sh
request=$(cat)
namespace=$(cat "$CNI_NETNS" 2>/dev/null || echo gone)
printf '%s\n' "$CNI_COMMAND ${0##*/} $CNI_CONTAINERID $CNI_IFNAME $namespace $request" >>"${0%/*}/../calls"
"#;

/// Answers VERSION.
const VERSIONS: &str = r#"[ "$CNI_COMMAND" = VERSION ] && echo '{"cniVersion": "1.0.0",
    "supportedVersions": ["0.3.0", "0.3.1", "0.4.0", "1.0.0"]}' && exit
"#;
const OLD_RESULT: &str =
    r#"echo '{"ip4": {"ip": "10.0.0.2/24", "gateway": "10.0.0.1"}, "dns": {"nameservers": ["10.0.0.1"]}}'"#;
const RESULT: &str = r#"echo '{"ips": [{"address": "10.0.0.2/24"}], "from": "'${0##*/}'"}'"#;

const PORT: PortMapping = PortMapping { protocol: Protocol::Tcp, host_port: 31_000, container_port: 80 };

fn c1() -> ContainerId {
    ContainerId::new("c1")
}

/// The directories of a host.
struct Host(TempDir);

impl Host {
    fn new() -> Host {
        let dir = tempfile::tempdir().unwrap();
        for directory in ["plugins", "config", "run", "work"] {
            fs::create_dir(dir.path().join(directory)).unwrap();
        }
        fs::write(dir.path().join("namespace"), "open").unwrap();
        Host(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a plugin, whose script ends with `answer`. A shell writes the file: the kernel doesn't run a program
    /// that is open for writing anywhere, and a process that another test starts inherits our descriptors for a moment.
    fn plugin(&self, name: &str, answer: &str) {
        let write = r#"printf '%s' "$1" >"$2" && chmod 755 "$2""#;
        let script = format!("{LOG_CALL}{answer}\n");
        let path = self.path("plugins").join(name);
        let written = Command::new("sh").args(["-c", write, "sh", &script]).arg(path).status();
        assert!(written.unwrap().success());
    }

    fn config(&self, text: &str) {
        fs::write(self.path("config/web.conf"), text).unwrap();
    }

    fn settings(&self, persists: bool) -> CniSettings {
        let plugins = vec![self.path("missing"), self.path("plugins")];
        CniSettings { plugins, config_dir: self.path("config"), persists }
    }

    /// The networks as an agent sees them that was just started.
    fn networks(&self) -> CniNetworks {
        CniNetworks::new(&self.settings(false), &self.path("run"), &self.path("work")).unwrap()
    }

    fn connect(&self, networks: &CniNetworks, interface: &str) -> Result<CniConnection, String> {
        let info = v1::NetworkInfo { name: Some("web".to_owned()), ..Default::default() };
        networks
            .connect(&c1(), &self.path("namespace"), interface, &info, &[PORT])
            .map_err(|error| model::error_chain(&error))
    }

    /// The calls since the last time: each one's environment and configuration.
    fn calls(&self) -> Vec<(String, Value)> {
        let text = fs::read_to_string(self.path("calls")).unwrap_or_default();
        let _ = fs::remove_file(self.path("calls"));
        let calls = text.lines().map(|line| line.split_at(line.find('{').unwrap()));
        calls
            .map(|(call, request)| (call.trim().to_owned(), serde_json::from_str(request).unwrap()))
            .collect()
    }

    fn call_names(&self) -> Vec<String> {
        self.calls().into_iter().map(|(call, _)| call).collect()
    }
}

#[test]
fn leftovers_of_a_stopped_agent_are_released_and_other_files_stay() {
    let host = Host::new();
    host.config(r#"{"name": "web", "type": "bridge"}"#);
    host.plugin("bridge", OLD_RESULT);
    host.connect(&host.networks(), "eth0").unwrap();
    assert_eq!(host.call_names(), ["ADD bridge c1 eth0 open"]);
    fs::remove_dir_all(host.path("config")).unwrap();
    fs::create_dir(host.path("work/cni/networks")).unwrap();

    assert!(CniLeftovers::new(vec![host.path("missing")]).release(&host.path("work")).is_err());
    let leftovers = CniLeftovers::new(vec![host.path("plugins")]);
    assert!(leftovers.release(&host.path("work")).unwrap());
    assert_eq!(host.call_names(), ["DEL bridge c1 eth0 gone"]);
    assert!(!host.path("work/cni/c1").exists() && host.path("work/cni/networks").exists());
    assert!(leftovers.release(&host.path("run")).unwrap());
    assert!(!host.path("run/cni").exists() && !leftovers.release(&host.path("run")).unwrap());
}

#[test]
fn a_container_is_connected_and_disconnected() {
    let host = Host::new();
    host.config(r#"{"name": "web", "type": "bridge", "bridge": "b0"}"#);
    // Its record is there before ADD.
    let script = format!(r#"test -f "${{0%/*}}/../run/cni/c1/interfaces.json" || exit 9; {OLD_RESULT}"#);
    host.plugin("bridge", &script);
    let networks = host.networks();
    let connection = host.connect(&networks, "eth0").unwrap();
    let expected = CniConnection {
        network: "web".to_owned(),
        interface: "eth0".to_owned(),
        addresses: vec![[10, 0, 0, 2].into()],
        gateway: Some([10, 0, 0, 1].into()),
        resolv_conf: "nameserver 10.0.0.1\n".to_owned(),
        unmapped: vec![PORT],
    };
    assert_eq!(connection, expected);
    host.connect(&networks, "eth1").unwrap();
    // Changes of the file don't matter for DEL.
    host.config("{}");
    assert_eq!(networks.containers(), [c1()]);
    let interfaces: Vec<String> =
        networks.interfaces(&c1()).into_iter().map(|connection| connection.interface).collect();
    assert_eq!(interfaces, ["eth0", "eth1"]);
    networks.disconnect(&c1()).unwrap();

    let calls = host.calls();
    let names: Vec<&str> = calls.iter().map(|(call, _)| call.as_str()).collect();
    let expected = [
        "ADD bridge c1 eth0 open",
        "ADD bridge c1 eth1 open",
        "DEL bridge c1 eth1 open",
        "DEL bridge c1 eth0 open",
    ];
    assert_eq!(names, expected);
    let args = json!({"org.apache.mesos": {"network_info": {"name": "web"}}});
    for (_, request) in &calls {
        assert_eq!(*request, json!({"name": "web", "type": "bridge", "bridge": "b0", "args": args}));
    }
    assert!(networks.containers().is_empty() && networks.interfaces(&c1()).is_empty());
    assert!(!host.path("run/cni").exists() && !host.path("work/cni").exists());
    networks.disconnect(&c1()).unwrap();
    assert!(host.calls().is_empty());
}

#[test]
fn chained_plugins_get_the_previous_result() {
    let host = Host::new();
    host.config(
        r#"{"cniVersion": "1.1.0", "name": "web", "plugins": [{"type": "bridge"},
            {"type": "portmap", "capabilities": {"portMappings": true}}]}"#,
    );
    host.plugin("bridge", &format!("{VERSIONS}{RESULT}"));
    host.plugin("portmap", &format!("{VERSIONS}{RESULT}"));
    let networks = host.networks();
    assert_eq!(host.connect(&networks, "eth0").unwrap().unmapped, []);
    networks.disconnect(&c1()).unwrap();
    let calls = host.calls();
    let names: Vec<&str> = calls.iter().filter_map(|(call, _)| call.split(" c1").next()).collect();
    let versions = ["VERSION bridge none none gone", "VERSION portmap none none gone"];
    assert_eq!(names[..2], versions);
    assert_eq!(names[2..], ["ADD bridge", "ADD portmap", "DEL portmap", "DEL bridge"]);
    let before = |call: usize| calls[call].1["prevResult"]["from"].as_str();
    assert_eq!([2, 3, 4, 5].map(before), [None, Some("bridge"), Some("portmap"), Some("portmap")]);
    assert!(calls[2..].iter().all(|(_, request)| request["cniVersion"] == "1.0.0"));
    let port = json!({"portMappings": [{"hostPort": 31_000, "containerPort": 80, "protocol": "tcp"}]});
    assert_eq!((&calls[3].1["runtimeConfig"], &calls[4].1["runtimeConfig"]), (&port, &port));
}

#[test]
fn a_version_is_chosen_that_all_plugins_support() {
    let host = Host::new();
    let configure = |version: &str| {
        host.config(&format!(
            r#"{{{version} "name": "web", "plugins": [{{"type": "one"}}, {{"type": "other"}}]}}"#
        ));
    };
    let other = r#"[ "$CNI_COMMAND" = VERSION ] && echo '{"supportedVersions": ["0.3.0", "0.3.1"]}' && exit"#;
    host.plugin("one", &format!("{VERSIONS}{RESULT}"));
    host.plugin("other", &format!("{other}\n{RESULT}"));
    let networks = host.networks();
    for (configured, expected) in [
        (r#""cniVersion": "0.3.0","#, "0.3.0"),
        (r#""cniVersion": "0.4.0","#, "0.3.1"),
        (r#""cniVersion": "2.0.0","#, "0.3.1"),
        (r#""cniVersions": ["0.3.0", "1.0.0"],"#, "0.3.0"),
        (r#""cniVersion": "0.3.0", "cniVersions": ["0.3.1", "0.4.0"],"#, "0.3.1"),
        ("", "0.3.1"),
    ] {
        configure(configured);
        host.connect(&networks, "eth0").unwrap();
        networks.disconnect(&c1()).unwrap();
        let mut calls = host.calls();
        calls.retain(|(call, _)| !call.starts_with("VERSION"));
        assert!(
            calls.iter().all(|(_, request)| request["cniVersion"] == expected),
            "{configured}: {calls:?}"
        );
        // Before 0.4.0 DEL gets no result.
        assert_eq!(calls.last().unwrap().1.get("prevResult"), None);
    }
    // VERSION runs once, and again for a changed program.
    host.connect(&networks, "eth0").unwrap();
    assert_eq!(host.call_names(), ["ADD one c1 eth0 open", "ADD other c1 eth0 open"]);
    host.plugin("other", &other.replace("0.3.", "9.0."));
    let program = File::open(host.path("plugins/other")).unwrap();
    program.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1)).unwrap();
    let why = host.connect(&networks, "eth1").unwrap_err();
    assert!(why.contains("no common version"), "{why}");
    assert_eq!(host.call_names(), ["VERSION other none none gone"]);
}

#[test]
fn a_failed_plugin_is_named_with_its_reason() {
    let host = Host::new();
    host.config(r#"{"name": "web", "type": "bridge"}"#);
    let networks = host.networks();
    let start = "This agent can't connect the task to the network 'web': ";
    let why = host.connect(&networks, "eth0").unwrap_err();
    assert!(why.starts_with(start) && why.contains("no CNI plugin 'bridge' in "), "{why}");
    assert!(networks.containers().is_empty());
    for (script, expected) in [
        (
            r#"printf '%s' '{"code": 11, "msg": "no addresses left", "details": "10.0.0.0/24\nis full"}'; exit 1"#,
            "the CNI plugin 'bridge' failed: no addresses left; 10.0.0.0/24; is full (code 11)",
        ),
        (
            "echo half a result; echo iptables: not found >&2; exit 127",
            "the CNI plugin 'bridge' failed: half a result; iptables: not found (exit status: 127)",
        ),
        ("exit 2", "the CNI plugin 'bridge' failed: exit status: 2"),
        ("echo '[1,'", "the CNI plugin 'bridge' returned no result, but '[1,'"),
        (r#"echo '{"ip4": {"ip": "x"}}'"#, r#"its CNI plugins returned "x" instead of an address"#),
    ] {
        host.plugin("bridge", script);
        assert_eq!(host.connect(&networks, "eth0"), Err(format!("{start}{expected}")));
        // ADD may have reserved an address.
        assert_eq!(networks.containers(), [c1()]);
        assert!(networks.interfaces(&c1()).is_empty());
        host.plugin("bridge", "");
        host.calls();
        networks.disconnect(&c1()).unwrap();
        assert_eq!(host.call_names(), ["DEL bridge c1 eth0 open"]);
    }
}

#[test]
fn failed_cni_del_is_retried() {
    let host = Host::new();
    host.config(r#"{"name": "web", "plugins": [{"type": "bridge"}, {"type": "portmap"}]}"#);
    host.plugin("bridge", RESULT);
    let fail_for_eth0 = r#"[ "$CNI_COMMAND $CNI_IFNAME" = "DEL eth0" ] && echo busy >&2 && exit 1"#;
    host.plugin("portmap", &format!("{fail_for_eth0}\n{RESULT}"));
    let networks = host.networks();
    host.connect(&networks, "eth0").unwrap();
    host.connect(&networks, "eth1").unwrap();
    host.calls();
    let why = networks.disconnect(&c1()).unwrap_err().to_string();
    assert!(why.contains("'web'") && why.contains("'portmap' failed: busy"), "{why}");
    let expected = ["DEL portmap c1 eth1 open", "DEL bridge c1 eth1 open", "DEL portmap c1 eth0 open"];
    assert_eq!(host.call_names(), expected);
    let left: Vec<String> =
        networks.interfaces(&c1()).into_iter().map(|connection| connection.interface).collect();
    assert_eq!(left, ["eth0"]);
    networks.clean_up();
    assert_eq!(host.call_names(), ["DEL portmap c1 eth0 open"]);
    let why = host.connect(&networks, "eth0").unwrap_err();
    assert!(why.contains("an earlier container had the same id"), "{why}");
    host.calls();
    host.plugin("portmap", "");
    for expected in [&["DEL portmap c1 eth0 open", "DEL bridge c1 eth0 open"][..], &[]] {
        networks.clean_up();
        assert_eq!(host.call_names(), expected);
    }
    assert!(networks.containers().is_empty());
}

#[test]
fn cni_gc_lists_the_attachments_in_use() {
    let host = Host::new();
    let versions = VERSIONS.replace(r#""0.4.0""#, r#""1.1.0""#);
    host.plugin("one", &format!("{versions}[ $CNI_COMMAND = GC ] && exit 1\n{RESULT}"));
    host.plugin("other", &format!("{versions}{RESULT}"));
    let configure = |settings: &str| {
        host.config(&format!(
            r#"{{{settings}, "name": "web", "plugins": [{{"type": "one"}}, {{"type": "other"}}]}}"#
        ));
    };
    let collect = |networks: &CniNetworks| {
        networks.clean_up();
        let calls = host.calls().into_iter().filter(|(call, _)| call.starts_with("GC"));
        calls.map(|(_, request)| request).collect::<Vec<_>>()
    };
    for settings in [r#""cniVersion": "1.0.0""#, r#""cniVersion": "1.1.0", "disableGC": true"#] {
        configure(settings);
        assert!(collect(&host.networks()).is_empty(), "{settings}");
    }
    configure(r#""cniVersions": ["1.0.0", "1.1.0"]"#);
    let networks = host.networks();
    host.connect(&networks, "eth0").unwrap();
    let expected = ["one", "other"].map(|plugin| {
        json!({"cniVersion": "1.1.0", "name": "web", "type": plugin,
            "cni.dev/valid-attachments": [{"containerID": "c1", "ifname": "eth0"}]})
    });
    assert_eq!(collect(&networks), expected);
    assert!(collect(&networks).is_empty(), "it isn't due yet");
    fs::create_dir(host.path("run/cni/unreadable")).unwrap();
    assert!(collect(&host.networks()).is_empty());
}

#[test]
fn attachments_survive_an_agent_restart_but_not_a_reboot() {
    let host = Host::new();
    host.config(r#"{"name": "web", "type": "bridge"}"#);
    host.plugin("bridge", OLD_RESULT);
    host.connect(&host.networks(), "eth0").unwrap();
    let restarted = host.networks();
    assert_eq!(restarted.interfaces(&c1()).len(), 1);
    restarted.resume(&c1(), &host.path("namespace")).unwrap();
    restarted.resume(&ContainerId::new("c2"), &host.path("missing")).unwrap();
    restarted.disconnect(&c1()).unwrap();
    assert_eq!(host.call_names(), ["ADD bridge c1 eth0 open", "DEL bridge c1 eth0 open"]);

    // A reboot empties the runtime directory, and an operator the work directory.
    for lost in ["run", "work"] {
        host.connect(&host.networks(), "eth0").unwrap();
        fs::remove_dir_all(host.path(lost)).unwrap();
        let restarted = host.networks();
        assert_eq!(restarted.containers(), [c1()]);
        restarted.disconnect(&c1()).unwrap();
        assert_eq!(host.call_names(), ["ADD bridge c1 eth0 open", "DEL bridge c1 eth0 gone"]);
        assert!(host.networks().containers().is_empty());
    }
}

#[test]
fn persistent_records_are_in_the_work_directory_only() {
    let host = Host::new();
    host.config(r#"{"name": "web", "type": "bridge"}"#);
    host.plugin("bridge", OLD_RESULT);
    let networks = CniNetworks::new(&host.settings(true), &host.path("run"), &host.path("work")).unwrap();
    host.connect(&networks, "eth0").unwrap();
    assert!(host.path("work/cni/c1").exists() && !host.path("run/cni").exists());
    networks.disconnect(&c1()).unwrap();
    assert!(!host.path("work/cni").exists());
}

#[test]
fn cni_config_files_are_reloaded() {
    let host = Host::new();
    let networks = host.networks();
    assert!(networks.names().is_empty());
    let why = host.connect(&networks, "eth0").unwrap_err();
    assert!(why.contains("available networks: none"), "{why}");
    host.config(r#"{"name": "db", "type": "bridge"}"#);
    fs::write(host.path("config/broken"), "// none yet").unwrap();
    assert_eq!(networks.names(), ["db"]);
    let why = host.connect(&networks, "eth0").unwrap_err();
    assert!(
        why.contains("available networks: db; the CNI configuration ") && why.contains("remove the comment"),
        "{why}"
    );
    fs::remove_dir_all(host.path("config")).unwrap();
    assert!(networks.names().is_empty());
    let settings = host.settings(false);
    let why = CniNetworks::new(&settings, &host.path("run"), &host.path("work")).err().unwrap().to_string();
    assert!(why.contains("--network_cni_config_dir"), "{why}");
}

#[test]
fn ids_have_only_characters_that_plugins_accept() {
    for (id, expected) in
        [("b9d3a1c2-11.x_y", "b9d3a1c2-11.x_y"), ("a b", "x612062"), ("-a", "x2d61"), ("é", "xc3a9")]
    {
        assert_eq!(plugin_id(&id.into()), expected);
    }
}
