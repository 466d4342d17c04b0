//! The response of an agent's `/network`.

use super::or_default;

answers! {
    /// The network of a container, with tests of it.
    struct ContainerNetwork {
        /// `own`; `host` if the container uses the network of its host; `none` if it has only a loopback interface.
        kind: String,
        /// Explains in one sentence why the container has no network of its own. Otherwise empty.
        headline: String,
        interfaces: Vec<ContainerInterface>,
        tests: Vec<NetworkTest>,
    }

    /// An interface of a container.
    struct ContainerInterface {
        /// Name in the container, such as `eth0`.
        name: String,
        network: String,
        addresses: Vec<String>,
        gateway: Option<String>,
        ports: Vec<PublishedPort>,
    }

    /// A port of the host that leads into a container.
    struct PublishedPort {
        /// `tcp` or `udp`.
        protocol: String,
        host_port: u16,
        container_port: u16,
    }

    /// A test that was made in the network of a container.
    struct NetworkTest {
        /// `gateway`, `host`, `outside`, `overlay`, `port` or `name`.
        kind: String,
        /// The tested server or port.
        target: String,
        /// `ok`, `failed` or `untested`.
        state: String,
        /// Cause of a failure, reason for no test, or the addresses of a name.
        details: String,
        /// Says in one sentence how to solve the problem. Empty without one.
        remedy: String,
    }
}
