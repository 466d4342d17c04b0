//! The system call ABIs that a filter covers, and the numbers of their calls.

/// A system call ABI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Architecture {
    X86_64,
    X86,
    Aarch64,
    Arm,
}

impl Architecture {
    /// This machine's native ABI and its 32-bit ABI.
    pub(super) const SUPPORTED: [Architecture; 2] = if cfg!(target_arch = "aarch64") {
        [Architecture::Aarch64, Architecture::Arm]
    } else {
        [Architecture::X86_64, Architecture::X86]
    };

    /// The kernel's `AUDIT_ARCH_*` constant.
    pub(super) fn audit_arch(self) -> u32 {
        match self {
            Architecture::X86_64 => 0xc000_003e,
            Architecture::X86 => 0x4000_0003,
            Architecture::Aarch64 => 0xc000_00b7,
            Architecture::Arm => 0x4000_0028,
        }
    }

    /// The number of a system call, if this ABI has it.
    pub(super) fn number(self, name: &str) -> Option<u32> {
        let number = match (self, name) {
            // The `syscalls` crate lacks ARM's private calls, and names this aarch64 call `fstatat`.
            (Architecture::Arm, "breakpoint") => 0xf_0001,
            (Architecture::Arm, "cacheflush") => 0xf_0002,
            (Architecture::Arm, "set_tls") => 0xf_0005,
            (Architecture::Aarch64, "newfstatat") => 79,
            (Architecture::X86_64, _) => name.parse::<syscalls::x86_64::Sysno>().ok()?.id(),
            (Architecture::X86, _) => name.parse::<syscalls::x86::Sysno>().ok()?.id(),
            (Architecture::Aarch64, _) => name.parse::<syscalls::aarch64::Sysno>().ok()?.id(),
            (Architecture::Arm, _) => name.parse::<syscalls::arm::Sysno>().ok()?.id(),
        };
        u32::try_from(number).ok()
    }
}
