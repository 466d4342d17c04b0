//! The fast path for plain A and AAAA queries, which are nearly all queries. It writes the response byte by
//! byte, without allocating.

use core::net::IpAddr;

use model::random::SeededRng;

use super::{EDNS_SIZE, MAX_UDP_SIZE, PLAIN_UDP_SIZE, Responder};
use crate::logic::directory::Directory;
use crate::logic::zone::{Data, Node};

/// Longest name in bytes.
const MAX_NAME: usize = 255;
/// Size in bytes of the header. The question follows, which begins with its name.
const HEADER_SIZE: u8 = 12;
/// Flags in the third byte of a message.
const RESPONSE: u8 = 0x80;
const AUTHORITATIVE: u8 = 0x04;
const RECURSION_DESIRED: u8 = 0x01;
/// Flags in the fourth byte of a message.
const RECURSION_AVAILABLE: u8 = 0x80;
const AUTHENTIC_DATA: u8 = 0x20;
const CHECKING_DISABLED: u8 = 0x10;
/// Record types.
const A: u8 = 1;
const AAAA: u8 = 28;
const OPT: u8 = 41;

/// A query with a single question, and at most an EDNS record without options.
struct AddressQuery<'a> {
    /// The queried name in the form of the zone.
    name: &'a str,
    /// The question as received.
    question: &'a [u8],
    kind: u8,
    edns: Option<Edns>,
}

struct Edns {
    max_payload: u16,
    /// The byte with the flag DO.
    flags: u8,
}

impl Responder {
    /// Appends the response to `reply` if this is a plain query for the addresses of a name that has some, and they fit.
    /// Otherwise it returns false and appends nothing.
    pub fn answer_addresses(
        &self,
        directory: &Directory,
        packet: &[u8],
        by_tcp: bool,
        random: &mut SeededRng,
        reply: &mut Vec<u8>,
    ) -> bool {
        let mut name = [0; MAX_NAME];
        let Some(query) = AddressQuery::read(packet, &mut name) else { return false };
        if !directory.is_known() {
            return false;
        }

        // A record takes 12 bytes besides its address of 4 or 16.
        let (records, record_size) = match self.plain_node(directory, query.name) {
            Some(node) if query.kind == A => (node.a(), 16),
            Some(node) => (node.aaaa(), 28),
            None => return false,
        };

        let max_payload = query.edns.as_ref().map_or(PLAIN_UDP_SIZE, |edns| edns.max_payload);
        let limit = if by_tcp { u16::MAX } else { max_payload.clamp(PLAIN_UDP_SIZE, MAX_UDP_SIZE) };
        let size = usize::from(HEADER_SIZE) + query.question.len() + records.len() * record_size;
        if records.is_empty() || size + usize::from(EDNS_SIZE) > usize::from(limit) {
            return false;
        }

        let [id_high, id_low, flags, more_flags, ..] = *packet else { return false };
        let recursion = if self.authority.recursion_available { RECURSION_AVAILABLE } else { 0 };
        let [count_high, count_low] = u16::try_from(records.len()).unwrap_or(u16::MAX).to_be_bytes();
        reply.extend_from_slice(&[id_high, id_low]);
        reply.push(RESPONSE | AUTHORITATIVE | (flags & RECURSION_DESIRED));
        reply.push(recursion | (more_flags & CHECKING_DISABLED));
        // The counts of questions, answers, authorities and additional records.
        reply.extend_from_slice(&[0, 1, count_high, count_low, 0, 0, 0, query.edns.is_some().into()]);
        reply.extend_from_slice(query.question);

        let start = reply.len();
        records.iter().for_each(|(data, _)| self.write_address(data, reply));
        shuffle(&mut reply[start..], record_size, random);

        if let Some(edns) = query.edns {
            // An OPT record with this server's payload size. It echoes the DO flag (0x80).
            let [high, low] = MAX_UDP_SIZE.to_be_bytes();
            reply.extend_from_slice(&[0, 0, OPT, high, low, 0, 0, edns.flags & 0x80, 0, 0, 0]);
        }
        true
    }

    /// The records of a name in the cluster's domain, or of a VIP.
    fn plain_node<'a>(&self, directory: &'a Directory, name: &str) -> Option<&'a Node> {
        let prefix = name.strip_suffix('.')?.strip_suffix(directory.rules.domain.as_str());
        if prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.')) {
            return directory.zone().get(name);
        }
        if self.dcos_zones.is_empty() {
            return None;
        }
        directory.virtual_zone.get(name)
    }

    fn write_address(&self, data: &Data, reply: &mut Vec<u8>) {
        let mut write = |kind: u8, octets: &[u8], size: u8| {
            // A pointer to the question's name, the type and the class IN; then the TTL, the data's length and the data.
            reply.extend_from_slice(&[0xc0, HEADER_SIZE, 0, kind, 0, 1]);
            reply.extend_from_slice(&self.authority.ttl.to_be_bytes());
            reply.extend_from_slice(&[0, size]);
            reply.extend_from_slice(octets);
        };
        match data {
            Data::Address(IpAddr::V4(address)) => write(A, &address.octets(), 4),
            Data::Address(IpAddr::V6(address)) => write(AAAA, &address.octets(), 16),
            Data::Service { .. } => {}
        }
    }
}

impl<'a> AddressQuery<'a> {
    /// Reads a packet; none if it is another kind of query. `name` has the room for the name.
    fn read(packet: &'a [u8], name: &'a mut [u8; MAX_NAME]) -> Option<AddressQuery<'a>> {
        // The header: id, flags, and the counts of questions (1), answers (0), authorities (0) and additional records.
        let [_, _, flags, more_flags, 0, 1, 0, 0, 0, 0, 0, additionals, questions @ ..] = packet else {
            return None;
        };
        if flags & !RECURSION_DESIRED != 0 || more_flags & !(AUTHENTIC_DATA | CHECKING_DISABLED) != 0 {
            return None;
        }
        let (name, rest) = read_name(questions, name)?;
        // The question's type, and its class, which must be IN (1).
        let [0, kind @ (A | AAAA), 0, 1, rest @ ..] = rest else { return None };
        // An OPT record: the root name, its type, the payload size, no extended code, version 0, flags, and no options.
        let edns = match (additionals, rest) {
            (0, []) => None,
            (1, [0, 0, OPT, high, low, 0, 0, flags, _, 0, 0]) => {
                Some(Edns { max_payload: u16::from_be_bytes([*high, *low]), flags: *flags })
            }
            _ => return None,
        };
        let question = questions.get(..questions.len() - rest.len())?;
        Some(AddressQuery { name, question, kind: *kind, edns })
    }
}

/// Reads a name and converts it to the form of the zone. Also returns the bytes after it.
fn read_name<'a>(mut packet: &'a [u8], text: &'a mut [u8; MAX_NAME]) -> Option<(&'a str, &'a [u8])> {
    let mut length = 0;
    loop {
        let (size, rest) = packet.split_first()?;
        if *size == 0 {
            return Some((core::str::from_utf8(text.get(..length)?).ok()?, rest));
        }
        // Larger numbers are pointers to other names.
        if *size >= 64 {
            return None;
        }

        let (label, rest) = rest.split_at_checked((*size).into())?;
        let is_plain = |byte: &u8| byte.is_ascii_graphic() && *byte != b'.';
        if label == b"*" || !label.iter().all(is_plain) {
            return None;
        }

        let slot = text.get_mut(length..=length + label.len())?;
        let (dot, copy) = slot.split_last_mut()?;
        copy.copy_from_slice(label);
        copy.make_ascii_lowercase();
        *dot = b'.';
        length += label.len() + 1;
        packet = rest;
    }
}

/// Shuffles records that all have the same size, since most clients use the first.
fn shuffle(records: &mut [u8], record_size: usize, random: &mut SeededRng) {
    for last in (1..records.len() / record_size).rev() {
        let chosen = usize::try_from(random.below(last as u64 + 1)).unwrap_or(0);
        let (head, tail) = records.split_at_mut(last * record_size);
        if chosen < last {
            head[chosen * record_size..][..record_size].swap_with_slice(&mut tail[..record_size]);
        }
    }
}
