//! Chooses the entry of an index that fits this host.

use super::document::Descriptor;

/// Operating system and processor, with Go's names as in the image specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Platform {
    pub(crate) os: String,

    pub(crate) architecture: String,

    pub(crate) variant: Option<String>,
}

impl Platform {
    /// The platform of this host.
    pub(crate) fn host() -> Self {
        let architecture = go_architecture(std::env::consts::ARCH).to_owned();
        let variant = match architecture.as_str() {
            "arm64" => Some("v8".to_owned()),
            "arm" => Some("v7".to_owned()),
            _ => None,
        };
        Self { os: "linux".into(), architecture, variant }
    }

    /// How well an image of `self` runs on `host`: 0 is a perfect fit, `None` not at all.
    pub(crate) fn fit(&self, host: &Self) -> Option<u8> {
        if self.os != host.os {
            return None;
        }
        let (architecture, host_architecture) =
            (go_architecture(&self.architecture), host.architecture.as_str());
        match (architecture, host_architecture) {
            _ if architecture == host_architecture => {
                variant_fit(architecture, self.variant.as_deref(), host.variant.as_deref())
            }
            // A 32-bit image runs on the 64-bit processor, but is a poor fit.
            ("386", "amd64") | ("arm", "arm64") => Some(100),
            _ => None,
        }
    }

    /// The best entry. Entries without a platform come after every entry that names a fitting one.
    pub(crate) fn choose<'a>(&self, entries: &'a [Descriptor]) -> Option<&'a Descriptor> {
        let rank = |entry: &Descriptor| match &entry.platform {
            Some(platform) => platform.fit(self),
            None => Some(u8::MAX),
        };
        let fitting = entries.iter().filter_map(|entry| Some((rank(entry)?, entry)));
        fitting.min_by_key(|(rank, _)| *rank).map(|(_, entry)| entry)
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) if !variant.is_empty() => write!(f, "/{variant}"),
            _ => Ok(()),
        }
    }
}

fn go_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "loongarch64" => "loong64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// The penalty of an image's variant: 0 is best, `None` doesn't run. On arm the nearest variant up to the host's wins; on
/// arm64 and amd64 the baseline does.
fn variant_fit(architecture: &str, variant: Option<&str>, host: Option<&str>) -> Option<u8> {
    // The number in a variant such as `v7`, or `default` if there is no variant.
    let number = |v: Option<&str>, default: u8| match v {
        None | Some("") => Some(default),
        Some(text) => text.strip_prefix('v')?.parse::<u8>().ok(),
    };
    match architecture {
        "arm64" => number(variant, 8)?.checked_sub(8).map(|extra| extra.saturating_mul(10)),
        "arm" => number(host, 7)?.checked_sub(number(variant, 7)?),
        "amd64" => number(variant, 1).filter(|n| *n <= amd64_level()).map(|n| n.saturating_sub(1)),
        _ => Some(0),
    }
}

#[cfg(target_arch = "x86_64")]
fn amd64_level() -> u8 {
    use std::arch::is_x86_feature_detected as has;
    let v2 = has!("sse4.2") && has!("ssse3") && has!("popcnt") && has!("cmpxchg16b");
    let v3 =
        v2 && has!("avx2") && has!("bmi1") && has!("bmi2") && has!("fma") && has!("lzcnt") && has!("movbe");
    1 + u8::from(v2) + u8::from(v3)
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_level() -> u8 {
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> Platform {
        let mut parts = text.split('/').map(str::to_owned);
        let (os, architecture) = (parts.next().unwrap(), parts.next().unwrap());
        Platform { os, architecture, variant: parts.next() }
    }

    fn chosen(host: &str, entries: &[&str]) -> Option<usize> {
        let entries: Vec<Descriptor> = entries
            .iter()
            .enumerate()
            .map(|(i, p)| Descriptor::for_test(i as u64, (!p.is_empty()).then(|| platform(p))))
            .collect();
        platform(host).choose(&entries).map(|e| usize::try_from(e.size).unwrap())
    }

    #[test]
    fn closest_platform_is_selected_from_an_index() {
        let amd = "linux/amd64";
        assert_eq!(chosen(amd, &["linux/arm64", "linux/amd64"]), Some(1));
        assert_eq!(chosen(amd, &["unknown/unknown", "windows/amd64", "linux/s390x"]), None);
        assert_eq!(chosen(amd, &["linux/386", "", "linux/amd64", "linux/amd64"]), Some(2));
        assert_eq!(chosen(amd, &["linux/386", ""]), Some(0));
        assert_eq!(chosen(amd, &["", "linux/arm64"]), Some(0));
        assert_eq!(chosen(amd, &["linux/amd64/v9", "linux/amd64/v1"]), Some(1));
        assert_eq!(chosen("linux/arm/v7", &["linux/arm/v5", "linux/arm/v6", "linux/arm/v8"]), Some(1));
        assert_eq!(chosen("linux/arm64/v8", &["linux/arm/v7", "linux/arm64/v8"]), Some(1));
        assert_eq!(chosen("linux/arm64/v8", &["linux/arm64/vx"]), None);
        assert_eq!(chosen("linux/arm64/v8", &["linux/arm64/v34", "linux/arm64/v9"]), Some(1));
    }
}
