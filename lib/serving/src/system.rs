//! Load and memory of the host, for `/system/stats.json` and the gauges `system/*`.

use procfs_core::{FromRead as _, LoadAverage};

use crate::metrics::Snapshot;

/// Load and memory of the host. As in Mesos, values that can't be read are left out.
#[derive(Clone, Debug, Default)]
pub struct System {
    load: Option<LoadAverage>,
    cpus: Option<usize>,
    /// The text of `/proc/meminfo`. The parser of procfs needs fields that sandboxes and emulated files lack.
    meminfo: String,
}

impl System {
    /// Reads the current values from `/proc`.
    pub fn read() -> System {
        System {
            load: LoadAverage::from_file("/proc/loadavg").ok(),
            cpus: std::thread::available_parallelism().ok().map(usize::from),
            meminfo: std::fs::read_to_string("/proc/meminfo").unwrap_or_default(),
        }
    }

    /// Total memory in bytes.
    pub fn total_memory(&self) -> Option<u64> {
        self.memory("MemTotal:")
    }

    /// A field of `/proc/meminfo` in bytes.
    fn memory(&self, label: &str) -> Option<u64> {
        let value = self.meminfo.lines().find_map(|line| line.strip_prefix(label))?;
        value.trim().trim_end_matches("kB").trim().parse::<u64>().ok()?.checked_mul(1024)
    }

    /// The known values, each with its name in `/system/stats.json` and the key of its gauge.
    fn values(&self) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
        // The kernel prints two decimals; widening an f32 would invent more.
        let widen = |average: f32| (f64::from(average) * 100.0).round() / 100.0;
        let load = self.load.as_ref();
        let rows = [
            ("avg_load_1min", "system/load_1min", load.map(|load| widen(load.one))),
            ("avg_load_5min", "system/load_5min", load.map(|load| widen(load.five))),
            ("avg_load_15min", "system/load_15min", load.map(|load| widen(load.fifteen))),
            ("cpus_total", "system/cpus_total", self.cpus.map(|count| count as f64)),
            ("mem_total_bytes", "system/mem_total_bytes", self.total_memory().map(|bytes| bytes as f64)),
            ("mem_free_bytes", "system/mem_free_bytes", self.memory("MemFree:").map(|bytes| bytes as f64)),
        ];
        rows.into_iter().filter_map(|(name, key, value)| Some((name, key, value?)))
    }

    /// `/system/stats.json`
    pub fn json(&self) -> Vec<u8> {
        let values = self.values().map(|(name, _, value)| (name.to_owned(), value.into()));
        serde_json::Value::Object(values.collect()).to_string().into_bytes()
    }

    pub fn add_to(&self, snapshot: &mut Snapshot) {
        self.values().for_each(|(_, key, value)| snapshot.gauge(key, value));
        // Not among the `values`, since Mesos' `/system/stats.json` lacks it.
        if let Some(bytes) = self.memory("MemAvailable:") {
            snapshot.gauge("tepui/memory/available_bytes", bytes as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meminfo_fields_are_parsed_independently() {
        let with = |text: &str| System { meminfo: text.to_owned(), ..System::default() };
        assert_eq!(with("MemTotal:       16384 kB\n").total_memory(), Some(16 << 20));
        assert_eq!(with("MemTotal: much\nMemFree:  1 kB\n").json(), br#"{"mem_free_bytes":1024.0}"#);
    }

    #[test]
    fn kernel_statistics_are_parsed() {
        let load = LoadAverage::from_read(&b"0.10 1.50 2.00 1/234 5678\n"[..]).ok();
        let system = System { load, ..System::default() };
        assert_eq!(system.values().map(|(_, _, value)| value).collect::<Vec<_>>(), [0.1, 1.5, 2.0]);
        assert_eq!(System::default().json(), b"{}");
        let here: serde_json::Value = serde_json::from_slice(&System::read().json()).unwrap();
        assert!(here["cpus_total"].as_f64() >= Some(1.0) && here["mem_total_bytes"].as_f64() > Some(0.0));
    }
}
