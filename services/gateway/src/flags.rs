//! Flags of `tepui gateway`.

use std::path::PathBuf;
use std::time::Duration;

use model::shared_flags as shared;
use security::flags::ConnectionFlags;
use security::tls::flags::ServerTlsFlags;
use serving::audit::AuditFlags;

use crate::ingress::IngressFlags;

model::flags! {
    /// Flags of `tepui gateway`.
    pub struct Flags {
        master: shared::Master,
        /// Marathon behind /marathon/ and /service/marathon/, as host:port or http(s)://host:port. [default: the
        /// framework of this name]
        marathon: Option<String>,
        /// Chronos behind /service/chronos/, as host:port or http(s)://host:port. [default: the framework of this name]
        chronos: Option<String>,
        /// HTTP API of the DNS server behind /mesos_dns/, such as 127.0.0.1:8123.
        dns: Option<String>,
        /// HTTP API of a ZooKeeper server behind /exhibitor/, as host:port.
        ensemble: Option<String>,
        cluster: shared::Cluster,
        state_file: shared::StateFile,
        ip: shared::Ip,
        /// Port for operators; 0 picks a free port.
        http_port: u16 = "8000",
        /// Host name by which browsers reach this gateway if it listens on localhost, such as behind another proxy.
        hostname: Option<String>,
        credentials: shared::Credentials,
        /// Accept the cluster's tokens for authentication: the file with their key, the same as the master's.
        jwt_secret_key: Option<PathBuf>,
        /// File with the key that signs session tokens; created if missing. Gateways with the same file
        /// accept each other's tokens. Without it, tokens expire when this process exits.
        token_key: Option<PathBuf>,
        /// Time after which users must log in again.
        token_lifetime: Duration = "5days",
        /// Paths of the apps whose pages at /service/NAME/ run without a sandbox, such as /infra,/tools/ci; / includes
        /// frameworks. Such a page can act with the rights of whoever opens it. [default: none]
        trusted_services: Option<String>,
        /// Networks of the load balancers in front of this gateway, such as 10.0.0.0/24,10.0.1.7. Their X-Forwarded-*
        /// and Forwarded headers are accepted; those of other clients are removed. [default: none]
        trusted_proxies: Option<String>,
        /// Timeout for an app to begin its response, up to 24days. An app's label TEPUI_RESPONSE_TIMEOUT replaces it.
        response_timeout: Duration = "60secs",
        /// File that gets a line of JSON for each sign-in, failed sign-in and sign-out. [default: none]
        audit_log: Option<PathBuf>,
        // Includes --audit_log, which gets the help above.
        audit: AuditFlags,
        /// Accept unauthenticated connections from other hosts: anyone who can connect can run programs on
        /// the agents.
        insecure: bool,
        ingress: IngressFlags,
        connection: ConnectionFlags,
        tls: ServerTlsFlags,
    }
}
