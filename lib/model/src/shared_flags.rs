//! Flags that several commands have. Each command lists them under their names, at their place in its help.

use core::net::IpAddr;
use std::path::PathBuf;

crate::shared_flags! {
    /// Master as host:port, or the ZooKeeper URL that the masters use: zk://host1:2181,…/path.
    pub Master: String = "127.0.0.1:5050",
    /// Name of the cluster, shown to users.
    pub Cluster: Option<String>,

    // Master and agent: addresses.

    /// IP address to listen on. Any address but localhost needs authentication or --insecure.
    pub Ip: IpAddr = "127.0.0.1",
    /// Shell command that prints the IP address to listen on, instead of --ip.
    pub IpDiscoveryCommand: Option<String>,
    /// Without --hostname, advertise this machine's host name if it resolves to the advertised address, else the
    /// address.
    pub HostnameLookup: bool = "true",
    /// Port to listen on; 0 takes any free port.
    pub Port: u16,

    // Master and agent: authentication and authorization.

    /// File with the accepted credentials: {"credentials":[{"principal":...,"secret":...}]} or lines of a principal and
    /// a secret.
    pub Credentials: Option<PathBuf>,
    /// File with the key (at least 32 bytes) that verifies JSON Web Tokens (HS256). Their 'sub' is the principal.
    pub JwtSecretKey: Option<PathBuf>,
    /// Endpoints to disable (answered with 403), as JSON or a file: {"disabled_endpoints":{"paths":["/files/browse"]}}.
    pub FirewallRules: Option<String>,
    /// Comma-separated origins, such as https://ui.example.com, whose web pages may use the API with the user's
    /// credentials (CORS).
    pub CorsOrigins: Option<String>,
    /// Mesos' access control lists: JSON, or the path of a file with it.
    pub Acls: Option<String>,
    /// Refused: modules are not supported.
    pub RefusedModule: Option<String>,

    // Agent and `tepui image`: registries.

    /// Registry for image names that don't name one, or a directory with all images as NAME.tar. Default: Docker Hub.
    pub DockerRegistry: Option<String>,
    /// Registry credentials: a file in the format of Docker's config.json, or its JSON. Default: ~/.docker/config.json,
    /// but none for an installed agent.
    pub DockerConfig: Option<String>,
    /// Comma-separated registries that may have any certificate or no TLS at all, as those on localhost may.
    pub InsecureRegistries: Option<String>,
    /// PEM file with CAs that may sign the certificates of registries, besides those that the host trusts. For
    /// single registries: /etc/docker/certs.d/HOST/ca.crt.
    pub RegistryCaFile: Option<PathBuf>,
    /// JSON file that says which images are accepted, rejected, or must be signed with cosign. Changes to it and to its
    /// keys need no restart. Default: all images are accepted.
    pub ImagePolicy: Option<PathBuf>,
    /// Mirrors to try before the registry itself: registry=mirror,mirror;... such as
    /// docker.io=http://m1:5000,m2/prefix.
    pub RegistryMirrors: Option<String>,
    /// Token servers that are on another host than their registry; they receive its credentials: registry=host,...
    pub RegistryTokenServices: Option<String>,

    // Gateway and DNS server.

    /// File in which the last known tasks and agents are saved, so that they are served after a restart while there is
    /// no leading master. [default: none]
    pub StateFile: Option<PathBuf>,
}
