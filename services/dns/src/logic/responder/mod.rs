//! Answers DNS queries for the cluster's domain and the DC/OS zones.

mod address_query;

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::sync::Arc;

use hickory_proto::ProtoError;
use hickory_proto::op::{
    Edns, Header, Message, MessageType, OpCode, Query, ResponseCode, emit_message_parts,
};
use hickory_proto::rr::rdata::{A, AAAA, NS, PTR, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinEncoder;
use model::endpoints::DNS_ZONES_NAME;
use model::random::SeededRng;

use super::dcos_names;
use super::directory::Directory;
use super::zone::Data;

/// Longest UDP response to a client without EDNS.
const PLAIN_UDP_SIZE: u16 = 512;
/// Longest UDP response to any client: longer ones would be fragmented, and get lost more easily.
const MAX_UDP_SIZE: u16 = 1232;
/// Size in bytes of the EDNS record at the end of responses to EDNS queries.
const EDNS_SIZE: u16 = 11;
/// Size in bytes of the shortest possible record.
const MIN_RECORD_SIZE: u16 = 16;

/// Fields of DNS responses besides the records themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    pub domain: Name,
    /// Time to live of records in seconds.
    pub ttl: u32,
    /// Weight of services. Their priority is 0.
    pub weight: u16,
    /// Name of the name server.
    pub mname: Name,
    /// Mailbox of the person responsible for the zone.
    pub rname: Name,
    /// Refresh interval of secondary servers, in seconds.
    pub refresh: i32,
    /// Retry interval of secondary servers, in seconds.
    pub retry: i32,
    /// Seconds after which secondary servers give up the zone.
    pub expire: i32,
    /// Time in seconds for which clients may cache that a name doesn't exist.
    pub minimum: u32,
    /// Whether responses set the flag RA: queries for other domains are answered, too.
    pub recursion_available: bool,
    /// Whether truncated responses set the TC flag, so that clients retry over TCP.
    pub sets_truncated: bool,
}

/// The action for a received packet.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Sends this response.
    Reply(Vec<u8>),
    /// Forwards the query: the name is in another domain.
    Forward(Name),
    /// Drops the packet, which is not a query.
    Ignore,
}

#[derive(Clone, Debug)]
pub struct Responder {
    authority: Authority,
    /// Zones below `thisdcos.directory`; none if others answer for them.
    dcos_zones: Vec<Name>,
    /// The answer for [`DNS_ZONES_NAME`].
    listed_zones: Vec<Name>,
}

impl Responder {
    pub fn new(authority: Authority) -> Responder {
        Responder { authority, dcos_zones: dcos_names::zones().collect(), listed_zones: Vec::new() }
    }

    /// Leaves names of DC/OS to other servers if the operator has chosen some for these domains.
    #[must_use]
    pub fn with_forwarded<'a>(mut self, domains: impl Iterator<Item = &'a Name>) -> Responder {
        let mut domains = domains.filter(|domain| !domain.is_root());
        let are_forwarded = domains
            .any(|domain| self.dcos_zones.iter().any(|zone| domain.zone_of(zone) || zone.zone_of(domain)));
        if are_forwarded {
            self.dcos_zones.clear();
        }
        self
    }

    /// Tells agents which queries to send: those for its own zones and the `forwarded` ones, or all.
    pub fn list_zones<'a>(&mut self, forwarded: impl Iterator<Item = &'a Name>, wants_all: bool) {
        let served_zones = [self.authority.domain.clone()].into_iter().chain(dcos_names::zones());
        self.listed_zones =
            served_zones.chain(forwarded.cloned()).chain(wants_all.then(Name::root)).collect();
    }

    fn asks_for_zones(&self, query: &Query) -> bool {
        query.query_type() == RecordType::PTR
            && !self.listed_zones.is_empty()
            && query.name().to_ascii() == DNS_ZONES_NAME
    }

    /// Decides what to do with a packet. Responses by TCP may be longer.
    pub fn respond(
        &self,
        directory: &Directory,
        packet: &[u8],
        by_tcp: bool,
        random: &mut SeededRng,
    ) -> Outcome {
        let mut reply = Vec::new();
        if self.answer_addresses(directory, packet, by_tcp, random, &mut reply) {
            return Outcome::Reply(reply);
        }
        self.respond_to_any(directory, packet, by_tcp, random)
    }

    /// Like [`Responder::respond`], but without the fast path of
    /// [`answer_addresses`](Responder::answer_addresses).
    pub fn respond_to_any(
        &self,
        directory: &Directory,
        packet: &[u8],
        by_tcp: bool,
        random: &mut SeededRng,
    ) -> Outcome {
        let Ok(request) = Message::from_vec(packet) else {
            return failure(packet, ResponseCode::FormErr).map_or(Outcome::Ignore, Outcome::Reply);
        };
        // Responding to a response could cause an endless loop.
        if request.metadata.message_type == MessageType::Response {
            return Outcome::Ignore;
        }

        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        response.metadata.checking_disabled = request.metadata.checking_disabled;
        response.metadata.recursion_available = self.authority.recursion_available;
        response.queries.clone_from(&request.queries);
        response.edns = request.edns.as_ref().map(|request_edns| {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_SIZE).set_dnssec_ok(request_edns.flags().dnssec_ok);
            edns
        });

        let limit = if by_tcp { u16::MAX } else { request.max_payload().clamp(PLAIN_UDP_SIZE, MAX_UDP_SIZE) };
        response.metadata.response_code = match &request.queries[..] {
            _ if request.version() > 0 => ResponseCode::BADVERS,
            _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
            [query] if !matches!(query.query_class(), DNSClass::IN | DNSClass::ANY) => ResponseCode::Refused,
            [query] if self.asks_for_zones(query) => {
                let record =
                    |zone: &Name| Record::from_rdata(query.name().clone(), 0, RData::PTR(PTR(zone.clone())));
                response.answers.extend(self.listed_zones.iter().map(record));
                ResponseCode::NoError
            }
            [query] => match self.zone_of(query.name()) {
                None => return Outcome::Forward(query.name().clone()),
                // Before a master has sent its state, it is unknown which names don't exist.
                Some(_) if !directory.is_known() => ResponseCode::ServFail,
                Some(zone) => self.fill(&mut response, directory, zone, query, limit, random),
            },
            _ => ResponseCode::FormErr,
        };

        let sets_truncated = self.authority.sets_truncated && !by_tcp;
        encode(response, limit, sets_truncated).map_or(Outcome::Ignore, Outcome::Reply)
    }

    /// The zone of a name; none if other servers answer for it.
    fn zone_of(&self, name: &Name) -> Option<&Name> {
        [&self.authority.domain].into_iter().chain(&self.dcos_zones).find(|zone| zone.zone_of(name))
    }

    /// Adds the records of a name in a zone to a response.
    fn fill(
        &self,
        response: &mut Message,
        directory: &Directory,
        zone: &Name,
        query: &Query,
        limit: u16,
        random: &mut SeededRng,
    ) -> ResponseCode {
        let name = query.name();
        let kind = query.query_type();
        if matches!(kind, RecordType::AXFR | RecordType::IXFR) {
            return ResponseCode::Refused;
        }

        response.metadata.authoritative = true;
        let node = text(name).and_then(|text| {
            if *zone == self.authority.domain {
                directory.zone().get(&text)
            } else {
                dcos_names::node(directory, &text)
            }
        });

        let is_wanted = |record_type: RecordType| kind == record_type || kind == RecordType::ANY;
        // One more than fits, so that a cut response is detected.
        let max_records = usize::from(limit / MIN_RECORD_SIZE) + 1;
        if let Some(node) = node {
            let by_type =
                [(RecordType::A, node.a()), (RecordType::AAAA, node.aaaa()), (RecordType::SRV, node.srv())];
            for (_, records) in by_type.into_iter().filter(|(kind, _)| is_wanted(*kind)) {
                let chosen = choose(records, max_records, random);
                let records = chosen.iter().filter_map(|data| self.record(name, data));
                response.answers.extend(records);
                response.additionals.extend(self.hosts(directory, &chosen));
            }
        }

        let is_domain = name == zone;
        if is_domain && is_wanted(RecordType::SOA) {
            response.answers.push(self.soa(directory, zone));
        }
        if is_domain && is_wanted(RecordType::NS) {
            let server = RData::NS(NS(self.authority.mname.clone()));
            response.answers.push(Record::from_rdata(name.clone(), self.authority.ttl, server));
        }

        // Mesos-DNS: an SRV query without an answer has no SOA record, so resolvers don't remember that the service isn't there.
        if response.answers.is_empty() && kind != RecordType::SRV {
            response.authorities.push(self.soa(directory, zone));
        }

        // Mesos-DNS: queries of these four types never get NXDOMAIN, which would deny the name for all types.
        let suppresses_nxdomain =
            matches!(kind, RecordType::SRV | RecordType::AAAA | RecordType::SOA | RecordType::NS);
        let exists = node.is_some() || is_domain || suppresses_nxdomain;
        if exists { ResponseCode::NoError } else { ResponseCode::NXDomain }
    }

    fn record(&self, name: &Name, data: &Data) -> Option<Record> {
        let data = match data {
            Data::Address(IpAddr::V4(address)) => RData::A(A(*address)),
            Data::Address(IpAddr::V6(address)) => RData::AAAA(AAAA(*address)),
            Data::Service { target, port } => {
                RData::SRV(SRV::new(0, self.authority.weight, *port, name_of(target)?))
            }
        };
        Some(Record::from_rdata(name.clone(), self.authority.ttl, data))
    }

    /// Addresses of the hosts in SRV records, so that clients need no second query. Mesos-DNS: one of each type.
    fn hosts(&self, directory: &Directory, services: &[&Data]) -> Vec<Record> {
        let target = |data: &&Data| match data {
            Data::Service { target, .. } => Some(target.clone()),
            Data::Address(_) => None,
        };
        let targets: BTreeSet<_> = services.iter().filter_map(target).collect();
        let addresses = |target: &Arc<str>| {
            let node = directory.zone().get(target)?;
            let name = name_of(target)?;
            let first = [node.a().first(), node.aaaa().first()].into_iter().flatten();
            Some(first.filter_map(|(data, _)| self.record(&name, data)).collect::<Vec<_>>())
        };
        targets.iter().filter_map(addresses).flatten().collect()
    }

    fn soa(&self, directory: &Directory, zone: &Name) -> Record {
        let authority = &self.authority;
        let soa = SOA::new(
            authority.mname.clone(),
            authority.rname.clone(),
            directory.serial(),
            authority.refresh,
            authority.retry,
            authority.expire,
            authority.minimum,
        );
        Record::from_rdata(zone.clone(), authority.ttl, RData::SOA(soa))
    }
}

/// Picks up to `max_records` records in random order, since most clients use the first.
fn choose<'a>(records: &'a [(Data, u32)], max_records: usize, random: &mut SeededRng) -> Vec<&'a Data> {
    // Take the records from a random position on, wrapping around at the end.
    let start = usize::try_from(random.below(records.len() as u64)).unwrap_or(0);
    let (head, tail) = records.split_at(start);
    let mut chosen: Vec<&Data> = tail.iter().chain(head).take(max_records).map(|(data, _)| data).collect();
    random.shuffle(&mut chosen);
    chosen
}

/// Converts a queried name to the form of the zone; none if it has characters that no name there has. Mesos-DNS: `.*`
/// is removed.
fn text(name: &Name) -> Option<String> {
    let mut text = String::with_capacity(name.len() + 1);
    for label in name {
        if label == b"*" && !text.is_empty() {
            continue;
        }
        for byte in label {
            if !byte.is_ascii_graphic() || *byte == b'.' {
                return None;
            }
            text.push(char::from(byte.to_ascii_lowercase()));
        }
        text.push('.');
    }
    Some(text)
}

/// Converts a name of the zone to DNS format.
pub(super) fn name_of(text: &str) -> Option<Name> {
    let labels = text.split('.').filter(|label| !label.is_empty());
    Name::from_labels(labels.map(str::as_bytes)).ok()
}

/// Builds an error response to a possibly truncated packet. Returns `None` if it is not a query.
pub fn failure(packet: &[u8], code: ResponseCode) -> Option<Vec<u8>> {
    // The header's 12 bytes begin with the ID and a byte of flags: 0x80 marks a response, and 1 asks for recursion.
    let [id_high, id_low, flags, ..] = *packet else { return None };
    let has_header = packet.len() >= 12;
    let is_response = flags & 0x80 != 0;
    if !has_header || is_response {
        return None;
    }
    let mut response = Message::error_msg(u16::from_be_bytes([id_high, id_low]), OpCode::Query, code);
    response.metadata.recursion_desired = flags & 1 != 0;
    if let Ok(request) = Message::from_vec(packet) {
        response.queries = request.queries;
    }
    response.to_vec().ok()
}

/// Encodes a response. If it is too long, records are left out, additional ones first.
fn encode(mut response: Message, limit: u16, sets_truncated: bool) -> Option<Vec<u8>> {
    let (header, bytes) = emit(&response, limit).ok()?;
    if !header.metadata.truncation {
        return Some(bytes);
    }
    // Count the records that fit without the EDNS record, whose room is reserved, and drop the rest.
    response.additionals.clear();
    let edns = response.edns.take();
    let room = if edns.is_some() { limit - EDNS_SIZE } else { limit };
    let (header, _) = emit(&response, room).ok()?;
    if header.metadata.truncation {
        response.answers.truncate(header.counts.answers.into());
        response.authorities.truncate(header.counts.authorities.into());
        response.metadata.truncation = sets_truncated;
    }
    response.edns = edns;
    emit(&response, limit).ok().map(|(_, bytes)| bytes)
}

/// Encodes as many records as fit; the header reports whether the response is complete.
fn emit(message: &Message, limit: u16) -> Result<(Header, Vec<u8>), ProtoError> {
    let mut bytes = Vec::with_capacity(512);
    let header = {
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_max_size(limit);
        emit_message_parts(
            &message.metadata,
            &mut message.queries.iter(),
            &mut message.answers.iter(),
            &mut message.authorities.iter(),
            &mut message.additionals.iter(),
            message.edns.as_ref(),
            None,
            &mut encoder,
        )?
    };
    Ok((header, bytes))
}

#[cfg(test)]
mod tests;
