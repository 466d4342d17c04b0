//! I/O statistics of block devices. Pure functions.

use serde::{Deserialize, Serialize};

/// Maximum number of devices that are reported.
const MAX_DEVICES: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceIo {
    pub major: u32,
    pub minor: u32,
    /// Bytes.
    pub bytes: IoCounts,
    /// Operations.
    pub operations: IoCounts,
}

/// Counts by kind of operation, as far as the kernel distinguishes them (v2 has neither sync nor async).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IoCounts {
    pub read: Option<u64>,
    pub write: Option<u64>,
    /// Synchronous.
    pub sync: Option<u64>,
    /// Asynchronous.
    pub r#async: Option<u64>,
    /// Discarded (trimmed).
    pub discard: Option<u64>,
    pub total: Option<u64>,
}

/// Parses `io.stat`, one line per device: `254:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=5 dios=6`.
pub(super) fn parse_v2(text: &str) -> Vec<DeviceIo> {
    text.lines().filter_map(device_of_v2).take(MAX_DEVICES).collect()
}

fn device_of_v2(line: &str) -> Option<DeviceIo> {
    let (number, values) = line.split_once(' ')?;
    let (major, minor) = device_number(number)?;
    let mut device = DeviceIo { major, minor, ..DeviceIo::default() };
    for (key, value) in values.split_whitespace().filter_map(|word| word.split_once('=')) {
        let slot = match key {
            "rbytes" => &mut device.bytes.read,
            "wbytes" => &mut device.bytes.write,
            "dbytes" => &mut device.bytes.discard,
            "rios" => &mut device.operations.read,
            "wios" => &mut device.operations.write,
            "dios" => &mut device.operations.discard,
            _ => continue,
        };
        *slot = value.parse().ok();
    }
    for counts in [&mut device.bytes, &mut device.operations] {
        let parts = [counts.read, counts.write, counts.discard];
        counts.total = parts.iter().flatten().copied().reduce(u64::saturating_add);
    }
    (device.bytes != IoCounts::default()).then_some(device)
}

/// Parses `blkio.throttle.io_service_bytes`, one line per device and kind: `254:0 Read 4096`.
pub(super) fn parse_v1(text: &str) -> Vec<DeviceIo> {
    let mut devices = Vec::new();
    add(&mut devices, text, |device| &mut device.bytes);
    devices
}

/// Parses `blkio.throttle.io_serviced`, which has the same format.
pub(super) fn add_operations(devices: &mut Vec<DeviceIo>, text: &str) {
    add(devices, text, |device| &mut device.operations);
}

/// Merges lines such as `254:0 Read 4096` into `devices`. `counts` selects a device's bytes or its operations.
fn add(devices: &mut Vec<DeviceIo>, text: &str, counts: impl Fn(&mut DeviceIo) -> &mut IoCounts) {
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (Some(number), Some(kind), Some(value)) = (words.next(), words.next(), words.next()) else {
            continue;
        };
        let (Some((major, minor)), Ok(value)) = (device_number(number), value.parse()) else { continue };

        let position = devices.iter().position(|device| (device.major, device.minor) == (major, minor));
        let index = match position {
            Some(index) => index,
            None if devices.len() < MAX_DEVICES => {
                devices.push(DeviceIo { major, minor, ..DeviceIo::default() });
                devices.len() - 1
            }
            None => continue,
        };

        let counts = counts(&mut devices[index]);
        let slot = match kind {
            "Read" => &mut counts.read,
            "Write" => &mut counts.write,
            "Sync" => &mut counts.sync,
            "Async" => &mut counts.r#async,
            "Discard" => &mut counts.discard,
            "Total" => &mut counts.total,
            _ => continue,
        };
        *slot = Some(value);
    }
}

fn device_number(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once(':')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}
