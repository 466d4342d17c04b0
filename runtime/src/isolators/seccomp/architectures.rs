//! The system call ABIs that a filter covers, and the numbers of their calls.

/// The operations of socketcall(2), from 1 on.
#[rustfmt::skip]
const SOCKET_CALLS: [&str; 20] = [
    "socket", "bind", "connect", "listen", "accept", "getsockname", "getpeername", "socketpair", "send", "recv",
    "sendto", "recvfrom", "shutdown", "setsockopt", "getsockopt", "sendmsg", "recvmsg", "accept4", "recvmmsg",
    "sendmmsg",
];

/// The operations of ipc(2).
#[rustfmt::skip]
const IPC_CALLS: [(&str, u64); 12] = [
    ("semop", 1), ("semget", 2), ("semctl", 3), ("semtimedop", 4), ("msgsnd", 11), ("msgrcv", 12), ("msgget", 13),
    ("msgctl", 14), ("shmat", 21), ("shmdt", 22), ("shmget", 23), ("shmctl", 24),
];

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

    pub(super) fn has_wide_arguments(self) -> bool {
        matches!(self, Architecture::X86_64 | Architecture::Aarch64)
    }

    /// Its name in the `architectures` and the `archMap` of a profile.
    pub(super) fn profile_name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "SCMP_ARCH_X86_64",
            Architecture::X86 => "SCMP_ARCH_X86",
            Architecture::Aarch64 => "SCMP_ARCH_AARCH64",
            Architecture::Arm => "SCMP_ARCH_ARM",
        }
    }

    /// Its name in the `arches` of a profile's rule.
    pub(super) fn short_name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "amd64",
            Architecture::X86 => "x86",
            Architecture::Aarch64 => "arm64",
            Architecture::Arm => "arm",
        }
    }

    /// The other way to make a call on 32-bit x86: socketcall(2) or ipc(2), with the operation as its first argument.
    pub(super) fn multiplexer(self, name: &str) -> Option<(&'static str, u64)> {
        if self != Architecture::X86 {
            return None;
        }
        if let Some((operation, _)) = (1..).zip(SOCKET_CALLS).find(|(_, call)| *call == name) {
            return Some(("socketcall", operation));
        }
        IPC_CALLS.iter().find(|(call, _)| *call == name).map(|(_, operation)| ("ipc", *operation))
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

/// Whether any architecture of Linux has a call of this name.
pub(super) fn is_system_call(name: &str) -> bool {
    let architectures = [Architecture::X86_64, Architecture::X86, Architecture::Aarch64, Architecture::Arm];
    architectures.iter().any(|architecture| architecture.number(name).is_some())
        || name.parse::<syscalls::mips::Sysno>().is_ok()
        || name.parse::<syscalls::powerpc::Sysno>().is_ok()
        || name.parse::<syscalls::riscv64::Sysno>().is_ok()
        || name.parse::<syscalls::s390x::Sysno>().is_ok()
}
