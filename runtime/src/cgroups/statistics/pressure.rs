//! Pressure: the kernel's stall information (PSI), and on v1 the counters of memory's three levels.

use std::os::fd::OwnedFd;

use serde::{Deserialize, Serialize};

use super::super::watch::register_event;
use super::super::{Cgroups, Error};
use super::{Directory, Statistics};

/// Time in which processes were stalled for lack of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pressure {
    /// At least one process was stalled.
    pub some: PressureLine,
    /// All processes were stalled at once.
    pub full: Option<PressureLine>,
}

/// Stalled shares of recent time, and the total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PressureLine {
    /// Share of the last 10 seconds, in hundredths of a percent.
    pub avg10_centi: u32,
    /// Of the last minute.
    pub avg60_centi: u32,
    /// Of the last five minutes.
    pub avg300_centi: u32,
    /// Since the container's start, in microseconds.
    pub total_us: u64,
}

pub(super) fn read(directory: &mut Directory, statistics: &mut Statistics) -> Result<(), Error> {
    statistics.psi_cpu = directory.text("cpu.pressure")?.and_then(parse);
    statistics.psi_memory = directory.text("memory.pressure")?.and_then(parse);
    statistics.psi_io = directory.text("io.pressure")?.and_then(parse);
    Ok(())
}

/// Parses `some avg10=0.00 avg60=0.12 avg300=3.45 total=678`, and the same with `full`.
pub(super) fn parse(text: &str) -> Option<Pressure> {
    let find = |kind: &str| text.lines().find_map(|line| line.strip_prefix(kind)).and_then(parse_line);
    Some(Pressure { some: find("some ")?, full: find("full ") })
}

fn parse_line(line: &str) -> Option<PressureLine> {
    let mut pressure = PressureLine::default();
    for (key, value) in line.split_whitespace().filter_map(|word| word.split_once('=')) {
        match key {
            "avg10" => pressure.avg10_centi = hundredths(value)?,
            "avg60" => pressure.avg60_centi = hundredths(value)?,
            "avg300" => pressure.avg300_centi = hundredths(value)?,
            "total" => pressure.total_us = value.parse().ok()?,
            _ => {}
        }
    }
    Some(pressure)
}

/// Parses a percentage with the two decimals that the kernel writes.
fn hundredths(text: &str) -> Option<u32> {
    let (whole, fraction) = text.split_once('.')?;
    let fraction: u32 = fraction.parse().ok().filter(|fraction| *fraction < 100)?;
    whole.parse::<u32>().ok()?.checked_mul(100)?.checked_add(fraction)
}

/// Counters of v1 memory pressure: event descriptors that the kernel increments as long as they are open.
#[derive(Debug)]
pub(crate) struct Counters {
    /// For the levels low, medium and critical: the event descriptor, and the total read from it so far.
    levels: [(OwnedFd, u64); 3],
}

impl Counters {
    /// Adds the current counts to the statistics.
    pub(crate) fn fill(&mut self, statistics: &mut Statistics) {
        for (fd, count) in &mut self.levels {
            // Reading an eventfd returns the events since the last read, and fails if there were none.
            let mut increment = [0; 8];
            if let Ok(8) = rustix::io::read(&*fd, &mut increment) {
                *count = count.saturating_add(u64::from_ne_bytes(increment));
            }
        }
        let [low, medium, critical] = [0, 1, 2].map(|level| Some(self.levels[level].1));
        (statistics.pressure_low, statistics.pressure_medium, statistics.pressure_critical) =
            (low, medium, critical);
    }
}

impl Cgroups {
    /// Starts counting memory pressure. `None` on v2, where the kernel counts it itself, and where memory is not
    /// isolated.
    pub(crate) fn count_pressure(&self) -> Result<Option<Counters>, Error> {
        const FILE: &str = "memory.pressure_level";
        let Some(dir) = self.v1("memory").filter(|dir| dir.join(FILE).exists()) else { return Ok(None) };
        let count = |level: &str| register_event(&dir, FILE, level).map(|fd| (fd, 0));
        Ok(Some(Counters { levels: [count("low")?, count("medium")?, count("critical")?] }))
    }
}
