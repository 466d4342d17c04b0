//! Tells whether a client and an agent see the same directory on the same host. Host names, addresses and paths can't:
//! they repeat between machines.

/// Has a random id of the running kernel.
pub const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Differs between hosts that are containers on one kernel.
pub const NETWORK_NAMESPACE: &str = "/proc/self/ns/net";

/// The id of a directory, from the text of [`BOOT_ID`], the inode of [`NETWORK_NAMESPACE`], and its own device and inode.
pub fn directory_id(boot_id: &str, network: u64, device: u64, inode: u64) -> String {
    format!("{}.{network}.{device}.{inode}", boot_id.trim())
}
