//! TLS without verification of certificates: the server is one of the container's own addresses.
use std::io;
use std::net::{IpAddr, TcpStream};

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};

/// Wraps a connection in TLS. The handshake happens with the first read or write.
pub(super) fn over(stream: TcpStream, ip: IpAddr) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let connection = ClientConnection::new(x509::unverified_client(), ServerName::from(ip));
    Ok(StreamOwned::new(connection.map_err(io::Error::other)?, stream))
}
