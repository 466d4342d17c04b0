//! Parts of a URL: the characters to escape, and a host without its port.

use percent_encoding::{AsciiSet, CONTROLS};

/// Characters that strict servers refuse in a path or query. Go escapes the same ones in a path.
pub const ESCAPED_IN_URL: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Removes the port from `host:port`, if there is one. An IPv6 address must be in brackets, and keeps them.
pub fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(host, |(name, _)| name)
}
