//! The PROXY protocol, versions 1 and 2: a layer-4 load balancer sends the client's address before the client's data.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};

const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const V2_SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// Longest line of version 1 in bytes.
const MAX_LINE: usize = 107;

/// The peers that must begin each connection with a PROXY header; none by default.
#[derive(Clone, Default)]
pub struct ProxyProtocol(Option<Arc<dyn Fn(IpAddr) -> bool + Send + Sync>>);

impl fmt::Debug for ProxyProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProxyProtocol")
    }
}

impl ProxyProtocol {
    pub fn required_from(is_balancer: impl Fn(IpAddr) -> bool + Send + Sync + 'static) -> ProxyProtocol {
        ProxyProtocol(Some(Arc::new(is_balancer)))
    }

    /// The client of a new connection: the address in its header, or else the peer. None if a required header is missing or
    /// invalid. Nothing beyond the header is read.
    pub async fn read_client(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        peer: SocketAddr,
    ) -> Option<SocketAddr> {
        if !self.0.as_ref().is_some_and(|is_balancer| is_balancer(peer.ip())) {
            return Some(peer);
        }
        // Boxed, so that other connections reserve no memory for it.
        let read = Box::pin(tokio::time::timeout(HEADER_TIMEOUT, read_header(stream))).await;
        match read.unwrap_or_else(|late| Err(late.into())) {
            Ok(client) => Some(client.unwrap_or(peer)),
            Err(error) => {
                // Health checks often connect without sending anything.
                if error.kind() == io::ErrorKind::InvalidData {
                    tracing::warn!(%peer, "closed a load balancer's connection: it has no valid PROXY protocol header");
                }
                None
            }
        }
    }
}

/// Reads a header. It has no address if the connection is the load balancer's own.
async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut start = [0; 12];
    stream.read_exact(&mut start).await?;

    if start == *V2_SIGNATURE { read_version_2(stream).await } else { read_version_1(stream, &start).await }
}

/// Reads the binary header after its signature.
async fn read_version_2(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut fixed = [0; 4];
    stream.read_exact(&mut fixed).await?;
    let [command, family, length @ ..] = fixed;
    let mut block = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut block).await?;

    // Command 0x20 is LOCAL and 0x21 is PROXY. The address families are 0: unspecified, 1: IPv4, 2: IPv6, 3: Unix.
    match (command, family >> 4) {
        (0x20, _) | (0x21, 0 | 3) => Ok(None),
        (0x21, 1) => binary_source::<4>(&block).map(Some).ok_or_else(invalid),
        (0x21, 2) => binary_source::<16>(&block).map(Some).ok_or_else(invalid),
        _ => Err(invalid()),
    }
}

/// Reads the line of text that begins with `start`. It is read byte by byte, so that none of the client's data is consumed.
async fn read_version_1(
    stream: &mut (impl AsyncRead + Unpin),
    start: &[u8],
) -> io::Result<Option<SocketAddr>> {
    let mut line = start.to_vec();
    while !line.ends_with(b"\r\n") {
        if !line.starts_with(b"PROXY ") || line.len() >= MAX_LINE {
            return Err(invalid());
        }
        line.push(stream.read_u8().await?);
    }

    let fields: Vec<&str> = str::from_utf8(&line).map_err(|_| invalid())?.trim_end().split(' ').collect();
    match fields[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", "TCP4" | "TCP6", ip, _, port, _] => {
            let ip: IpAddr = ip.parse().map_err(|_| invalid())?;
            let port: u16 = port.parse().map_err(|_| invalid())?;
            Ok(Some(SocketAddr::new(ip, port)))
        }
        _ => Err(invalid()),
    }
}

/// Reads the source of a version 2 address block: source and destination address of `N` bytes each, then their ports.
fn binary_source<const N: usize>(block: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let port = u16::from_be_bytes(*block.get(2 * N..2 * N + 4)?.first_chunk()?);
    Some(SocketAddr::new(IpAddr::from(*block.first_chunk::<N>()?), port))
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client's address and the unread data.
    async fn read(peer: &str, mut sent: &[u8]) -> Option<String> {
        let protocol = ProxyProtocol::required_from(|ip| ip.is_loopback());
        let client = protocol.read_client(&mut sent, peer.parse().unwrap()).await?;
        Some(format!("{client} {}", sent.escape_ascii()))
    }

    #[tokio::test]
    async fn proxy_protocol_header_gives_the_client_address() {
        let binary = |rest: &[u8]| [&V2_SIGNATURE[..], rest].concat();
        for (sent, expected) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 80\r\nGET".to_vec(), Some("192.0.2.7:4711 GET")),
            (b"PROXY TCP6 fd00::7 fd00::1 4711 80\r\nGET".to_vec(), Some("[fd00::7]:4711 GET")),
            (b"PROXY UNKNOWN\r\nGET".to_vec(), Some("127.0.0.1:9 GET")),
            (
                binary(b"\x21\x11\0\x0f\xc0\0\x02\x07\x0a\0\0\x01\x01\0\0\x50\x04\0\0GET"),
                Some("192.0.2.7:256 GET"),
            ),
            (binary(b"\x20\0\0\0GET"), Some("127.0.0.1:9 GET")),
            (binary(b"\x21\x21\0\x04abcdGET"), None),
            (binary(b"\x31\x11\0\0"), None),
            (b"PROXY TCP4 host 10.0.0.1 4711 80\r\n".to_vec(), None),
            ([&b"PROXY UNKNOWN "[..], &[b'x'; 100], b"\r\n"].concat(), None),
            (b"GET / HTTP/1.1\r\n\r\n".to_vec(), None),
        ] {
            assert_eq!(read("127.0.0.1:9", &sent).await.as_deref(), expected, "{}", sent.escape_ascii());
        }
        assert_eq!(read("192.0.2.1:9", b"PROXY UNKNOWN").await.unwrap(), "192.0.2.1:9 PROXY UNKNOWN");
    }
}
