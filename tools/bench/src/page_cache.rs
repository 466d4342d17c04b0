//! Gives programs that write large files the same start, whichever of them runs first.

use std::io::Write as _;

use anyhow::Result;

/// Writes back the files of earlier programs, and leaves this much free memory that was just in use.
///
/// A hypervisor may take back a guest's free memory. Writing to such pages takes up to 15 times as long, so a program's
/// time would depend on whether the one before it has freed memory.
pub fn prepare(megabytes: u64) -> Result<()> {
    rustix::fs::sync();

    let mut file = tempfile::tempfile_in("/var/tmp")?;
    let megabyte = vec![1; 1 << 20];
    for _ in 0..megabytes {
        file.write_all(&megabyte)?;
    }
    Ok(())
}
