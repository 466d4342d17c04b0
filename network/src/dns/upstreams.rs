//! Chooses the name servers for a query on a host of `tepui server`: the cluster's for its zones, and the host's own
//! for all other names.
//!
//! The servers list their zones, which include those of `--zone_resolvers`, and the root with `--resolvers`.
use std::net::SocketAddr;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use model::endpoints::DNS_ZONES_NAME;

use super::relay::query_server;

/// The zones that only the cluster's servers know.
const OWN_ZONES: [&str; 3] = ["mesos.", "thisdcos.directory.", "thisdcos.global."];

#[derive(Clone, Debug)]
pub(super) struct Upstreams {
    cluster: Vec<SocketAddr>,
    host: Vec<SocketAddr>,
    zones: Vec<Name>,
    /// Whether a server of the cluster has answered the last poll.
    pub(super) is_cluster_up: bool,
}

impl Upstreams {
    pub(super) fn new(cluster: Vec<SocketAddr>) -> Upstreams {
        Upstreams { cluster, host: super::host_resolvers(), zones: with_root(), is_cluster_up: true }
    }

    /// Polls the cluster's servers, and reads the host's again. Blocks for seconds if servers are down.
    pub(super) fn refresh(&mut self) {
        self.host = super::host_resolvers();
        let answered = self.cluster.iter().enumerate().find_map(|(index, server)| {
            Some((index, Message::from_vec(&query_server(*server, &zones_query()).ok()?).ok()?))
        });
        self.is_cluster_up = answered.is_some();
        let Some((index, response)) = answered else { return };
        // Move the server that has answered to the front.
        self.cluster.rotate_left(index);
        let zones = response.answers.iter().filter_map(|record| match &record.data {
            RData::PTR(zone) => Some(zone.0.clone()),
            _ => None,
        });
        let zones: Vec<Name> = zones.collect();
        // Servers such as Mesos-DNS list none, and may have `--resolvers`.
        self.zones = if zones.is_empty() || response.metadata.truncation { with_root() } else { zones };
    }

    /// Whether only the cluster's servers can answer.
    pub(super) fn is_internal(&self, query: &Message) -> bool {
        let mut zones = self.zones.iter().filter(|zone| !zone.is_root());
        zones.any(|zone| query.queries.iter().any(|query| zone.zone_of(query.name())))
    }

    /// The servers for a query, in order.
    pub(super) fn choose(&self, query: &Message) -> Vec<SocketAddr> {
        let cluster_resolves_all_names = self.is_cluster_up && self.zones.iter().any(Name::is_root);
        if self.is_internal(query) || cluster_resolves_all_names {
            return self.cluster.clone();
        }
        let fallbacks =
            self.cluster.iter().filter(|server| self.is_cluster_up && !self.host.contains(server));
        let mut servers: Vec<SocketAddr> = self.host.iter().chain(fallbacks).copied().collect();
        // Try the cluster's servers last, even if the host's resolv.conf lists one of them first.
        servers.sort_by_key(|server| self.cluster.contains(server));
        servers
    }
}

/// The zones to assume while the servers have listed none: the cluster's own, and the root, which stands for all names.
fn with_root() -> Vec<Name> {
    OWN_ZONES.iter().filter_map(|zone| Name::from_ascii(zone).ok()).chain([Name::root()]).collect()
}

/// The query for the list of zones, which the cluster's servers answer even without a master.
pub(crate) fn zones_query() -> Vec<u8> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(DNS_ZONES_NAME).expect("a valid name"), RecordType::PTR));
    message.to_vec().expect("a valid message")
}

/// SERVFAIL, after which a client tries its next search domain without waiting.
pub(crate) fn failure(query: Message) -> Option<Vec<u8>> {
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.metadata.response_code = ResponseCode::ServFail;
    response.queries = query.queries;
    response.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outside_names_need_no_server_of_the_cluster() {
        let [server, resolver] = [1, 2].map(|last| SocketAddr::from(([192, 0, 2, last], 53)));
        for (zones, is_cluster_up, name, expected) in [
            (["mesos.", "consul."], true, "DB.Marathon.MESOS.", &[server][..]),
            (["mesos.", "consul."], false, "db.consul.", &[server]),
            (["mesos.", "consul."], true, "mesos.example.", &[resolver, server]),
            (["mesos.", "."], true, "a.example.", &[server]),
            (["mesos.", "."], false, "a.example.", &[resolver]),
        ] {
            let zones = zones.map(|zone| Name::from_ascii(zone).unwrap()).to_vec();
            let upstreams = Upstreams { cluster: vec![server], host: vec![resolver], zones, is_cluster_up };
            let mut query = Message::new(1, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
            assert_eq!(upstreams.choose(&query), expected, "{name}");
        }
    }
}
