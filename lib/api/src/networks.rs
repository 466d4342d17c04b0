//! Validates the settings of an overlay network, in the master and before `tepui apply` changes anything.

use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use model::networks::{AddressRange, Subnet, check_name};
use model::overview::OverlayNetwork;

/// Maximum number of labels of a network, and bytes of each key and value.
const MAX_LABELS: usize = 16;
const MAX_LABEL_BYTES: usize = 256;
/// The largest VXLAN network identifier (VNI).
pub const MAX_VNI: u32 = (1 << 24) - 1;
/// Prefix lengths of the largest and the smallest subnet.
const PREFIXES: (u8, u8) = (8, 29);

#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The name, subnet or range is malformed.
    #[error(transparent)]
    Syntax(#[from] wire::InvalidInput),
    #[error("the subnet is missing; give one such as 10.0.0.0/24")]
    NoSubnet,
    #[error("the gateway '{gateway}' is outside the usable range {usable}")]
    Gateway { gateway: String, usable: AddressRange },
    #[error("the range {range} is not within the subnet {subnet}")]
    RangeOutside { range: AddressRange, subnet: Subnet },
    #[error("the range has no address for containers; make it larger")]
    EmptyRange,
    #[error("the vni {0} is larger than {MAX_VNI}")]
    Vni(u32),
    #[error(
        "a network has at most {MAX_LABELS} labels, with keys and values of at most {MAX_LABEL_BYTES} bytes"
    )]
    Labels,
    #[error("the subnet {subnet} must have a prefix length from /{largest} to /{smallest}")]
    PrefixLength { subnet: Subnet, largest: u8, smallest: u8 },
    #[error("the subnet {subnet} overlaps {other}, which {purpose}; choose another one")]
    Reserved { subnet: Subnet, other: Subnet, purpose: &'static str },
}

/// A network that an operator creates, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewNetwork {
    pub name: String,
    /// None: the smallest free number.
    pub vni: Option<u32>,
    pub subnet: Subnet,
    pub gateway: Ipv4Addr,
    /// Addresses of which agents get blocks.
    pub range: AddressRange,
    /// Labels, which the master only stores.
    pub labels: BTreeMap<String, String>,
}

impl NewNetwork {
    /// Validates a request. Empty settings get their default: the first usable address is the gateway, and agents get
    /// blocks of the whole subnet.
    pub fn parse(request: &OverlayNetwork) -> Result<NewNetwork, NetworkError> {
        check_name(&request.name)?;
        if request.subnet.is_empty() {
            return Err(NetworkError::NoSubnet);
        }
        let subnet: Subnet = request.subnet.parse()?;
        check_subnet(subnet)?;

        let usable = AddressRange { first: subnet.first(), last: subnet.last() };
        let gateway = match request.gateway.as_str() {
            "" => usable.first,
            text => text.parse::<Ipv4Addr>().ok().filter(|gateway| usable.contains(*gateway)).ok_or_else(
                || NetworkError::Gateway { gateway: text.escape_default().to_string(), usable },
            )?,
        };

        let range = match request.range.as_str() {
            "" => usable,
            text => {
                let range: AddressRange = text.parse()?;
                if !subnet.contains(range.first) || !subnet.contains(range.last) {
                    return Err(NetworkError::RangeOutside { range, subnet });
                }
                // No container gets the network or the broadcast address.
                AddressRange { first: range.first.max(usable.first), last: range.last.min(usable.last) }
            }
        };
        if range.first > range.last || range == (AddressRange { first: gateway, last: gateway }) {
            return Err(NetworkError::EmptyRange);
        }

        if request.vni > MAX_VNI {
            return Err(NetworkError::Vni(request.vni));
        }
        let labels = request.labels.clone();
        let is_too_long = |(key, value): (&String, &String)| key.len().max(value.len()) > MAX_LABEL_BYTES;
        if labels.len() > MAX_LABELS || labels.iter().any(is_too_long) {
            return Err(NetworkError::Labels);
        }

        // 0 means that the request names no VNI.
        let vni = Some(request.vni).filter(|vni| *vni > 0);
        Ok(NewNetwork { name: request.name.clone(), vni, subnet, gateway, range, labels })
    }
}

/// Refuses subnets in which containers can't have addresses.
pub fn check_subnet(subnet: Subnet) -> Result<(), NetworkError> {
    let (largest, smallest) = PREFIXES;
    if !(largest..=smallest).contains(&subnet.prefix()) {
        return Err(NetworkError::PrefixLength { subnet, largest, smallest });
    }
    for (address, prefix, purpose) in [
        (Ipv4Addr::new(10, 215, 0, 0), 16, "is used by the bridge network"),
        (Ipv4Addr::new(127, 0, 0, 0), 8, "is for loopback addresses"),
        (Ipv4Addr::new(224, 0, 0, 0), 3, "is for multicast and reserved addresses"),
        (Ipv4Addr::new(0, 0, 0, 0), 8, "has no host addresses"),
    ] {
        let other = Subnet::around(address, prefix);
        if subnet.overlaps(other) {
            return Err(NetworkError::Reserved { subnet, other, purpose });
        }
    }
    Ok(())
}
