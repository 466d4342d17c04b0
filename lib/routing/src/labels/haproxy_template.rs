//! Interprets the HAProxy configuration in marathon-lb's template labels. Each line is applied, is known to
//! be harmless, or closes its route. This is an allow-list, because HAProxy has too many ways to deny a
//! request.

use super::{RouteOptions, header_edit, parse_timeout};

/// Parts of the names of template labels.
const TEMPLATE_NAMES: [&str; 7] =
    ["HEAD", "OPTIONS", "ACL", "GLUE", "ROUTING", "REQUEST_ONLY", "REDIRECT_HTTP_TO"];
/// Labels whose first line is a value that marathon-lb inserts into a line of its own.
const VALUE_NAMES: [&str; 4] = [
    "BACKEND_NETWORK_ALLOWED_ACL",
    "BACKEND_SERVER_HTTP_HEALTHCHECK_OPTIONS",
    "BACKEND_SERVER_TCP_HEALTHCHECK_OPTIONS",
    "BIND_OPTIONS",
];
/// Directives that admit every request.
const HARMLESS: &str = "appsession backend backlog balance capture clitimeout compression contimeout cookie declare \
    default-server description dynamic-cookie-key email-alert errorfile errorloc errorloc302 errorloc303 external-check \
    force-persist frontend fullconn hash-type http-check http-error http-reuse http-send-name-header ignore-persist log \
    log-format log-tag maxconn mode no option rate-limit redispatch reqadd retries retry-on rspadd rspdel rspidel rspirep \
    rsprep server server-template source srvtimeout stick stick-table tcp-check timeout unique-id-format unique-id-header \
    use-server userlist user";
/// Actions of `http-request` and `http-response` that admit every request.
const HARMLESS_ACTIONS: [&str; 7] =
    ["add-header", "allow", "cache-", "capture", "set-log-level", "set-var", "track-sc"];

/// Applies the HAProxy lines in a port's label to `options`, and fails on one that may restrict access. `name` is the
/// label's key without `HAPROXY_0_`.
pub(super) fn read(name: &str, text: &str, options: &mut RouteOptions) -> Result<(), String> {
    // Outside of templates the first line is a plain value, but further lines still end up in HAProxy's configuration.
    let value_lines = usize::from(!is_template(name));
    for (number, line) in text.lines().enumerate().skip(value_lines) {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        // The options of `server` may stand alone.
        let is_fragment = name == "BACKEND_SERVER_OPTIONS"
            && matches!(words.first().copied(), Some("ssl" | "proto" | "alpn" | "check" | "verify"));
        let is_network = name == "BACKEND_NETWORK_ALLOWED_ACL";
        if !is_fragment && !is_network && !apply(name, &words, options)? {
            // The rest of the line may have a secret.
            let directive = words[..words.len().min(2)].join(" ");
            return Err(format!(
                "line {} ('{} ...') may restrict access, and the gateway can't enforce it; remove it, or use the labels \
                 BACKEND_NETWORK_ALLOWED_ACL and AUTH of this port",
                number + 1,
                directive.escape_default()
            ));
        }
    }
    Ok(())
}

/// Whether all lines of the label with this name are HAProxy's configuration.
pub(super) fn is_template(name: &str) -> bool {
    TEMPLATE_NAMES.iter().any(|part| name.contains(part)) && !VALUE_NAMES.contains(&name)
}

/// Applies a line of a label, and returns whether the route may be open with it.
fn apply(label: &str, words: &[&str], options: &mut RouteOptions) -> Result<bool, String> {
    let is_frontend = label.contains("FRONTEND");
    Ok(match words {
        [] | ["default_backend", "{backend}"] | ["tcp-request", "inspect-delay", _] => true,
        ["tcp-request", _, "accept", ..] => true,
        ["timeout", "server", time, ..] if !is_frontend => {
            options.upstream.response_timeout = Some(parse_timeout(time, "ms")?);
            true
        }
        ["redirect", "scheme", "https", ..] | ["http-request", "redirect", "scheme", "https", ..] => {
            options.redirects_to_https = true;
            true
        }
        ["acl", _, test @ ..] if label.ends_with("NETWORK_ALLOWED_ACL") => {
            test == ["src", "{network_allowed}"]
        }
        // An ACL of a frontend may decide in another template which requests reach the backend.
        ["acl", _, test @ ..] => !is_frontend || is_route_test(test),
        ["use_backend", "{backend}", condition @ ..] => is_route_condition(condition),
        ["bind", address, rest @ ..] => {
            let host = address.rsplit_once(':').map_or(*address, |(host, _)| host);
            is_any_address(host) && !rest.iter().any(|word| asks_for_certificate(word))
        }
        [
            side @ ("http-request" | "http-response"),
            action @ ("set-header" | "del-header"),
            name,
            rest @ ..,
        ] => edit_header(*side == "http-request", *action == "set-header", name, rest, options)?,
        ["http-response", "replace-header" | "replace-value", ..] => true,
        ["http-request", "replace-header" | "replace-value", name, ..] => header_edit::is_managed(name),
        ["http-request" | "http-response", action, ..] => {
            HARMLESS_ACTIONS.iter().any(|harmless| action.starts_with(harmless)) || strips_prefix(words)
        }
        [first, ..] => HARMLESS.split(' ').any(|harmless| harmless == *first) || strips_prefix(words),
    })
}

/// Whether a line is marathon-lb's way to apply `HTTP_BACKEND_PROXYPASS_PATH`, which the gateway does itself.
fn strips_prefix(words: &[&str]) -> bool {
    matches!(
        words,
        ["reqirep" | "reqrep", ..] | ["http-request", "replace-path" | "replace-uri" | "set-path", ..]
    ) && words.iter().any(|word| word.contains("{proxypath}"))
}

/// Applies a `set-header` or `del-header` line, and returns whether the route may stay open. `arguments` are the words after
/// the header's name. An edit with an empty value removes the header.
fn edit_header(
    is_request: bool,
    is_set: bool,
    name: &str,
    arguments: &[&str],
    options: &mut RouteOptions,
) -> Result<bool, String> {
    // A header that depends on `ssl_fc` reports the scheme. It is removed, so that a client can't forge it.
    let is_scheme = matches!(
        arguments,
        [_, "if", "{", "ssl_fc", "}"] | ["http", "if" | "unless", "{" | "!{", "ssl_fc", "}"]
    );
    if is_request && is_set && is_scheme {
        return header_edit::add(&mut options.request_headers, name, "").map(|()| true);
    }

    let is_conditional = arguments.iter().any(|word| matches!(*word, "if" | "unless"));
    // Such a line is not applied. That is safe for a response, and for a header that the gateway sets itself.
    if is_conditional || (!is_set && !arguments.is_empty()) {
        return Ok(!is_request || header_edit::is_managed(name));
    }

    let value = arguments.join(" ").replace("\\ ", " ");
    let is_computed = value.contains(['%', '{']);
    match (is_request, is_computed) {
        // The gateway can't compute the value. The app trusts this header, so the client's value is removed.
        (true, true) => header_edit::add(&mut options.request_headers, name, "")?,
        (true, false) => header_edit::add(&mut options.request_headers, name, unquoted(&value))?,
        (false, true) => {}
        (false, false) => header_edit::add(&mut options.response_headers, name, unquoted(&value))?,
    }
    Ok(true)
}

fn unquoted(value: &str) -> &str {
    ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(value)
}

/// Whether an ACL tests only what the gateway routes by.
fn is_route_test(test: &[&str]) -> bool {
    match test {
        ["path_beg", .., "{path}"] | ["hdr(x-marathon-app-id)", .., "{appId}"] => true,
        [fetch, ..] => fetch.to_ascii_lowercase().ends_with("(host)") || fetch.starts_with("ssl_fc_sni"),
        [] => false,
    }
}

/// Whether a condition of `use_backend` tests only what the gateway routes by: inline as `{ … }`, or through the ACLs that
/// marathon-lb defines for host, path and app.
fn is_route_condition(mut words: &[&str]) -> bool {
    while let Some((word, rest)) = words.split_first() {
        words = rest;
        if matches!(*word, "{" | "{{") {
            let end = rest.iter().position(|word| matches!(*word, "}" | "}}")).unwrap_or(rest.len());
            if !is_route_test(&rest[..end]) {
                return false;
            }
            words = rest.get(end + 1..).unwrap_or_default();
        } else if !matches!(*word, "if" | "or" | "||")
            && !["host_{", "path_{", "app_{"].iter().any(|prefix| word.starts_with(prefix))
        {
            return false;
        }
    }
    true
}

/// Whether a listener at this address accepts connections on all interfaces.
pub(super) fn is_any_address(address: &str) -> bool {
    ["", "*", "0.0.0.0", "::", "[::]", "{bindAddr}"].contains(&address)
}

/// Whether an option of `bind` belongs to the verification of client certificates.
pub(super) fn asks_for_certificate(option: &str) -> bool {
    ["required", "ca-file", "crt-list"].contains(&option)
}
