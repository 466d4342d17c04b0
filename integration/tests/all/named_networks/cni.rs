//! Networks of Debian's CNI plugins: with the plugin that maps ports, and with that of Mesos.

use std::fs;

use integration::client::get_index;
use integration::task::{shell, task};
use integration::{Cluster, Network, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

use crate::container_networks::with_port;

/// The directory of Debian's package containernetworking-plugins.
const PLUGINS: &str = "/usr/lib/cni";

#[test]
#[ignore = "needs root"]
fn plugins_connect_containers_and_release_their_addresses() {
    needs!("ip", "nft", "nsenter", "unshare", "/usr/lib/cni/bridge");
    let network = Network::with_hosts(2);
    let (here, outside) = (network.host(0), network.host(1));
    let mut cluster = Cluster::empty(Options::default());
    let (configuration, leases) = (cluster.path("cni"), cluster.path("leases"));
    let bridge = |device: &str, subnet: &str| {
        json!({
            "type": "bridge", "bridge": device, "isGateway": true, "ipMasq": true,
            "ipam": {
                "type": "host-local", "dataDir": leases, "subnet": subnet, "routes": [{"dst": "0.0.0.0/0"}],
            },
        })
    };
    let port_mapper = json!({"type": "portmap", "capabilities": {"portMappings": true}});
    let networks = [
        json!({"cniVersion": "1.0.0", "name": "chained", "plugins": [bridge("cni0", "10.22.0.0/24"), port_mapper]}),
        json!({
            "name": "mapped", "type": "mesos-cni-port-mapper", "excludeDevices": ["cni1"], "chain": "MESOS",
            "delegate": bridge("cni1", "10.23.0.0/24"),
        }),
    ];
    fs::create_dir(&configuration).or_fail("a directory for the configuration");
    for network in &networks {
        let file = configuration.join(format!("{}.conf", network["name"].as_str().or_fail("a name")));
        fs::write(&file, network.to_string()).or_fail(file.display());
    }
    let flags = [("plugins", PLUGINS.into()), ("config", configuration)];
    cluster.options().agent =
        flags.map(|(name, directory)| format!("--network_cni_{name}_dir={}", directory.display())).to_vec();
    cluster.start_master();
    cluster.start_agent();
    eventually("the master knows the networks of the agent", || {
        (cluster.state("/networks")["cni"] == json!(["chained", "mapped"])).then_some(())
    });

    let mut scheduler = cluster.scheduler();
    for (id, subnet, port) in [("chained", "10.22.0.", 31_000), ("mapped", "10.23.0.", 31_001)] {
        scheduler.start(|offer| {
            let mut server =
                task(id, offer, shell(&format!("echo {id} >index.html; exec busybox httpd -f -p 80")));
            let ports = json!([{"host_port": port, "container_port": 80, "protocol": "tcp"}]);
            server["container"] =
                json!({"type": "MESOS", "network_infos": [{"name": id, "port_mappings": ports}]});
            with_port(server, port)
        });
        let running = scheduler.wait_for_running(id);
        let interface: &Value = &running["container_status"]["network_infos"][0];
        let address = interface["ip_addresses"][0]["ip_address"].as_str().or_fail("an address");
        assert!(interface["name"] == id && address.starts_with(subnet), "{running}");
        let at = here.socket(port);
        assert_eq!(eventually(format!("{at} answers"), || outside.run(|| get_index(at))), id);

        let lease = leases.join(id).join(address);
        assert!(lease.exists(), "{}", lease.display());
        scheduler.kill(id);
        scheduler.wait_for_end(id);
        eventually("the address is free", || (!lease.exists()).then_some(()));
        assert_eq!(outside.run(|| get_index(at)), None);
    }
}
