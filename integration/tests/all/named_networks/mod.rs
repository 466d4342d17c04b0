//! Networks with names: containers on all agents reach each other there by addresses of their own. Hosts are test hosts.

mod across_hosts;
mod cni;
mod firewalls;
mod isolation;
mod refusals;

use std::net::{Ipv4Addr, SocketAddr};

use integration::client::get_index;
use integration::images::busybox;
use integration::{Cluster, Host, Marathon, OrFail, eventually};
use serde_json::Value;

/// A web server on port 80 that responds with the id of its task.
const SERVER: &str = "echo $MESOS_TASK_ID >index.html; exec httpd -f -p 80";

/// Creates a network as an operator does, with these flags.
#[track_caller]
fn create_network(master: &Cluster, name: &str, flags: &[&str]) {
    master.cli(&[&["network", "create", name], flags].concat()).wait().expect(0);
}

/// An image with busybox in the master's directory.
#[track_caller]
fn image(master: &Cluster) -> String {
    let layout = master.path("layout");
    busybox().write(&layout);
    format!("oci:{}", layout.display())
}

/// An instance of an app.
struct Instance {
    /// The id of its task.
    id: String,
    /// Address of the agent's host.
    host: Ipv4Addr,
    /// Ports of the host that lead into the container.
    ports: Vec<u16>,
    /// Addresses in its networks, in the order of the app's definition.
    addresses: Vec<Ipv4Addr>,
    /// Its container as a test host.
    container: Host,
}

impl Instance {
    #[track_caller]
    fn of_task(task: &Value) -> Instance {
        let list = |name: &str| task[name].as_array().cloned().unwrap_or_default();
        let address = |text: &Value| {
            let text = text.as_str().or_fail(format!("an address of {task}"));
            text.parse::<Ipv4Addr>().or_fail(text)
        };
        let addresses: Vec<Ipv4Addr> =
            list("ipAddresses").iter().map(|entry| address(&entry["ipAddress"])).collect();
        let id = task["id"].as_str().or_fail("an id").to_owned();
        let first = *addresses.first().or_fail(format!("an address of {task}"));
        let ports = list("ports").iter().filter_map(|port| port.as_u64()?.try_into().ok()).collect();
        Instance { host: address(&task["host"]), ports, addresses, container: Host::of_task(&id, first), id }
    }

    /// Its server's address in one of its networks.
    fn server(&self, network: usize) -> SocketAddr {
        (self.addresses[network], 80).into()
    }

    /// The server's address on the host.
    fn published(&self) -> SocketAddr {
        (self.host, *self.ports.first().or_fail("a port of the host")).into()
    }

    /// The response of a server that the container may reach.
    fn get(&self, at: SocketAddr) -> Option<String> {
        self.container.run(|| get_index(at))
    }

    /// Waits until the container reaches another instance in all of their networks.
    #[track_caller]
    fn wait_for(&self, other: &Instance) {
        for network in 0..other.addresses.len() {
            let at = other.server(network);
            let response = eventually(format!("{} reaches {at}", self.id), || self.get(at));
            assert_eq!(response, other.id, "{at}");
        }
    }
}

/// Waits until all instances of an app run.
#[track_caller]
fn instances(marathon: &Marathon, app: &str, count: usize) -> Vec<Instance> {
    marathon.wait_running(app, count).iter().map(Instance::of_task).collect()
}
