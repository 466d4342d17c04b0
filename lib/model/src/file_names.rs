//! Encodes ids as file names. Users may choose ids with nearly any character, so those that a file name can't contain
//! are percent-encoded.

/// Maximum length of the file name in bytes.
const MAX_NAME: usize = 255;

/// Whether the encoded id is short enough for a file name.
pub fn fits(id: &str) -> bool {
    encode(id).len() <= MAX_NAME
}

/// Encodes an id as a file name. Only `%` and characters that a file name can't contain change.
pub fn encode(id: &str) -> String {
    let is_dot_name = matches!(id, "." | "..");
    let mut name = String::with_capacity(id.len());
    for c in id.chars() {
        if is_dot_name || c.is_control() || matches!(c, '/' | '\\' | '%') {
            let mut bytes = [0; 4];
            for byte in c.encode_utf8(&mut bytes).bytes() {
                name.push_str(&format!("%{byte:02X}"));
            }
        } else {
            name.push(c);
        }
    }
    name
}

/// Decodes a file name; none if it isn't the encoding of an id.
pub fn decode(name: &str) -> Option<String> {
    wire::query::decode(name, false).filter(|id| encode(id) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_through_file_names() {
        for (id, name) in [
            ("web.1", "web.1"),
            ("a b:c,d", "a b:c,d"),
            ("é", "é"),
            ("100%", "100%25"),
            (".", "%2E"),
            ("..", "%2E%2E"),
            ("...", "..."),
            ("a/../b", "a%2F..%2Fb"),
            ("a\0b\n", "a%00b%0A"),
            ("\u{85}", "%C2%85"),
        ] {
            assert_eq!(encode(id), name);
            assert_eq!(decode(name).as_deref(), Some(id));
        }
        for strange in ["%2e", "%41", "%", "%4", "a%zz", "%FF", ".", ".."] {
            assert_eq!(decode(strange), None, "{strange}");
        }
        assert!(fits(&"x".repeat(255)) && !fits(&"%".repeat(86)));
    }
}
