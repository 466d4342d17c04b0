//! Reports from the init to the keeper: frames of three little-endian 32-bit words, each written in one call.

/// Length of one report in bytes; the reader reads exactly this number at a time.
pub const REPORT_SIZE: usize = 12;

/// An event of the command. If the stream ends without [`InitReport::Ended`] or one of the failures, the init itself
/// was killed (by a kill of the whole container, or out of memory).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitReport {
    /// The command's program runs: execve(2) succeeded.
    Running {
        /// Its process id, as the container sees it.
        pid: i32,
    },
    /// The command's program could not be executed. Nothing follows.
    ExecFailed {
        /// Error of execve(2): ENOENT, EACCES, ENOEXEC …
        errno: i32,
        /// With ENOENT: the file itself exists, so its interpreter or loader is missing.
        program_found: bool,
    },
    /// The command's own process exited. Nothing follows.
    Ended {
        /// The status from wait(2).
        wait_status: i32,
    },
    /// The init could not fork. Nothing follows.
    Broken { errno: i32 },
}

impl InitReport {
    /// Encodes a report as the init does, for a process that reports in its place (when the command is an init itself).
    #[must_use]
    pub fn encode(self) -> [u8; REPORT_SIZE] {
        // The first word is the frame's tag, as in `pid1/mod.rs`.
        let words = match self {
            Self::Running { pid } => [1, pid, 0],
            Self::ExecFailed { errno, program_found } => [2, errno, i32::from(program_found)],
            Self::Ended { wait_status } => [3, wait_status, 0],
            Self::Broken { errno } => [4, errno, 0],
        };
        let mut bytes = [0; REPORT_SIZE];
        for (chunk, word) in bytes.chunks_exact_mut(4).zip(words) {
            chunk.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }
}

/// Decodes one report; `None` when the bytes are invalid.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<InitReport> {
    let bytes: &[u8; REPORT_SIZE] = bytes.try_into().ok()?;
    let word = |at: usize| i32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    // The first word is the frame's tag, as in `pid1/mod.rs`.
    match (word(0), word(4), word(8)) {
        (1, pid, 0) => Some(InitReport::Running { pid }),
        (2, errno, found @ (0 | 1)) => Some(InitReport::ExecFailed { errno, program_found: found == 1 }),
        (3, wait_status, 0) => Some(InitReport::Ended { wait_status }),
        (4, errno, 0) => Some(InitReport::Broken { errno }),
        _ => None,
    }
}
