//! The fields of a packet that firewalls commonly match. Their values are big-endian numbers.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Family,
    Protocol,
    Source4,
    Source6,
    Destination4,
    Destination6,
    /// The destination port.
    Port,
    /// The name of the incoming interface.
    Interface,
    OutputInterface,
}

impl Field {
    /// Its length in bytes.
    pub(crate) fn width(self) -> usize {
        match self {
            Field::Family | Field::Protocol => 1,
            Field::Port => 2,
            Field::Source4 | Field::Destination4 => 4,
            Field::Source6 | Field::Destination6 | Field::Interface | Field::OutputInterface => 16,
        }
    }

    /// The value that begins with `bytes` and continues with `filler`.
    pub(crate) fn pad(self, bytes: &[u8], filler: u8) -> u128 {
        let padded = bytes.iter().copied().chain(std::iter::repeat(filler)).take(self.width());
        padded.fold(0, |value, byte| (value << 8) | u128::from(byte))
    }

    /// A value as big-endian bytes of the field's width.
    pub(super) fn bytes(self, value: u128) -> Vec<u8> {
        value.to_be_bytes()[16 - self.width()..].to_vec()
    }
}
