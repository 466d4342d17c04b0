//! Reads the files to download into the sandbox: `fetch`, and the older `uris`.

use scheduling::json::{Field, shortened};

use crate::logic::spec::Fetch;

/// Marathon: files from `uris` are unpacked if their names end like this.
const ARCHIVES: [&str; 9] =
    [".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip", ".tar", ".gz"];
const MAX_URI_LENGTH: usize = 1024;

/// Reads the files from `fetch`, or from `uris` if `fetch` is empty.
pub(super) fn read(app: &Field<'_>) -> Vec<Fetch> {
    let (fetch, uris) = (app.get("fetch"), app.get("uris").items());
    let from_uris = uris.iter().filter_map(|item| {
        let uri = read_uri(item)?;
        let name = uri.split(['?', '#']).next().unwrap_or_default();
        let extract = ARCHIVES.iter().any(|extension| name.ends_with(extension));
        Some(Fetch { uri, extract, executable: false, cache: false, dest_path: None })
    });
    let (from_fetch, from_uris): (Vec<Fetch>, Vec<Fetch>) = (read_list(&fetch), from_uris.collect());
    if fetch.items().is_empty() {
        return from_uris;
    }
    // Responses have both `uris` and `fetch`, and clients send them back, so only a difference is an error.
    if !uris.is_empty() && !from_fetch.iter().map(|file| &file.uri).eq(from_uris.iter().map(|file| &file.uri))
    {
        app.refuse_at("/uris", "may not be set in conjunction with fetch");
    }
    from_fetch
}

/// Reads files in the current form, which pods have, too.
pub(super) fn read_list(field: &Field<'_>) -> Vec<Fetch> {
    let read = |item: &Field<'_>| {
        Some(Fetch {
            uri: read_uri(&item.get("uri"))?,
            extract: item.get("extract").boolean().unwrap_or(true),
            executable: item.get("executable").boolean().unwrap_or(false),
            cache: item.get("cache").boolean().unwrap_or(false),
            dest_path: item.get("destPath").text(),
        })
    };
    field.objects().iter().filter_map(read).collect()
}

fn read_uri(field: &Field<'_>) -> Option<String> {
    let uri = field.required("a URI is needed").filled_text()?;
    if uri.len() > MAX_URI_LENGTH {
        field.invalid("error.maxLength", &format!("must not be longer than {MAX_URI_LENGTH} characters"));
    } else if !is_uri(&uri) {
        field.refuse_because("URI has invalid syntax.", &format!("found '{}'", shortened(&uri)));
    }
    Some(uri)
}

/// Whether `text` has none of the characters that RFC 2396 excludes, and two hex digits after each `%`.
fn is_uri(text: &str) -> bool {
    let is_bad = |c: char| c.is_control() || c.is_whitespace() || "\"<>\\^`{|}".contains(c);
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
    !text.contains(is_bad) && text.split('%').skip(1).all(is_escape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_with_spaces_or_braces_are_rejected() {
        for good in
            ["http://files.example.org/a%20b.tgz?x=[1]#y", "hdfs://store/x.tgz", "/etc/a.tgz", "http://é/"]
        {
            assert!(is_uri(good), "{good}");
        }
        for bad in ["http://a/b c", "http://a/${X}", "http://a/{{x}}", "http://a/100%", "a\nb", "%2"] {
            assert!(!is_uri(bad), "{bad}");
        }
    }
}
