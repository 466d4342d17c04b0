//! Other container engines and orchestrators, and the sandbox in which they and tepui are compared.

pub mod dev;
pub mod engines;
pub mod nomad;

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::figures::Figures;
use crate::worker::results_of;

/// Environment variable with the work directory. It is set only inside the sandbox.
const SANDBOX_DIR: &str = "BENCH_SANDBOX_DIR";

/// The memory cap of the sandbox that this process runs in, in GiB.
pub fn memory_cap_gib() -> Result<u64> {
    Ok(std::env::var("BENCH_MEMORY_CAP_KB")?.parse::<u64>()? >> 20)
}

/// Runs `measure` with an empty directory in the sandbox of `confine.sh`, by starting `bench NAME` again there. Its
/// results replace `figures`.
pub fn in_sandbox(
    figures: &mut Figures,
    name: &str,
    measure: fn(&mut Figures, &Path) -> Result<()>,
) -> Result<()> {
    if let Some(dir) = std::env::var_os(SANDBOX_DIR) {
        return measure(figures, Path::new(&dir));
    }
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let mut command = Command::new("bash");
    command
        .args(["-c", include_str!("confine.sh"), "confine.sh"])
        .arg(std::env::current_exe()?)
        .arg(name)
        .env(SANDBOX_DIR, dir.path());
    *figures = results_of(&mut command)?;
    Ok(())
}
