//! Flags about TLS. Mesos has only environment variables for it, `LIBPROCESS_SSL_…`. The flags have the names after
//! `LIBPROCESS_`, and the variables work as well.

use model::flags::FlagType::{Bool, Path, Text};
use model::flags::{Flag, option};

/// Prefix of Mesos' environment variables.
pub const PREFIX: &str = "LIBPROCESS_";

/// Flags of servers and clients.
pub const TLS: &[Flag] = &[
    option("ssl_enabled", Bool, "Speak TLS 1.2 or 1.3, and nothing else. [default: false]"),
    option(
        "ssl_dir",
        Path,
        "Directory that `tepui ca` has filled, such as /etc/tepui/tls. It turns TLS on, stands for the three files, \
         and is renewed.",
    ),
    option(
        "ssl_cert_file",
        Path,
        "This process's certificate in PEM, followed by any intermediate certificates.",
    ),
    option("ssl_key_file", Path, "The key of the certificate in PEM."),
    option("ssl_ca_file", Path, "CA certificates in PEM, used to verify the certificates of others."),
    option("ssl_ca_dir", Path, "Directory with such files."),
    option(
        "ssl_verify_server_cert",
        Bool,
        "Always true: server certificates and their host name or address are verified. Default in \
         Mesos: false.",
    )
    .aliases(&["ssl_verify_cert"]),
];

/// Flags of servers.
pub const SERVER: &[Flag] = &[
    option(
        "ssl_require_client_cert",
        Bool,
        "Nobody may connect without a certificate signed by the CA, not even browsers. [default: false]",
    )
    .aliases(&["ssl_require_cert"]),
    option(
        "ssl_support_downgrade",
        Bool,
        "Also accept unencrypted connections on the same port. [default: false]",
    ),
];

/// Flags of the master.
pub const MASTER: &[Flag] = &[option(
    "ssl_require_agent_cert",
    Bool,
    "With TLS: no agent may connect without a certificate signed by the CA. [default: true with a CA]",
)];

/// Flags of the agent.
pub const AGENT: &[Flag] = &[option(
    "ssl_master_names",
    Text,
    "Comma-separated host names or addresses. The agent accepts only masters whose certificate has one of them.",
)];

/// Flags without effect: addresses are always verified, old versions are never used, and rustls selects secure
/// algorithms.
pub const IGNORED: &[&str] = &[
    "ssl_ciphers",
    "ssl_ecdh_curves",
    "ssl_enable_ssl_v3",
    "ssl_enable_tls_v1_0",
    "ssl_enable_tls_v1_1",
    "ssl_enable_tls_v1_2",
    "ssl_enable_tls_v1_3",
    "ssl_hostname_validation_scheme",
    "ssl_verification_depth",
    "ssl_verify_ipadd",
];
