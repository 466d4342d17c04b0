//! Finds the keys Ctrl-P Ctrl-Q, which detach a terminal from a container without stopping it, as in Docker.

const CTRL_P: u8 = 0x10;
const CTRL_Q: u8 = 0x11;

/// Looks for both keys in the input.
#[derive(Debug, Default)]
pub struct DetachKeys {
    /// Whether the last key was Ctrl-P, which is held back until the next one.
    is_begun: bool,
}

impl DetachKeys {
    /// Returns the input to forward, and whether both keys followed it.
    pub fn pass(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        let mut forwarded = Vec::with_capacity(typed.len() + 1);
        for &key in typed {
            let follows_ctrl_p = std::mem::replace(&mut self.is_begun, key == CTRL_P);
            if follows_ctrl_p && key == CTRL_Q {
                return (forwarded, true);
            }
            // The Ctrl-P that was held back is ordinary input after all.
            if follows_ctrl_p {
                forwarded.push(CTRL_P);
            }
            if key != CTRL_P {
                forwarded.push(key);
            }
        }
        (forwarded, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_requires_both_keys_in_sequence() {
        for (typed, passed, is_detached) in [
            (&["ls\n"][..], "ls\n", false),
            (&["a\x10\x11b"], "a", true),
            (&["a\x10", "\x11"], "a", true),
            (&["\x10", "b"], "\x10b", false),
            (&["\x10\x10", "\x11"], "\x10", true),
            (&["\x11\x10"], "\x11", false),
        ] {
            let (mut keys, mut all, mut end) = (DetachKeys::default(), Vec::new(), false);
            for part in typed {
                let (passed, is_detached) = keys.pass(part.as_bytes());
                all.extend(passed);
                end |= is_detached;
            }
            assert_eq!((all.as_slice(), end), (passed.as_bytes(), is_detached), "{typed:?}");
        }
    }
}
