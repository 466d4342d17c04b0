//! Linux capabilities by name, and which of them a container gets by default.
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A Linux capability that this build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Capability(caps::Capability);

impl Capability {
    pub(crate) const DAC_OVERRIDE: Self = Self(caps::Capability::CAP_DAC_OVERRIDE);

    /// Docker's fourteen except `NET_RAW` (packet spoofing) and `MKNOD` (device nodes).
    #[must_use]
    pub fn defaults() -> BTreeSet<Self> {
        use caps::Capability as C;
        [
            C::CAP_CHOWN,
            C::CAP_DAC_OVERRIDE,
            C::CAP_FSETID,
            C::CAP_FOWNER,
            C::CAP_SETGID,
            C::CAP_SETUID,
            C::CAP_SETFCAP,
            C::CAP_SETPCAP,
            C::CAP_NET_BIND_SERVICE,
            C::CAP_SYS_CHROOT,
            C::CAP_KILL,
            C::CAP_AUDIT_WRITE,
        ]
        .into_iter()
        .map(Self)
        .collect()
    }

    /// All capabilities that this build supports.
    #[must_use]
    pub fn all() -> BTreeSet<Self> {
        caps::all().into_iter().map(Self).collect()
    }

    /// The number the kernel uses.
    #[must_use]
    pub fn index(self) -> u8 {
        self.0.index()
    }
}

impl PartialOrd for Capability {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Capability {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.index().cmp(&other.index())
    }
}

/// A name that no capability has.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a Linux capability")]
pub struct UnknownCapability(String);

impl FromStr for Capability {
    type Err = UnknownCapability;

    /// Parses `CAP_CHOWN` or `chown`, in any case.
    fn from_str(name: &str) -> Result<Self, UnknownCapability> {
        let upper = name.to_ascii_uppercase();
        let full = if upper.starts_with("CAP_") { upper } else { format!("CAP_{upper}") };
        caps::Capability::from_str(&full).map(Self).map_err(|_| UnknownCapability(name.to_owned()))
    }
}

impl TryFrom<String> for Capability {
    type Error = UnknownCapability;

    fn try_from(name: String) -> Result<Self, UnknownCapability> {
        name.parse()
    }
}

impl From<Capability> for String {
    fn from(capability: Capability) -> Self {
        capability.to_string()
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_capabilities_exclude_net_raw_and_mknod() {
        let names: Vec<String> = Capability::defaults().iter().map(ToString::to_string).collect();
        assert_eq!(names.len(), 12);
        assert!(!names.contains(&"CAP_NET_RAW".to_owned()));
        assert!(!names.contains(&"CAP_MKNOD".to_owned()));
    }

    #[test]
    fn names_are_accepted_with_and_without_prefix() {
        assert_eq!("chown".parse::<Capability>(), "CAP_CHOWN".parse());
        assert!("CAP_EVERYTHING".parse::<Capability>().is_err());
    }
}
