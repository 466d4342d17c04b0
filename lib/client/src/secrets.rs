//! The rules for a secret's value, for `tepui secret set` and the console.

use http::Method;
use http_client::HttpRequest;
use model::secrets::{MAX_SECRET_BYTES, SecretPath};
use wire::InvalidInput;

/// The request to the master that stores a value.
pub fn set_request(path: &SecretPath, value: Vec<u8>) -> Result<HttpRequest, InvalidInput> {
    if value.is_empty() {
        return Err(format!("the value is empty; {path} is unchanged").into());
    }
    if value.len() > MAX_SECRET_BYTES {
        return Err(format!("a secret has at most {} kB", MAX_SECRET_BYTES >> 10).into());
    }
    let request = HttpRequest::post(format!("/secrets{path}"), "application/octet-stream", value.into());
    Ok(HttpRequest { method: Method::PUT, ..request })
}

/// Removes the end of a single line of text, which `echo` and editors add, and its byte order mark. Keys in PEM and
/// binary data stay as they are.
pub fn without_line_end(value: Vec<u8>) -> Vec<u8> {
    let Ok(text) = std::str::from_utf8(&value) else { return value };
    let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text);
    if line.contains(['\n', '\0']) { value } else { line.trim_start_matches('\u{feff}').into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_newline_is_stripped_only_from_single_line_values() {
        for given in ["hush", "hush\n", "hush\r\n", "\u{feff}hush\r\n"] {
            assert_eq!(without_line_end(given.into()), b"hush");
        }
        for same in [&b" a "[..], b"a\nb\n", b"\xff\n", b"\0\n"] {
            assert_eq!(without_line_end(same.into()), same);
        }
    }
}
