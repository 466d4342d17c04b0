//! Spells a read-only tmpfs: agents mount the tmpfs of a service read-only if its mode is 555. Deployed services have that
//! spelling, so `ro` would restart them.

/// The last option of a read-only tmpfs. A project's directory has that mode too, but as its only option.
const READ_ONLY: &str = ",mode=555";

/// Replaces `ro` in comma-separated options. As in mount(8), the last of `ro` and `rw` counts.
pub(super) fn apply_read_only(options: &str) -> String {
    let mut words: Vec<&str> = options.split(',').map(str::trim).collect();
    if !words.contains(&"ro") {
        return options.to_owned();
    }
    let is_read_only = words.iter().rfind(|word| matches!(**word, "ro" | "rw")) == Some(&"ro");
    words.retain(|word| !matches!(*word, "" | "ro" | "rw"));
    if !is_read_only {
        return words.join(",");
    }
    // These have no effect on a directory that stays empty.
    words.retain(|word| !matches!(word.split('=').next(), Some("mode" | "uid" | "gid")));
    words.push("nodev");
    words.join(",") + READ_ONLY
}

pub(super) fn is_owner_option(option: &str) -> bool {
    matches!(option.trim().split_once('='), Some(("uid" | "gid", _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ro_becomes_a_mode_unless_rw_follows() {
        for (options, expected) in [
            ("ro", "nodev,mode=555"),
            ("rw, mode=700,size=1m, ro", "size=1m,nodev,mode=555"),
            ("ro,mode=700,rw", "mode=700"),
            ("rw,mode=700", "rw,mode=700"),
            ("", ""),
        ] {
            assert_eq!(apply_read_only(options), expected, "{options}");
        }
    }
}
