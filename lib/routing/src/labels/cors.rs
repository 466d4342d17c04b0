//! The CORS options of Traefik's `headers` middleware.

use std::sync::OnceLock;

use regex::bytes::Regex;

use super::redirect::{MAX_PATTERN_BYTES, checked_size, compile};
use super::{HeaderEdit, go_pattern, header_edit, is_true, parts};

/// No longer origin matches a pattern. A host name has at most 253 bytes.
const MAX_ORIGIN: usize = 300;

/// What a middleware tells browsers about requests from other origins.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Cors {
    /// The headers of the response to a preflight request, besides the origin. If empty, the request is passed on.
    pub preflight: Vec<HeaderEdit>,
    /// The headers of other responses, besides the origin.
    pub response: Vec<HeaderEdit>,
    /// Whether those get `Vary: Origin`.
    pub varies: bool,
    origins: Vec<String>,
    pattern: Option<OriginPattern>,
}

#[derive(Debug)]
struct OriginPattern {
    /// In the syntax of `regex`.
    text: String,
    size: usize,
    compiled: OnceLock<Option<Regex>>,
}

impl PartialEq for OriginPattern {
    fn eq(&self, other: &OriginPattern) -> bool {
        self.text == other.text
    }
}

impl Eq for OriginPattern {}

impl OriginPattern {
    /// Joins a list of patterns, which together have the limits of a redirect's.
    fn parse(list: &str) -> Result<Option<OriginPattern>, String> {
        if list.len() > MAX_PATTERN_BYTES {
            return Err(format!("it may have {MAX_PATTERN_BYTES} bytes"));
        }

        let mut alternatives = Vec::new();
        for pattern in parts(list) {
            let pattern = go_pattern::translate(pattern)?;
            checked_size(&pattern)?;
            alternatives.push(format!("(?:{pattern})"));
        }
        if alternatives.is_empty() {
            return Ok(None);
        }

        let text = alternatives.join("|");
        Ok(Some(OriginPattern { size: checked_size(&text)?, text, compiled: OnceLock::new() }))
    }
}

impl Cors {
    /// Reads a middleware with these fields; `get` looks one up. `None` if none is about CORS.
    pub(super) fn read_traefik<'a>(
        fields: &[(&str, &str)],
        get: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<Option<Cors>, String> {
        let option = |name: &str| get(&format!("accesscontrol{name}")).unwrap_or_default();
        let mut cors = Cors {
            varies: get("addvaryheader").is_some_and(is_true),
            origins: parts(option("alloworiginlist")).map(str::to_owned).collect(),
            pattern: OriginPattern::parse(option("alloworiginlistregex"))
                .map_err(|why| format!("accessControlAllowOriginListRegex: {why}"))?,
            ..Cors::default()
        };

        let credentials = if is_true(option("allowcredentials")) { "true" } else { "" };
        add_list(&mut cors.preflight, "allow-credentials", credentials)?;
        add_list(&mut cors.preflight, "allow-headers", option("allowheaders"))?;
        add_list(&mut cors.preflight, "allow-methods", option("allowmethods"))?;
        add_list(&mut cors.response, "allow-credentials", credentials)?;
        add_list(&mut cors.response, "expose-headers", option("exposeheaders"))?;

        // Traefik: with any option it answers preflight requests itself, and always sends the age.
        let max_age: i64 = match option("maxage") {
            "" => 0,
            text => text.parse().map_err(|_| "accessControlMaxAge is not a number of seconds")?,
        };
        if max_age != 0 || cors != Cors::default() {
            add_list(&mut cors.preflight, "max-age", &max_age.to_string())?;
        }

        // Custom CORS headers also go on the responses of later middlewares. The options win over them.
        let mut custom = Vec::new();
        for (key, value) in fields {
            if let Some(name) = key.strip_prefix("customresponseheaders.")
                && name.starts_with("access-control-")
            {
                header_edit::add(&mut custom, name, value)?;
            }
        }
        custom.append(&mut cors.response);
        cors.response = custom;
        Ok((cors != Cors::default()).then_some(cors))
    }

    /// An upper bound on the steps of [`Cors::allowed_origin`].
    pub fn work(&self, origin: &str) -> usize {
        self.pattern.as_ref().map_or(0, |pattern| pattern.size * origin.len().min(MAX_ORIGIN))
    }

    /// The value of `Access-Control-Allow-Origin`. Traefik: `*` is sent as it is, and a pattern may match a part of the origin.
    pub fn allowed_origin(&self, origin: &str) -> Option<String> {
        if let Some(listed) = self.origins.iter().find(|listed| *listed == "*" || *listed == origin) {
            return Some(listed.clone());
        }
        if origin.is_empty() || origin.len() > MAX_ORIGIN {
            return None;
        }

        let pattern = self.pattern.as_ref()?;
        let regex = pattern.compiled.get_or_init(|| compile(&pattern.text)).as_ref()?;
        regex.is_match(origin.as_bytes()).then(|| origin.to_owned())
    }
}

/// Adds the header `Access-Control-NAME`, unless its list is empty.
fn add_list(headers: &mut Vec<HeaderEdit>, name: &str, list: &str) -> Result<(), String> {
    let value = Vec::from_iter(parts(list)).join(",");
    if value.is_empty() {
        Ok(())
    } else {
        header_edit::add(headers, &format!("access-control-{name}"), &value)
    }
}
