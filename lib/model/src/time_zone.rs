//! Finds time zones by their IANA names.

use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The host's rules for a zone, which its updates keep current, or else the built-in ones. Hosts differ in the names
/// that they know: Debian 13 has moved `US/Eastern` to an optional package.
pub fn find(name: &str) -> Option<TimeZone> {
    find_in(jiff::tz::db(), name)
}

fn find_in(host: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    host.get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use jiff::Timestamp;

    use super::*;

    /// A TZif file of version 1, for a zone that is always one hour ahead of UTC.
    fn one_hour_ahead() -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        [b"TZif".as_slice(), &[0; 16], &counts, &3600_i32.to_be_bytes(), b"\0\0ONE\0"].concat()
    }

    #[test]
    fn built_in_zones_fill_in_for_those_that_the_host_lacks() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("Japan"), one_hour_ahead()).unwrap();
        fs::write(directory.path().join("Turkey"), "TZif, but damaged").unwrap();
        let host = TimeZoneDatabase::from_dir(directory.path()).unwrap();

        for (name, hours) in
            [("Japan", Some(1)), ("US/Eastern", Some(-5)), ("Turkey", Some(2)), ("Mars", None)]
        {
            let offset = find_in(&host, name).map(|zone| zone.to_offset(Timestamp::UNIX_EPOCH));
            assert_eq!(offset.map(|offset| offset.seconds() / 3600), hours, "{name}");
        }
    }
}
