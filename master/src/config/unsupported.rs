//! Refuses the flags of Mesos' master that would be unsafe to ignore, each with advice.

use model::flags::{BadFlag, FlagGroup as _, FlagValues, invalid_flag, refuse_all, unsupported};

use crate::flags::{UnsupportedFlags, UnsupportedSwitches};

/// Names all unsupported flags at once.
pub fn refuse_unsupported(values: &FlagValues) -> Result<(), BadFlag> {
    let table = [UnsupportedSwitches::table(), UnsupportedFlags::table()].concat();
    refuse_all(unsupported(values, &table, |name, value| invalid_flag(name, value, advice(name)))?)
}

fn advice(name: &str) -> &'static str {
    match name {
        "master_contender" | "master_detector" => {
            "modules are not supported; leave the flag out and elect the leader with --zk"
        }
        _ => "modules are not supported; leave the flag out",
    }
}
