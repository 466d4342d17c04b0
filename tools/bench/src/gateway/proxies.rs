//! The reverse proxies that the gateway is compared with. Each listens on the loopback interface, keeps a connection to the
//! app for each client, and writes no access log.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use integration::certificates::Certificate;
use integration::third_party::{caddy, traefik_command};
use serde_json::json;

use super::{CLIENTS, HOST};
use crate::cluster::{Process, free_port, wait_for_port};

pub const NGINX: &str = "nginx";
pub const HAPROXY: &str = "haproxy";
pub const CADDY: &str = "caddy";
pub const TRAEFIK: &str = "traefik";

/// Idle connections to the app in Caddy and Traefik. This is Traefik's default, and well above the number of clients.
const MAX_IDLE_CONNECTIONS: usize = 200;

/// A proxy and its ports for HTTP and HTTPS.
pub struct Proxy {
    pub name: &'static str,
    pub ports: [u16; 2],
    _process: Process,
}

impl Proxy {
    fn start(name: &'static str, command: &mut Command, ports: [u16; 2], dir: &Path) -> Result<Proxy> {
        let log = dir.join(format!("{name}.log"));
        let process = Process::start(command, &log)?;
        for port in ports {
            wait_for_port(port).with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        }
        Ok(Proxy { name, ports, _process: process })
    }
}

pub fn start_nginx(dir: &Path, app: SocketAddr, certificate: &Certificate) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    let configuration = format!(
        "daemon off; worker_processes auto; pid {}/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
    access_log off;
    keepalive_requests 100000000;
    upstream app {{ server {app}; keepalive {CLIENTS}; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{http}; listen 127.0.0.1:{https} ssl;
        ssl_certificate {}; ssl_certificate_key {};
        location / {{
            proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection '';
            proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
            proxy_set_header X-Forwarded-Proto $scheme;
        }}
    }}
}}
",
        dir.display(),
        certificate.cert.display(),
        certificate.key.display(),
    );
    let file = dir.join("nginx.conf");
    fs::write(&file, configuration)?;
    let mut command = Command::new("/usr/sbin/nginx");
    Proxy::start(NGINX, command.arg("-c").arg(&file), [http, https], dir)
}

/// Each of the `sites` gets a backend, which a map finds by the host name. Other names lead to `app`.
pub fn start_haproxy(
    dir: &Path,
    app: SocketAddr,
    sites: &[(String, SocketAddr)],
    certificate: &Certificate,
) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    // It reads certificate and key from one file.
    let pair = dir.join("pair.pem");
    fs::write(&pair, [fs::read(&certificate.cert)?, fs::read(&certificate.key)?].concat())?;

    let map = dir.join("sites.map");
    fs::write(&map, String::from_iter(sites.iter().map(|(name, _)| format!("{name} {name}\n"))))?;
    let backends = String::from_iter(
        sites.iter().map(|(name, address)| format!("backend {name}\n    server app {address}\n")),
    );
    let mut routing = String::new();
    if !sites.is_empty() {
        routing = format!("use_backend %[req.hdr(host),host_only,map({},app)]", map.display());
    }

    let configuration = format!(
        "global
    maxconn 2000
defaults
    mode http
    option forwardfor
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend ingress
    bind 127.0.0.1:{http}
    bind 127.0.0.1:{https} ssl crt {} alpn h2,http/1.1
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
    {routing}
    default_backend app
backend app
    server app {app}
{backends}",
        pair.display()
    );

    let file = dir.join("haproxy.cfg");
    fs::write(&file, configuration)?;
    let mut command = Command::new("/usr/sbin/haproxy");
    Proxy::start(HAPROXY, command.arg("-f").arg(&file), [http, https], dir)
}

pub fn start_caddy(dir: &Path, app: SocketAddr, certificate: &Certificate) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    let keep_alive = json!({"max_idle_conns_per_host": MAX_IDLE_CONNECTIONS});
    let handler = json!({
        "handler": "reverse_proxy",
        "upstreams": [{"dial": app.to_string()}],
        "transport": {"protocol": "http", "keep_alive": keep_alive, "compression": false},
    });

    let server = |port: u16| {
        json!({
            "listen": [format!("127.0.0.1:{port}")],
            "protocols": ["h1", "h2"],
            "automatic_https": {"disable": true},
            "routes": [{"match": [{"host": [HOST]}], "handle": [handler]}],
        })
    };
    let mut tls_server = server(https);
    tls_server["tls_connection_policies"] = json!([{}]);

    let pair = json!({"certificate": certificate.cert, "key": certificate.key});
    let configuration = json!({
        "admin": {"disabled": true, "config": {"persist": false}},
        "apps": {
            "http": {"servers": {"http": server(http), "https": tls_server}},
            "tls": {"certificates": {"load_files": [pair]}, "disable_ocsp_stapling": true},
        },
    });

    let file = dir.join("caddy.json");
    fs::write(&file, configuration.to_string())?;
    let mut command = Command::new(caddy());
    command.env("XDG_CONFIG_HOME", dir).env("XDG_DATA_HOME", dir);
    Proxy::start(CADDY, command.args(["run", "--config"]).arg(&file), [http, https], dir)
}

pub fn start_traefik(dir: &Path, app: SocketAddr, certificate: &Certificate) -> Result<Proxy> {
    let [http, https] = [free_port()?, free_port()?];
    let rule = format!("Host(`{HOST}`)");
    let routes = json!({
        "http": {
            "routers": {
                "http": {"rule": rule, "service": "app"},
                "https": {"rule": rule, "service": "app", "tls": {}},
            },
            "services": {"app": {"loadBalancer": {"servers": [{"url": format!("http://{app}")}]}}},
        },
        "tls": {"certificates": [{"certFile": certificate.cert, "keyFile": certificate.key}]},
    });
    let settings = json!({
        "entryPoints": {
            "web": {"address": format!("127.0.0.1:{http}")},
            "websecure": {"address": format!("127.0.0.1:{https}")},
        },
        "serversTransport": {"maxIdleConnsPerHost": MAX_IDLE_CONNECTIONS},
    });
    let mut command = traefik_command(dir, settings, &routes);
    Proxy::start(TRAEFIK, &mut command, [http, https], dir)
}
