//! The characters to escape in a URL.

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
