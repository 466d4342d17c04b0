//! Finds labels of marathon-lb that look like an access restriction, but restrict nothing: a misspelt name, or a wrong or
//! missing index. marathon-lb ignores them, and the page is public. Other unknown labels are harmless, and many apps have some.

use std::collections::BTreeMap;

use model::text::nearest;

use super::marathon_lb::{PREFIX, SERVICE_PORTS};
use super::{AllowedNetwork, haproxy_template, parts, shortened};

const LOGIN: &str = "AUTH";
const ALLOWLIST: &str = "BACKEND_NETWORK_ALLOWED_ACL";
/// Labels whose value may be an address.
const ADDRESS_NAMES: [&str; 2] = ["BIND_ADDR", "VHOST"];
/// Labels which show that a port's index is meant.
const PORT_NAMES: [&str; 4] = ["ENABLED", "MODE", "PORT", "VHOST"];
/// Words that suggest a restriction in the name of a label, also with a typo.
const LOGIN_WORDS: &str = "AUTH HTPASSWD LOGIN PASSWD PASSWORD USERS";
const NETWORK_WORDS: &str = "ALLOW ALLOWED ALLOWLIST BLACKLIST DENY DENYLIST WHITELIST";
/// What follows the user's name in an entry of a password file.
const HASH_STARTS: [&str; 7] = [":$1$", ":$2", ":$5$", ":$6$", ":$apr1$", ":$y$", ":{SHA}"];

type Labels = BTreeMap<String, String>;

/// The key of each such label, with a message. The values may be secrets, so it has none of them.
pub fn find_idle_restrictions(labels: &Labels) -> Vec<(&str, String)> {
    let mut found = Vec::new();
    for (key, value) in labels {
        if let Some(label) = Label::parse(key)
            && let Some(advice) = label.advice(value.trim(), labels)
        {
            let key_text = shortened(&key.escape_default().to_string());
            let message =
                format!("the label {key_text} looks like an access restriction, but has no effect; {advice}");
            found.push((key.as_str(), message));
        }
    }
    found
}

/// The key of a label, as its author may have meant it.
struct Label {
    index: Option<usize>,
    /// In upper case, without prefix and index.
    name: String,
    /// Whether the key is spelt `HAPROXY_{index}_{name}`.
    is_regular: bool,
}

impl Label {
    fn parse(key: &str) -> Option<Label> {
        let normal =
            key.trim().to_ascii_uppercase().replace(['-', '.'], "_").replacen("HA_PROXY", "HAPROXY", 1);
        let (prefix, rest) = normal.split_at(normal.find(|letter: char| !letter.is_ascii_alphabetic())?);
        let rest = rest.trim_start_matches('_');
        let (digits, name) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let index = digits.parse().ok();
        // Other tools have labels with similar prefixes, but without an index.
        if !key.starts_with(PREFIX) && (index.is_none() || nearest(prefix, ["HAPROXY"].into_iter()).is_none())
        {
            return None;
        }

        let name = name.trim_start_matches('_').to_owned();
        let is_regular = index.is_some_and(|index| key == format!("{PREFIX}{index}_{name}"));
        Some(Label { index, name, is_regular })
    }

    /// How to repair the label; `None` if it works, or doesn't look like a restriction.
    fn advice(&self, value: &str, labels: &Labels) -> Option<String> {
        let name = self.name.as_str();
        let is_off =
            ["", "0", "false", "no", "none", "off"].iter().any(|word| value.eq_ignore_ascii_case(word));
        if is_off || (self.is_regular && ADDRESS_NAMES.contains(&name)) {
            return None;
        }

        // The gateway checks each line of a template, so its name says nothing.
        let is_template = haproxy_template::is_template(name);
        let has_word = |words| !is_template && has_similar_word(name, words);
        let meant = if HASH_STARTS.iter().any(|start| value.contains(start)) {
            LOGIN
        } else if is_network_list(value) {
            ALLOWLIST
        } else if has_word(LOGIN_WORDS) || (!is_template && name.contains(LOGIN)) {
            LOGIN
        } else if has_word(NETWORK_WORDS) {
            ALLOWLIST
        } else if value.lines().any(is_denial) {
            if is_template { name } else { ALLOWLIST }
        } else {
            return None;
        };

        match self.index {
            Some(index) if self.is_regular && name == meant => is_wrong_index(index, labels).then(|| {
                format!("the app has no {PREFIX}{index}_VHOST, so correct the index, or remove the label")
            }),
            index => Some(format!("write {PREFIX}{}_{meant}, or remove it", index.unwrap_or_default())),
        }
    }
}

fn has_similar_word(name: &str, words: &str) -> bool {
    // The lengths are compared first, since a long key would be slow to compare.
    let is_similar = |word: &str| {
        words
            .split(' ')
            .any(|known| known.len().abs_diff(word.len()) <= 1 && strsim::osa_distance(word, known) <= 1)
    };
    name.split('_').any(|word| word != "AUTO" && word != "USER" && is_similar(word))
}

fn is_network_list(value: &str) -> bool {
    let mut words = parts(value).flat_map(str::split_whitespace).peekable();
    words.peek().is_some()
        && words.all(|word| word.parse::<AllowedNetwork>().is_ok() && !haproxy_template::is_any_address(word))
}

/// Whether a line of HAProxy's configuration refuses requests.
fn is_denial(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take(3).collect();
    matches!(
        words[..],
        ["http-request", "auth" | "deny" | "reject" | "silent-drop" | "tarpit", ..]
            | ["tcp-request", _, "reject" | "silent-drop"]
            | ["reqdeny" | "reqideny", ..]
            | ["block", "if" | "unless", ..]
    )
}

/// Whether nothing else is said about this port, and the app lacks it or has a route that is open to everyone.
fn is_wrong_index(index: usize, labels: &Labels) -> bool {
    if PORT_NAMES.iter().any(|name| labels.contains_key(&format!("{PREFIX}{index}_{name}"))) {
        return false;
    }

    let ports = labels.get(SERVICE_PORTS).map_or(0, |list| parts(list).count());
    index >= ports || super::read(labels, "*").http.iter().any(|route| !route.options.controls_access())
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "staff:ann:$6$salt$hash";

    /// The messages about an app with two ports, the first of which has a host name.
    fn messages(more: &[(&str, &str)]) -> String {
        let labels = [(SERVICE_PORTS, "10000,10001"), ("HAPROXY_0_VHOST", "admin.example")];
        let labels = labels.iter().chain(more).map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        find_idle_restrictions(&labels.collect()).into_iter().map(|(_, message)| message).collect()
    }

    #[test]
    fn a_restriction_without_effect_is_found_by_its_name_or_value() {
        for (key, value, advice) in [
            ("HAPROXY_0_AUHT", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_0_AUHT", "staff:ann:plain", "write HAPROXY_0_AUTH,"),
            ("HAPROXY_0_BASICAUTH", "ann", "write HAPROXY_0_AUTH,"),
            ("HAPROXY_0_GUARD", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_AUTH", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_O_AUTH", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_00_AUTH", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_0_auth", USER, "write HAPROXY_0_AUTH,"),
            ("haproxy_0_auth", USER, "write HAPROXY_0_AUTH,"),
            ("HAPORXY_0_AUTH", USER, "write HAPROXY_0_AUTH,"),
            ("HAPROXY_1_AUTH", USER, "no HAPROXY_1_VHOST"),
            ("HAPROXY_2_AUTH", USER, "no HAPROXY_2_VHOST"),
            ("HAPROXY_2_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8", "no HAPROXY_2_VHOST"),
            ("HAPROXY_2_BACKEND_HEAD", "backend {backend}\n http-request deny", "no HAPROXY_2_VHOST"),
            ("HAPROXY_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8", "write HAPROXY_0_BACKEND_NETWORK"),
            ("HAPROXY_0_BACKEND_NETWORK_ALOWED_ACL", "10.0.0.0/8 ::1", "write HAPROXY_0_BACKEND_NETWORK"),
            ("HAPROXY_0_SOURCES", "10.0.0.0/8, 192.0.2.1", "write HAPROXY_0_BACKEND_NETWORK"),
            ("HAPROXY_0_WHITELIST", "office", "write HAPROXY_0_BACKEND_NETWORK"),
            ("HAPROXY_0_BACKEND_HAED", "http-request deny unless office", "write HAPROXY_0_BACKEND_NETWORK"),
        ] {
            let message = messages(&[(key, value)]);
            assert!(message.contains(key) && message.contains(advice), "{key}: {message}");
            assert!(!message.contains(value), "{message}");
        }
    }

    #[test]
    fn working_and_harmless_labels_pass() {
        for label in [
            ("HAPROXY_0_AUTH", USER),
            ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8"),
            ("HAPROXY_0_BACKEND_HEAD", "http-request deny"),
            ("HAPROXY_0_HTTP_BACKEND_NETWORK_ALLOWED_ACL", "acl network_allowed src {network_allowed}"),
            ("HAPROXY_0_HTTPS_FRONTEND_AUTH_ACL_ONLY", "acl auth http_auth(user_{backend})"),
            ("HAPROXY_0_AUTH_ENABLED", "false"),
            ("HAPROXY_0_AUTO_RELOAD", "true"),
            ("HAPROXY_0_BACKEND_HTTP_HEALTHCHECK_OPTIONS", "option httpchk GET /auth"),
            ("HAPROXY_0_BACKEND_HSTS_OPTIONS", "rspadd Strict-Transport-Security:\\ max-age=1"),
            ("HAPROXY_0_BALANCE", "leastconn"),
            ("HAPROXY_0_BIND_ADDR", "10.0.0.42"),
            ("HAPROXY_0_HTTP_BACKEND_REVPROXY_PATH", "/login"),
            ("HAPROXY_0_PATH", "/auth"),
            ("HAPROXY_0_SSL_CERT", "/etc/ssl/site.pem"),
            ("HAPROXY_0_USE_HSTS", "true"),
            ("HAPROXY_1_VHOST", "192.0.2.1"),
            ("HAPROXY_5_STICKY", "true"),
            ("HAPROXY_APP_ID", "/auth"),
            ("HAPROXY_DEPLOYMENT_ALT_PORT", "10001"),
            ("HAPROXY_DEPLOYMENT_STARTED_AT", "2016-02-01T15:50:00.000"),
            ("HAPROXY_GROUP", "external"),
            ("PROXY_AUTH", USER),
        ] {
            assert_eq!(messages(&[label]), "");
        }

        assert_eq!(messages(&[("HAPROXY_1_AUTH", USER), ("HAPROXY_1_MODE", "http")]), "");
        assert_eq!(messages(&[("HAPROXY_1_AUTH", USER), ("HAPROXY_0_AUTH", USER)]), "");
    }
}
