//! Ingress flags.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

model::flags! {
    /// Flags of `tepui gateway` for ingress.
    pub struct IngressFlags {
        /// HTTP ingress port: routes clients to apps by the host names and paths in their labels (HAPROXY_0_VHOST,
        /// traefik.http.routers.…), usually 80; 0 picks a free port. Default: closed.
        ingress_http_port: Option<u16>,
        /// HTTPS ingress port, usually 443; 0 picks a free port. Default: closed.
        ingress_https_port: Option<u16>,
        /// IP address of the ingress ports: :: for all IPv4 and IPv6 addresses, 0.0.0.0 for IPv4 only.
        ingress_address: IpAddr = "::",
        /// Route only to apps that have this group in their label HAPROXY_GROUP; * selects all.
        ingress_group: String = "external",
        /// Ports that apps may open as their service port or by their label HAPROXY_0_PORT, such as 6379,10000-10100.
        /// [default: none]
        ingress_tcp_ports: Option<String>,
        /// Connections from --trusted_proxies to the ingress ports begin with a PROXY protocol header, version 1 or 2.
        ingress_proxy_protocol: bool,
        /// Time for in-flight requests and connections on the ingress ports to finish after SIGTERM. New clients are
        /// served meanwhile.
        ingress_drain_timeout: Duration = "30secs",
        /// While an app has no instance that accepts connections, its requests wait during this first part of the outage
        /// instead of getting 502 or 503; 0secs turns that off.
        ingress_wait: Duration = "0secs",
        /// File that gets a line of JSON for each ingress request, without its query and credentials, such as
        /// /var/log/tepui/access.log. [default: none]
        ingress_access_log: Option<PathBuf>,
        /// Combined size limit of the access log and its rotated file (.1), at least 64KB.
        ingress_access_log_max_size: String = "100MB",
        /// Directory with PEM certificates and keys, selected by host name (SNI). Files may have any name and
        /// are reloaded when they change. /etc/letsencrypt/live works as is.
        certificates: Option<PathBuf>,
        /// Order certificates for the host names of apps from this ACME server, whose terms you accept. Names with a *
        /// need --acme_dns_hook or --certificates. Let's Encrypt: https://acme-v02.api.letsencrypt.org/directory.
        acme_directory: Option<String>,
        /// Contact address of a new ACME account. Don't rely on mails about expiry: `tepui status` warns of it.
        acme_email: Option<String>,
        /// Key id for external account binding (EAB), if the ACME server requires that.
        acme_eab_key_id: Option<String>,
        /// File with the HMAC key of --acme_eab_key_id, in base64url.
        acme_eab_key_file: Option<PathBuf>,
        /// Directory for account and certificates of the ACME server. Gateways that share it share their certificates.
        acme_dir: PathBuf = "/var/lib/tepui/acme",
        /// PEM file with the CA of the ACME server's own certificate, if this host doesn't trust it.
        acme_ca_file: Option<PathBuf>,
        /// Domains, such as shop.example,lab.example, whose names and wildcards are validated by a TXT record (DNS-01)
        /// instead of on port 80 or 443. Each includes all names below it.
        acme_dns_domains: Option<String>,
        /// Program that publishes the TXT records for --acme_dns_domains. It is called with the arguments present or cleanup,
        /// the record's name and its value, and exits with 0 within five minutes, once the record is published.
        acme_dns_hook: Option<PathBuf>,
    }
}
