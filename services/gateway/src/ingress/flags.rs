//! Ingress flags.

use model::flags::FlagType::{Duration, Number, Path, Text};
use model::flags::{Flag, option, switch};

/// Flags of `tepui gateway` for ingress.
pub(crate) const FLAGS: &[Flag] = &[
    option(
        "ingress_http_port",
        Number,
        "HTTP ingress port: routes clients to apps by the host names and paths in their labels (HAPROXY_0_VHOST, \
         traefik.http.routers.…), usually 80; 0 picks a free port. Default: closed.",
    )
    .aliases(&["visitors_http_port"]),
    option(
        "ingress_https_port",
        Number,
        "HTTPS ingress port, usually 443; 0 picks a free port. Default: closed.",
    )
    .aliases(&["visitors_https_port"]),
    Flag::new(
        "ingress_address",
        Text,
        Some("0.0.0.0"),
        "IP address of the ingress ports.",
    )
    .aliases(&["visitors_address"]),
    Flag::new(
        "ingress_group",
        Text,
        Some("external"),
        "Route only to apps that have this group in their label HAPROXY_GROUP; * selects all.",
    )
    .aliases(&["visitors_group"]),
    option(
        "ingress_tcp_ports",
        Text,
        "Ports that apps may open as their service port or by their label HAPROXY_0_PORT, such as 6379,10000-10100. \
         [default: none]",
    )
    .aliases(&["visitors_tcp_ports"]),
    switch(
        "ingress_proxy_protocol",
        "Connections from --trusted_proxies to the ingress ports begin with a PROXY protocol header, version 1 or 2.",
    )
    .aliases(&["visitors_proxy_protocol"]),
    Flag::new(
        "ingress_drain_timeout",
        Duration,
        Some("30secs"),
        "Time in which running requests and connections on the ingress ports may finish after SIGTERM.",
    )
    .aliases(&["visitors_drain_timeout"]),
    option(
        "certificates",
        Path,
        "Directory with certificates and their keys in PEM, chosen by host name. Files may have any names and change at any \
         time. /etc/letsencrypt/live works as it is.",
    ),
    option(
        "acme_directory",
        Text,
        "Order certificates for the host names of apps from this ACME server, whose terms you accept. Names \
         with a * need --certificates. Let's Encrypt: https://acme-v02.api.letsencrypt.org/directory.",
    ),
    option("acme_email", Text, "Mail address to which the ACME server may send warnings."),
    option(
        "acme_eab_key_id",
        Text,
        "Key id for external account binding (EAB), if the ACME server requires that.",
    ),
    option("acme_eab_key_file", Path, "File with the HMAC key of --acme_eab_key_id, in base64url."),
    Flag::new(
        "acme_dir",
        Path,
        Some("/var/lib/tepui/acme"),
        "Directory for account and certificates of the ACME server. Gateways that share it share their certificates.",
    ),
    option(
        "acme_ca_file",
        Path,
        "PEM file with the authority of the ACME server's own certificate, if this host doesn't trust it.",
    ),
];
