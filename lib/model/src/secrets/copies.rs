//! The names of the secrets that carry a stack's mounted files. Each ends with a digest of its content.

/// Number of hexadecimal digits in that digest.
const DIGEST_LENGTH: usize = 16;

/// The path of a file's copy without its digest; `None` for any other text.
pub fn without_digest(path: &str) -> Option<&str> {
    let (prefix, digest) = path.rsplit_once('-')?;
    let is_digest = digest.len() == DIGEST_LENGTH && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_digest && prefix.rsplit('/').next()?.starts_with("stack-")).then_some(prefix)
}
