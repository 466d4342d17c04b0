//! Compresses and decompresses bodies. Mesos compresses responses of 1024 bytes and more when the client accepts gzip,
//! but never streams.

use std::io::{self, Read as _, Write as _};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

/// Smaller bodies aren't compressed.
pub const MIN_SIZE: usize = 1024;

/// Whether the client accepts gzip: by name without `q=0`, or as `*`.
pub fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    let mut accepts_wildcard = false;
    for coding in values.flat_map(|value| value.split(',')) {
        let (name, parameters) = coding.split_once(';').unwrap_or((coding, ""));
        let is_refused = parameters
            .trim()
            .strip_prefix("q=")
            .is_some_and(|q| q.trim().parse::<f32>().is_ok_and(|q| q <= 0.0));
        match name.trim() {
            name if name.eq_ignore_ascii_case("gzip") => return !is_refused,
            "*" => accepts_wildcard = !is_refused,
            _ => {}
        }
    }
    accepts_wildcard
}

pub fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder.write_all(body).and_then(|()| encoder.finish()).expect("writing to memory doesn't fail")
}

/// Decompresses a body; none if the result is longer than `max_bytes`.
pub fn decompress(compressed: &[u8], max_bytes: usize) -> io::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    MultiGzDecoder::new(compressed).take((max_bytes as u64).saturating_add(1)).read_to_end(&mut body)?;
    Ok(Some(body).filter(|body| body.len() <= max_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_negotiated_from_accept_encoding() {
        let accepted = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, value.parse().unwrap());
            is_accepted(&headers)
        };
        assert!(!is_accepted(&HeaderMap::new()));
        for yes in ["gzip", "deflate, gzip;q=0.5", "GZIP", "*", "br, *;q=0.1"] {
            assert!(accepted(yes), "{yes}");
        }
        for no in ["", "deflate", "gzip;q=0", "*, gzip;q=0.0", "identity"] {
            assert!(!accepted(no), "{no}");
        }
    }

    #[test]
    fn gzip_round_trips() {
        let body = "tepui ".repeat(1000);
        let small = compress(body.as_bytes());
        assert!(small.len() < body.len() / 10);
        let mut back = String::new();
        flate2::read::GzDecoder::new(&small[..]).read_to_string(&mut back).unwrap();
        assert_eq!(back, body);
    }
}
