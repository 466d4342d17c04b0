//! Rotation of a command's output files by size.

use serde::{Deserialize, Serialize};

/// Rotation of both output files by the keeper, which writes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// Standard output.
    pub stdout: RotateBy,
    /// Standard error.
    pub stderr: RotateBy,
    /// Moves full files to `NAME.rotated/START-END` instead of `NAME.1`, so that offsets and timestamps stay valid. At
    /// least one old file is kept then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_offsets: bool,
}

/// How one file is rotated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotateBy {
    /// Maximum size; a file that would exceed it is renamed to `NAME.1`. Less than a page counts as a page.
    pub max_bytes: u64,
    /// Number of old files to keep: `NAME.1` is the newest. 0 keeps none.
    pub keep: u32,
}
