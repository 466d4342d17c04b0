//! Reads the `Cookie` headers of a request.
//!
//! It works on bytes: browsers send all cookies of a host in one header, and other programs of the domain may have set
//! values that aren't ASCII.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

/// The values of all cookies with this name. Those that aren't UTF-8 are skipped.
pub fn values<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    pairs(headers).filter_map(move |pair| str::from_utf8(value_of(pair, name)?).ok())
}

/// Removes the cookies with these names, and keeps the others byte for byte.
pub fn remove(headers: &mut HeaderMap, names: &[&str]) {
    let is_named = |pair: &[u8]| names.iter().any(|name| value_of(pair, name).is_some());
    if !pairs(headers).any(is_named) {
        return;
    }
    let others: Vec<&[u8]> = pairs(headers).filter(|pair| !is_named(pair)).collect();
    match HeaderValue::from_bytes(&others.join(&b"; "[..])) {
        Ok(others) if !others.is_empty() => headers.insert(COOKIE, others),
        _ => headers.remove(COOKIE),
    };
}

/// All cookies as `name=value`.
fn pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let all = headers.get_all(COOKIE).iter().flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    all.map(<[u8]>::trim_ascii).filter(|pair| !pair.is_empty())
}

fn value_of<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_ascii_cookies_hide_no_others_and_are_kept_unchanged() {
        let sent = [&b"city=Z\xc3\xbcrich; id=1;idle=2; old=\xfc"[..], b"id=\xff; id=a=b;"];
        let mut headers = HeaderMap::new();
        for header in sent {
            headers.append(COOKIE, HeaderValue::from_bytes(header).unwrap());
        }
        assert_eq!(values(&headers, "id").collect::<Vec<_>>(), ["1", "a=b"]);
        remove(&mut headers, &["id"]);
        let kept: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        assert_eq!(kept, [b"city=Z\xc3\xbcrich; idle=2; old=\xfc"]);
        remove(&mut headers, &["city", "idle", "old"]);
        assert!(headers.is_empty());
    }
}
