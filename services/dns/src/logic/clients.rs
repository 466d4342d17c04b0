//! Decides which clients an internal DNS server answers, so that it is no open resolver on a public address.

use core::net::IpAddr;

use model::networks::clients::is_private;

/// Whether a client is on a private network, or has the address of one of the agents.
pub fn is_internal(client: IpAddr, mut agents: impl Iterator<Item = IpAddr>) -> bool {
    let client = client.to_canonical();
    is_private(client) || agents.any(|agent| agent == client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_ips_count_as_internal_only_for_agents() {
        let agent: IpAddr = "203.0.113.7".parse().unwrap();
        let is_served = |client: &str| is_internal(client.parse().unwrap(), [agent].into_iter());
        for client in ["10.1.2.3", "127.0.0.1", "100.64.0.1", "fd00::1", "::ffff:192.168.0.1", "203.0.113.7"]
        {
            assert!(is_served(client), "{client}");
        }
        for client in ["203.0.113.8", "100.128.0.1", "2001:db8::1"] {
            assert!(!is_served(client), "{client}");
        }
    }
}
