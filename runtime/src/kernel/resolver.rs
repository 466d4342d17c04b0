//! Reverse lookups through the C library, which follows the host's `nsswitch.conf`.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};

use rustix::net::addr::SocketAddrArg as _;

/// NI_MAXHOST.
const MAX_NAME: libc::socklen_t = 1025;

/// The name of an address, or the address as text if it has none. `None` if the lookup fails. Blocks.
pub fn reverse_lookup(ip: IpAddr) -> Option<String> {
    let address = SocketAddr::new(ip, 0).as_any();
    let mut name = [0u8; MAX_NAME as usize];
    // SAFETY: the address is valid for its length and the buffer for `MAX_NAME` bytes; no service is requested.
    let code = unsafe {
        libc::getnameinfo(
            address.as_ptr().cast(),
            address.addr_len(),
            name.as_mut_ptr().cast(),
            MAX_NAME,
            std::ptr::null_mut(),
            0,
            0,
        )
    };
    if code != 0 {
        return None;
    }
    Some(CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?.to_owned())
}
