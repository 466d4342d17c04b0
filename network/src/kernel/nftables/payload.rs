//! The positions of the fields of Ethernet, IP, TCP and UDP headers.

use crate::kernel::netfilter::{
    NFT_PAYLOAD_LL_HEADER, NFT_PAYLOAD_NETWORK_HEADER, NFT_PAYLOAD_TRANSPORT_HEADER,
};

/// A field of a header. Its offset and length are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Payload {
    /// The header.
    pub base: u32,
    pub offset: u32,
    pub length: u32,
}

impl Payload {
    /// Its header and offset. Other programs' rules load prefixes of fields, and adjacent fields at once.
    pub(crate) fn start(self) -> (u32, u32) {
        (self.base, self.offset)
    }

    pub(super) fn first_byte(self) -> Payload {
        Payload { length: 1, ..self }
    }
}

pub(crate) const MAC_DESTINATION: Payload = Payload { base: NFT_PAYLOAD_LL_HEADER, offset: 0, length: 6 };
pub(crate) const MAC_SOURCE: Payload = Payload { base: NFT_PAYLOAD_LL_HEADER, offset: 6, length: 6 };

pub(crate) const IPV4_VERSION_AND_LENGTH: Payload =
    Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 0, length: 1 };
pub(crate) const IPV4_TTL: Payload = Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 8, length: 1 };
pub(crate) const IPV4_CHECKSUM: Payload = Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 10, length: 2 };
pub(crate) const IPV4_PROTOCOL: Payload = Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 9, length: 1 };
pub(crate) const IPV4_SOURCE: Payload = Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 12, length: 4 };
pub(crate) const IPV4_DESTINATION: Payload =
    Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 16, length: 4 };

pub(crate) const IPV6_NEXT_HEADER: Payload =
    Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 6, length: 1 };
pub(crate) const IPV6_SOURCE: Payload = Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 8, length: 16 };
pub(crate) const IPV6_DESTINATION: Payload =
    Payload { base: NFT_PAYLOAD_NETWORK_HEADER, offset: 24, length: 16 };

pub(crate) const SOURCE_PORT: Payload = Payload { base: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2 };
pub(crate) const DESTINATION_PORT: Payload =
    Payload { base: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 };
pub(crate) const TCP_FLAGS: Payload = Payload { base: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 13, length: 1 };
