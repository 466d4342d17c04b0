//! Flags that several commands have. The table of each command names them at their place.
#![allow(missing_docs)] // Each flag has its help.

use crate::flags::FlagType::{Bool, Duration, Number, Path, Text};
use crate::flags::{Flag, option};

pub const MASTER: Flag = Flag::new(
    "master",
    Text,
    Some("127.0.0.1:5050"),
    "Master as host:port, or the ZooKeeper URL that the masters use: zk://host1:2181,…/path.",
);
pub const CLUSTER: Flag = option("cluster", Text, "Name of the cluster, shown to users.");

pub const fn zk_session_timeout(help: &'static str) -> Flag {
    Flag::new("zk_session_timeout", Duration, Some("10secs"), help)
}

// Master and agent: addresses.

pub const IP: Flag = Flag::new(
    "ip",
    Text,
    Some("127.0.0.1"),
    "IP address to listen on. Any address but localhost needs authentication or --insecure.",
);
pub const IP_DISCOVERY_COMMAND: Flag = option(
    "ip_discovery_command",
    Text,
    "Shell command that prints the IP address to listen on, instead of --ip.",
);
pub const HOSTNAME_LOOKUP: Flag = Flag::new(
    "hostname_lookup",
    Bool,
    Some("true"),
    "Without --hostname, advertise this machine's host name if it resolves to the advertised address, \
     else the address.",
);

pub const fn port(default: &'static str) -> Flag {
    Flag::new("port", Number, Some(default), "Port to listen on; 0 takes any free port.")
}

// Master and agent: authentication and authorization.

/// The flag `name` for the file of accepted logins.
pub const fn credentials(name: &'static str) -> Flag {
    option(
        name,
        Path,
        "File with the accepted logins: {\"credentials\":[{\"principal\":...,\"secret\":...}]} or lines of \
         a principal and a secret.",
    )
}

pub const JWT_SECRET_KEY: Flag = option(
    "jwt_secret_key",
    Path,
    "File with the key (at least 32 bytes) that verifies JSON Web Tokens (HS256). Their 'sub' is the \
     principal.",
);
pub const FIREWALL_RULES: Flag = option(
    "firewall_rules",
    Text,
    "Endpoints to disable (answered with 403), as JSON or a file: \
     {\"disabled_endpoints\":{\"paths\":[\"/files/browse\"]}}.",
);
pub const ACLS: Flag =
    option("acls", Text, "Mesos' access control lists: JSON, or the path of a file with it.");

/// A flag `name` that would load modules of Mesos.
pub const fn refused_module(name: &'static str) -> Flag {
    option(name, Text, "Refused: modules are not supported.")
}

// Agent and `tepui image`: registries.

pub const DOCKER_REGISTRY: Flag =
    option("docker_registry", Text, "Registry for image names that don't name one. Default: Docker Hub.");
pub const DOCKER_CONFIG: Flag = option(
    "docker_config",
    Text,
    "Registry credentials: a file in the format of Docker's config.json, or its JSON. Default: \
     ~/.docker/config.json.",
);
pub const INSECURE_REGISTRIES: Flag = option(
    "insecure_registries",
    Text,
    "Comma-separated registries that may have any certificate or no TLS at all, as those on localhost may.",
);
pub const REGISTRY_CA_FILE: Flag = option(
    "registry_ca_file",
    Path,
    "PEM file with authorities that may sign the certificates of registries, besides those that the host trusts. For \
     single registries: /etc/docker/certs.d/HOST/ca.crt.",
);
pub const REGISTRY_MIRRORS: Flag = option(
    "registry_mirrors",
    Text,
    "Mirrors to try before the registry itself: registry=mirror,mirror;... such as \
     docker.io=http://m1:5000,m2/prefix.",
);
pub const REGISTRY_TOKEN_SERVICES: Flag = option(
    "registry_token_services",
    Text,
    "Token servers that are on another host than their registry; they receive its login: registry=host,...",
);

// Gateway and name server.

/// File with the last known endpoints.
pub const STATE_FILE: Flag = option(
    "state_file",
    Path,
    "File in which the last known tasks and agents are saved, so that they are served after a restart while no master \
     leads. [default: none]",
);
