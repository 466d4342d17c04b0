//! Load and memory of the host, for `/system/stats.json` and the gauges `system/*`.

use crate::metrics::Snapshot;

/// Load and memory of the host. As in Mesos, values that can't be read are left out.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct System {
    /// Load averages over 1, 5 and 15 minutes.
    pub load: Option<[f64; 3]>,
    /// Number of processors.
    pub cpus: Option<f64>,
    /// In bytes.
    pub memory_total: Option<f64>,
    /// In bytes.
    pub memory_free: Option<f64>,
}

impl System {
    /// Reads the current values from `/proc`, which takes a few microseconds.
    pub fn read() -> System {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let cpus = std::thread::available_parallelism().ok();
        System {
            cpus: cpus.and_then(|count| u32::try_from(count.get()).ok()).map(f64::from),
            ..System::parse(&load, &memory)
        }
    }

    fn parse(load: &str, memory: &str) -> System {
        let mut loads = load.split_whitespace().map_while(|word| word.parse::<f64>().ok());
        let load = (|| Some([loads.next()?, loads.next()?, loads.next()?]))();
        let bytes = |name: &str| {
            let line = memory.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
            let kilobytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
            Some(kilobytes * 1024.0)
        };
        System { load, cpus: None, memory_total: bytes("MemTotal"), memory_free: bytes("MemFree") }
    }

    /// The known values, each with its name in `/system/stats.json` and the key of its gauge.
    fn values(&self) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
        let load = |at: usize| self.load.map(|load| load[at]);
        let all = [
            ("avg_load_1min", "system/load_1min", load(0)),
            ("avg_load_5min", "system/load_5min", load(1)),
            ("avg_load_15min", "system/load_15min", load(2)),
            ("cpus_total", "system/cpus_total", self.cpus),
            ("mem_total_bytes", "system/mem_total_bytes", self.memory_total),
            ("mem_free_bytes", "system/mem_free_bytes", self.memory_free),
        ];
        all.into_iter().filter_map(|(name, key, value)| Some((name, key, value?)))
    }

    /// `/system/stats.json`
    pub fn json(&self) -> Vec<u8> {
        let values = self.values().map(|(name, _, value)| (name.to_owned(), value.into()));
        serde_json::Value::Object(values.collect()).to_string().into_bytes()
    }

    pub fn add_to(&self, snapshot: &mut Snapshot) {
        self.values().for_each(|(_, key, value)| snapshot.gauge(key, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kernel_writes_is_read() {
        let memory = "MemTotal:       16384 kB\nMemFree:  1024 kB\nMemAvailable: 7 kB\n";
        let system = System::parse("0.10 1.50 2.00 1/234 5678\n", memory);
        assert_eq!(system.load, Some([0.1, 1.5, 2.0]));
        assert_eq!((system.memory_total, system.memory_free), (Some(16_777_216.0), Some(1_048_576.0)));
        assert_eq!(System::parse("", "MemTotal: much"), System::default());
        assert_eq!(System::default().json(), b"{}");
        let here: serde_json::Value = serde_json::from_slice(&System::read().json()).unwrap();
        assert!(here["cpus_total"].as_f64() >= Some(1.0) && here["mem_total_bytes"].as_f64() > Some(0.0));
    }
}
