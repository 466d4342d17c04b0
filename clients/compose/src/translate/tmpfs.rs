//! Spells the options of a tmpfs.
//!
//! Agents mount the tmpfs of a service read-only if its mode is 555. Deployed services have that spelling, so `ro` would
//! restart them.

use crate::Node;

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

/// The options of a top-level volume, if it is a tmpfs. Docker: unlike with the key `tmpfs`, programs in it can run.
pub(super) fn options_of_volume(volume: &Node) -> Option<String> {
    let options = volume.get("driver_opts").filter(|options| options.text("type") == Some("tmpfs"))?;
    let given = options.text("o").unwrap_or_default().split(',').map(str::trim);
    let words = ["exec"].into_iter().chain(given).filter(|word| !matches!(*word, "" | "defaults"));
    Some(Vec::from_iter(words).join(","))
}

pub(super) fn is_owner_option(option: &str) -> bool {
    matches!(option.trim().split_once('='), Some(("uid" | "gid", _)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::tests::stack;

    #[test]
    fn a_tmpfs_volume_is_a_named_volume_only_if_containers_share_it() {
        let translate = |others: &str| {
            let stack = stack(&format!(
                "services: {{a: {{image: app, volumes: ['run:/run']}}, {others}}}\n\
                 volumes: {{run: {{driver_opts: {{type: tmpfs, device: tmpfs, o: size=1m}}}}}}"
            ));
            assert!(
                stack.warnings.is_empty() && stack.notes.iter().all(|note| !note.message.contains("size"))
            );
            stack.objects[0].definition.to_json()["container"].clone()
        };

        let alone = translate("");
        assert!(alone["docker"]["parameters"].to_string().contains("/run:exec,size=1m"));
        assert!(alone["volumes"][0].is_null());
        let shared = translate("b: {image: app, volumes: ['run:/b']}");
        assert_eq!(shared["volumes"][0]["external"]["options"]["dvdi/tmpfs"], "exec,size=1m");
    }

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
