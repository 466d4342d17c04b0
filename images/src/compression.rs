//! Detects the compression format of a stream from its first bytes, and decompresses it.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::fs::FileExt as _;

/// Bytes needed to detect the format.
pub(crate) const MAGIC_LENGTH: usize = 6;
/// Maximum window of a zstd frame, as a power of 2; frames that need more memory are refused.
const MAX_ZSTD_WINDOW: u32 = 27;
/// Memory limit for xz, in KiB.
const MAX_XZ_KIB: u32 = 1 << 17;

/// A compression format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Plain,
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Compression {
    /// Detects the format from the first bytes of a stream.
    pub(crate) fn of(first_bytes: &[u8]) -> Self {
        match first_bytes {
            [0x1f, 0x8b, ..] => Self::Gzip,
            // A frame, or a skippable frame, in which tools store their own data.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            // The first block, or the end marker of an empty stream.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            _ => Self::Plain,
        }
    }

    /// Detects the format of the data at this offset.
    pub(crate) fn at(file: &File, offset: u64) -> io::Result<Self> {
        let mut first = [0; MAGIC_LENGTH];
        let read = file.read_at(&mut first, offset)?;
        Ok(Self::of(&first[..read]))
    }

    /// Decompresses the stream. Concatenated streams count as one.
    pub(crate) fn decoder<'a>(self, reader: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
        Ok(match self {
            Self::Plain => Box::new(reader),
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
            Self::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(reader)?;
                decoder.window_log_max(MAX_ZSTD_WINDOW)?;
                Box::new(decoder)
            }
            Self::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
            Self::Xz => Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, MAX_XZ_KIB)),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// The text as compressed by this program.
    fn compressed(program: &str, text: &'static [u8]) -> Vec<u8> {
        let mut child = Command::new(program)
            .arg("-c")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{program}: {error}"));
        io::Write::write_all(&mut child.stdin.take().unwrap(), text).unwrap();
        child.wait_with_output().unwrap().stdout
    }

    #[test]
    #[ignore = "needs gzip, bzip2, xz, zstd"]
    fn compression_is_detected_by_magic_bytes_and_decoded() {
        testkit::require_programs(&["gzip", "bzip2", "xz", "zstd"]);
        for (program, compression) in [
            ("cat", Compression::Plain),
            ("gzip", Compression::Gzip),
            ("bzip2", Compression::Bzip2),
            ("xz", Compression::Xz),
            ("zstd", Compression::Zstd),
        ] {
            for text in [&b""[..], b"hello"] {
                let bytes = if program == "cat" { text.to_vec() } else { compressed(program, text) };
                assert_eq!(Compression::of(&bytes), compression, "{program}");
                let twice = [bytes.clone(), bytes].concat();
                let mut out = Vec::new();
                compression.decoder(twice.as_slice()).unwrap().read_to_end(&mut out).unwrap();
                assert_eq!(out, text.repeat(2), "{program}");
            }
        }
        // A skippable frame of eight bytes, then a regular one.
        let skipped =
            [&[0x5e, 0x2a, 0x4d, 0x18, 8, 0, 0, 0][..], b"whatever", &compressed("zstd", b"x")].concat();
        let mut out = Vec::new();
        Compression::of(&skipped).decoder(skipped.as_slice()).unwrap().read_to_end(&mut out).unwrap();
        assert_eq!(out, b"x");
    }
}
