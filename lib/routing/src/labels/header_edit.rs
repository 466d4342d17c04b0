//! Changes to the headers of requests and responses that labels ask for.

use super::{RouteOptions, is_true};

/// Headers that frame a message, or that the gateway sets itself.
const MANAGED: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "te",
    "transfer-encoding",
    "upgrade",
    "x-real-ip",
];

/// Replaces or removes a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderEdit {
    /// A valid header name in lower case.
    pub name: String,
    /// Empty to remove the header.
    pub value: String,
}

/// Whether labels can't change a header, since the gateway takes care of it.
pub(super) fn is_managed(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    MANAGED.contains(&name.as_str()) || name.starts_with("x-forwarded-")
}

/// Whether a text is a valid header name.
pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Validates an edit and adds it to a list. An empty value removes the header. Edits of managed headers are ignored.
pub(super) fn add(edits: &mut Vec<HeaderEdit>, name: &str, value: &str) -> Result<(), String> {
    if !is_name(name) || value.contains(char::is_control) {
        return Err(format!("'{}' is not a valid header", name.escape_default()));
    }
    if !is_managed(name) {
        edits.push(HeaderEdit { name: name.to_ascii_lowercase(), value: value.to_owned() });
    }
    Ok(())
}

/// Applies the fields of Traefik's `headers` middleware, whose keys are in lower case. Returns those that it has applied.
pub(super) fn read_traefik<'k>(
    fields: &[(&'k str, &str)],
    options: &mut RouteOptions,
) -> Result<Vec<&'k str>, String> {
    let mut applied = Vec::new();
    let is_on = |name: &str| fields.iter().any(|(key, value)| *key == name && is_true(value));
    for &(key, value) in fields {
        let (kind, name) = key.split_once('.').unwrap_or((key, ""));
        let response = &mut options.response_headers;
        match kind {
            "customrequestheaders" | "customresponseheaders" => {
                let edits =
                    if kind == "customrequestheaders" { &mut options.request_headers } else { response };
                let headers = custom_headers(name, value);
                for (name, value) in &headers {
                    add(edits, name, value)?;
                }
                if headers.iter().any(|(name, _)| is_managed(name)) {
                    continue;
                }
            }
            _ if value.is_empty() || value.eq_ignore_ascii_case("false") => {}
            "framedeny" if fields.iter().any(|(key, _)| *key == "customframeoptionsvalue") => {}
            "framedeny" => add(response, "x-frame-options", "DENY")?,
            "customframeoptionsvalue" => add(response, "x-frame-options", value)?,
            "contenttypenosniff" => add(response, "x-content-type-options", "nosniff")?,
            "browserxssfilter" => add(response, "x-xss-protection", "1; mode=block")?,
            "contentsecuritypolicy" => add(response, "content-security-policy", value)?,
            "contentsecuritypolicyreportonly" => add(response, "content-security-policy-report-only", value)?,
            "referrerpolicy" => add(response, "referrer-policy", value)?,
            "permissionspolicy" => add(response, "permissions-policy", value)?,
            "featurepolicy" => add(response, "feature-policy", value)?,
            "stsseconds" => {
                let subdomains = if is_on("stsincludesubdomains") { "; includeSubDomains" } else { "" };
                let preload = if is_on("stspreload") { "; preload" } else { "" };
                add(response, "strict-transport-security", &format!("max-age={value}{subdomains}{preload}"))?;
            }
            "sslredirect" | "ssltemporaryredirect" => options.redirects_to_https = true,
            "stsincludesubdomains" | "stspreload" | "forcestsheader" => {}
            "addvaryheader"
            | "sslproxyheaders"
            | "sslhost"
            | "sslforcehost"
            | "publickey"
            | "isdevelopment"
            | "hostsproxyheaders"
            | "custombrowserxssvalue" => continue,
            // `Cors` reads these.
            _ if kind.starts_with("accesscontrol") => continue,
            _ => return Err(format!("headers.{} is not supported", kind.escape_default())),
        }
        applied.push(key);
    }
    Ok(applied)
}

/// The names and values of a custom header. If `name` is empty, `value` has several in the format of Traefik 1: `A:1||B:2`.
fn custom_headers<'a>(name: &'a str, value: &'a str) -> Vec<(&'a str, &'a str)> {
    if !name.is_empty() {
        return vec![(name, value)];
    }
    let headers = value.split("||").filter(|header| !header.is_empty());
    let pairs = headers.map(|header| header.split_once(':').unwrap_or((header, "")));
    pairs.map(|(name, value)| (name.trim(), value.trim())).collect()
}
