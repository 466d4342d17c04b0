//! Checks a server's ports before any component starts. The components' own errors would name flags that
//! `tepui server` doesn't have.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use anyhow::anyhow;
use cluster::{CLUSTER_PORT, DNS_PORT, GATEWAY_PORT, MASTER_PORT};
use command_line::invocation::{CommandError, failed};

use super::flags::ServerFlags;
use crate::commands::composition::{CHRONOS_PORT, DNS_HTTP_PORT, MARATHON_PORT};

#[derive(Debug, thiserror::Error)]
#[error("failed to listen on {address} for {purpose}: {cause}; {}", remedy(.cause.kind()))]
pub struct PortError {
    address: SocketAddr,
    purpose: &'static str,
    cause: io::Error,
}

fn remedy(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::PermissionDenied => "run `tepui server` as root",
        ErrorKind::AddrNotAvailable => "a server can't change its address, so give this one back to the host",
        _ => "stop the program that uses the port (`ss -lntup` shows it), which may be another tepui",
    }
}

pub(super) fn check(ip: IpAddr, flags: &ServerFlags) -> Result<(), CommandError> {
    check_fixed(ip).map_err(failed)?;
    if flags.agent.get()? {
        check_tcp(SocketAddr::new(ip, agent::Flags::default().port.get()?), "the agent").map_err(failed)?;
    }
    let ingress = flags.for_gateway().ingress;
    let ingress_ip = ingress.ingress_address.get()?;
    for flag in [ingress.ingress_http_port, ingress.ingress_https_port] {
        let Some(port) = flag.get()? else { continue };
        let advise = |error| failed(anyhow!("{error}; or give another --{}", flag.name()));
        check_tcp(SocketAddr::new(ingress_ip, port), "ingress").map_err(advise)?;
    }
    Ok(())
}

fn check_fixed(ip: IpAddr) -> Result<(), PortError> {
    let ports = [
        (CLUSTER_PORT, "the cluster service"),
        (MASTER_PORT, "the master"),
        (MARATHON_PORT, "Marathon"),
        (CHRONOS_PORT, "Chronos"),
        (GATEWAY_PORT, "the gateway"),
        (DNS_PORT, "DNS"),
    ];
    for (port, purpose) in ports {
        check_tcp(SocketAddr::new(ip, port), purpose)?;
    }
    check_tcp((Ipv4Addr::LOCALHOST, DNS_HTTP_PORT).into(), "the API of the DNS server")?;
    let address = SocketAddr::new(ip, DNS_PORT);
    UdpSocket::bind(address).map(drop).map_err(|cause| PortError { address, purpose: "DNS", cause })
}

pub fn check_tcp(address: SocketAddr, purpose: &'static str) -> Result<(), PortError> {
    TcpListener::bind(address).map(drop).map_err(|cause| PortError { address, purpose, cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_used_port_is_named_with_the_remedy() {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = other.local_addr().unwrap();
        let error = check_tcp(address, "the master").unwrap_err().to_string();
        assert!(error.starts_with(&format!("failed to listen on {address} for the master: ")), "{error}");
        assert!(error.contains("stop the program"), "{error}");
    }
}
