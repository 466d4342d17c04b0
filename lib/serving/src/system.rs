//! Load and memory of the host, for `/system/stats.json` and the gauges `system/*`.

use procfs_core::{FromRead as _, LoadAverage, Meminfo};

use crate::metrics::Snapshot;

/// Load and memory of the host. As in Mesos, values that can't be read are left out.
#[derive(Clone, Debug, Default)]
pub struct System {
    load: Option<LoadAverage>,
    cpus: Option<usize>,
    memory: Option<Meminfo>,
}

impl System {
    /// Reads the current values from `/proc`.
    pub fn read() -> System {
        System {
            load: LoadAverage::from_file("/proc/loadavg").ok(),
            cpus: std::thread::available_parallelism().ok().map(usize::from),
            memory: Meminfo::from_file("/proc/meminfo").ok(),
        }
    }

    /// Total memory in bytes.
    pub fn total_memory(&self) -> Option<u64> {
        self.memory.as_ref().map(|memory| memory.mem_total)
    }

    /// The known values, each with its name in `/system/stats.json` and the key of its gauge.
    fn values(&self) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
        // The kernel prints two decimals; widening an f32 would invent more.
        let widen = |average: f32| (f64::from(average) * 100.0).round() / 100.0;
        let load = self.load.as_ref();
        let memory = self.memory.as_ref();
        let all = [
            ("avg_load_1min", "system/load_1min", load.map(|load| widen(load.one))),
            ("avg_load_5min", "system/load_5min", load.map(|load| widen(load.five))),
            ("avg_load_15min", "system/load_15min", load.map(|load| widen(load.fifteen))),
            ("cpus_total", "system/cpus_total", self.cpus.map(|count| count as f64)),
            ("mem_total_bytes", "system/mem_total_bytes", memory.map(|memory| memory.mem_total as f64)),
            ("mem_free_bytes", "system/mem_free_bytes", memory.map(|memory| memory.mem_free as f64)),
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
        let load = LoadAverage::from_read(&b"0.10 1.50 2.00 1/234 5678\n"[..]).ok();
        let system = System { load, ..System::default() };
        assert_eq!(system.values().map(|(_, _, value)| value).collect::<Vec<_>>(), [0.1, 1.5, 2.0]);
        assert_eq!(System::default().json(), b"{}");
        let here: serde_json::Value = serde_json::from_slice(&System::read().json()).unwrap();
        assert!(here["cpus_total"].as_f64() >= Some(1.0) && here["mem_total_bytes"].as_f64() > Some(0.0));
    }
}
