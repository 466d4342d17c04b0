//! `Warning` headers in the responses to accepted requests.

use axum::response::Response;
use http::header::{HeaderValue, WARNING};

/// Maximum number of warnings in a response. The last one has the number of the others.
const MAX_WARNINGS: usize = 10;

/// Adds a header for each warning to a response.
pub fn with_warnings(mut response: Response, mut warnings: Vec<String>) -> Response {
    if warnings.len() > MAX_WARNINGS {
        let more = warnings.len() + 1 - MAX_WARNINGS;
        warnings.truncate(MAX_WARNINGS - 1);
        warnings.push(format!("and {more} more"));
    }
    // Warnings may repeat a user's text.
    let plain = |c: char| match c {
        '"' | '\\' => '\'',
        c if c.is_ascii_graphic() || c == ' ' => c,
        _ => '?',
    };
    for warning in warnings {
        let text: String = warning.chars().map(plain).collect();
        let value = HeaderValue::from_bytes(format!("299 - \"{text}\"").as_bytes()).ok();
        response.headers_mut().extend(value.map(|value| (WARNING, value)));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;

    use super::*;

    #[test]
    fn warnings_are_single_lines_and_the_excess_is_counted() {
        let of = |warnings: &[&str]| {
            let warnings = warnings.iter().map(|&text| text.to_owned()).collect();
            let response = with_warnings(().into_response(), warnings);
            let values = response.headers().get_all(WARNING).iter();
            values.map(|value| value.to_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(of(&["a \"b\"\r\nx: é", "c"]), ["299 - \"a 'b'??x: ?\"", "299 - \"c\""]);
        let many = of(&["x"; 12]);
        assert_eq!((many.len(), many[9].as_str()), (10, "299 - \"and 3 more\""));
    }
}
