//! The address of a client whose request a server of the cluster has forwarded.
//!
//! Anybody can send `X-Forwarded-For`. But gateway, console and standby schedulers put their own client's address last,
//! so that entry can be trusted on a connection with a server's certificate.

use std::net::IpAddr;

use http::{Extensions, HeaderMap};

/// In the extensions of a request: the address of its client, which a trusted proxy has reported.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedClient(pub IpAddr);

/// The address of a request's client: the one that a trusted proxy has reported, or else `peer`.
pub fn client_address(extensions: &Extensions, peer: IpAddr) -> IpAddr {
    extensions.get::<ForwardedClient>().map_or(peer, |client| client.0).to_canonical()
}

/// The last address in `X-Forwarded-For`, which the nearest proxy has added if there is one.
pub fn last_forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let list = headers.get_all("x-forwarded-for").iter().next_back()?;
    let last = list.as_bytes().rsplit(|byte| *byte == b',').next()?;
    str::from_utf8(last).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;
    use crate::TlsPeer;

    #[test]
    fn forwarded_address_is_ignored_without_a_servers_certificate() {
        let request = Request::builder().header("x-forwarded-for", "192.0.2.1");
        let mut request = request.header("x-forwarded-for", "x, 192.0.2.2").body(()).unwrap();
        assert_eq!(last_forwarded_for(request.headers()), Some([192, 0, 2, 2].into()));
        TlsPeer::Unknown.annotate(&mut request);
        let peer = IpAddr::from([10, 0, 0, 5]);
        assert_eq!(client_address(request.extensions(), peer), peer);
    }
}
