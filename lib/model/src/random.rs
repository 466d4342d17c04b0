//! Random number generator for reproducible runs. Deterministic logic may use no other randomness.

use uuid::{Builder, Uuid};

/// Random number generator with a seed (SplitMix64): the same sequence for the same seed on every machine. Not for secrets.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// A generator that is seeded with `seed`.
    pub fn new(seed: u64) -> Self {
        SeededRng(seed)
    }

    /// The next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number below `bound`; 0 when the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // The modulo bias is below 2^-32 for the bounds used here.
        self.next_u64().checked_rem(bound).unwrap_or(0)
    }

    /// A number in [0, 1).
    #[allow(clippy::cast_precision_loss)]
    pub fn unit(&mut self) -> f64 {
        // Takes the top 53 bits, which an `f64` holds exactly.
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Shuffles in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            let j = usize::try_from(self.below(i as u64 + 1)).unwrap_or(0);
            items.swap(i, j);
        }
    }

    /// Sixteen bytes in the form of a random (version 4) UUID.
    pub fn uuid(&mut self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.next_u64().to_be_bytes());
        bytes[8..].copy_from_slice(&self.next_u64().to_be_bytes());
        uuid_v4(bytes)
    }
}

/// Sets the version and variant bits of a random UUID.
pub fn uuid_v4(bytes: [u8; 16]) -> [u8; 16] {
    Builder::from_random_bytes(bytes).into_uuid().into_bytes()
}

/// The usual text form of a UUID: 8-4-4-4-12 lower-case hexadecimal digits.
pub fn uuid_text(bytes: &[u8; 16]) -> String {
    Uuid::from_bytes_ref(bytes).hyphenated().encode_lower(&mut Uuid::encode_buffer()).to_owned()
}

/// The inverse of [`uuid_text`]. Other spellings are rejected, because ids are also compared as strings.
pub fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let is_canonical = text.len() == 36 && !text.bytes().any(|byte| byte.is_ascii_uppercase());
    if !is_canonical {
        return None;
    }
    Uuid::try_parse(text).ok().map(Uuid::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_sequence() {
        let (mut a, mut b) = (SeededRng::new(7), SeededRng::new(7));
        assert!((0..100).all(|_| a.next_u64() == b.next_u64()));
        assert_ne!(SeededRng::new(7).next_u64(), SeededRng::new(8).next_u64());
    }

    #[test]
    fn generated_uuids_are_well_formed() {
        let text = uuid_text(&SeededRng::new(1).uuid());
        assert_eq!(text.len(), 36);
        assert_eq!(&text[14..15], "4");
        assert!("89ab".contains(&text[19..20]));
        assert_eq!(parse_uuid(&text), Some(SeededRng::new(1).uuid()));
        for other in [text.to_uppercase(), text.replace('-', ""), format!("{{{text}}}")] {
            assert_eq!(parse_uuid(&other), None, "{other}");
        }
    }
}
