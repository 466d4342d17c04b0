//! Tests of containers whose network namespace their caller has prepared.
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use runtime::{AttachedNetwork, Network, NetworkNamespace};

use crate::namespaces::{IDS, mapping_world};
use crate::world::eventually;

pub fn attached(namespace: &NetworkNamespace) -> Network {
    Network::Attached(AttachedNetwork {
        namespace: Some(namespace.path()),
        addresses: vec![[10, 0, 0, 2].into()],
        resolv_conf: "nameserver 192.0.2.53\n".to_owned(),
        plugin: None,
    })
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_container_joins_the_namespace_that_its_caller_has_prepared() {
    let world = mapping_world();
    for (id, users) in [("plain", None), ("users", Some(IDS))] {
        let namespace = NetworkNamespace::create().unwrap();
        let add = ["link", "add", "name", "lan1", "type", "veth", "peer", "name", "lan2"];
        let added = namespace.run(|| Command::new("ip").args(add).status()).unwrap();
        assert!(added.unwrap().success());
        let script = "ls /sys/class/net; cat /etc/resolv.conf; grep web /etc/hosts; exec sleep 1000";
        let mut spec = world.script(id, script);
        spec.hostname = Some("web".into());
        spec.user_namespace = users;
        spec.isolation.network = attached(&namespace);
        let keeper = world.start(&spec);
        let wanted = "lan1\nlan2\nlo\nnameserver 192.0.2.53\n10.0.0.2\tweb\n";
        eventually("the output is complete", || world.stdout(id).len() >= wanted.len());
        assert_eq!(world.stdout(id), wanted);
        let found = world.runtime.network_namespace(&spec.id).unwrap();
        let number = |namespace: &NetworkNamespace| fs::metadata(namespace.path()).unwrap().ino();
        assert_eq!(number(&found), number(&namespace));
        world.kill(keeper, Some(0));
        assert!(world.runtime.network_namespace(&spec.id).is_err());
    }
    let mut spec = world.spec("gone", &["true"]);
    let gone = NetworkNamespace::create().unwrap();
    spec.isolation.network = attached(&gone);
    drop(gone);
    let failure = world.refused(&spec);
    assert!(failure.message.starts_with("can't join the network namespace /proc/"), "{failure}");
}
