//! Tests of Traefik's `redirectregex`, `basicauth`, `compress` and `chain`. The expected results are Traefik 3.7.1's.

use super::*;

const APR1: &str = "$apr1$saltsalt$6BwcdpRros16.J9J/tHRr/";
const BCRYPT: &str = "$2y$04$abcdefghijklmnopqrstuuyeG8laUfZvsCmc.AE6qIDYSPGM2efmK";

/// Reads a router with this list of middlewares. The keys of `definitions` begin with a middleware's name.
fn read_router(list: &str, definitions: &[(&str, &str)]) -> Exposures {
    let router = [("rule", "Host(`a.b`)"), ("middlewares", list)];
    let router = router.map(|(key, value)| (format!("traefik.http.routers.web.{key}"), value.to_owned()));
    let definitions = definitions
        .iter()
        .map(|(key, value)| (format!("traefik.http.middlewares.{key}"), (*value).to_owned()));
    read(&definitions.chain(router).collect(), "external")
}

/// Why the middleware `m` closes its route.
fn refusal(definitions: &[(&str, &str)]) -> String {
    let found = read_router("m", definitions);
    assert!(found.http[0].options.closed_by.is_some(), "{definitions:?}");
    found.problems.concat()
}

fn redirect(regex: &str, replacement: &str) -> Redirect {
    Redirect::read_traefik(&[("regex", regex), ("replacement", replacement)]).unwrap()
}

#[test]
fn patterns_and_replacements_follow_go() {
    for (regex, replacement, expected) in [
        (r"^https?://www\.(.+)", "https://${1}", Some("https://a.b/x-y?q")),
        (r"^http:\/\/(?P<host>[\w-.]+)/(.*)", "//$host/$2x/${2}", Some("//www.a.b//x-y?q")),
        ("^(.*)$", "/$$/$/${/$01/é a?é a", Some("/$/$/$%7B//%C3%A9%20a?é a")),
        ("w", "v", Some("http://vvv.a.b/x-y?q")),
        (r"(?i)^HTTP://\QWWW.\E(x{)?\<?[[]?[]&&]?([[:alpha:]]{1,2}).*", "/$2", Some("/a")),
        (r"\Qx.y\E", "z", None),
        ("(.*)", "$1", None),
    ] {
        let location = redirect(regex, replacement).location("http://www.a.b/x-y?q", 1 << 20).unwrap();
        assert_eq!(location.as_deref(), expected, "{regex}");
    }
}

#[test]
fn invalid_and_large_patterns_close_the_route() {
    let groups = "(a)".repeat(33);
    let long = "a".repeat(1025);
    for (regex, reason) in [
        ("(?!www)", "look-around"),
        ("[a", "unclosed"),
        ("a\\", "escape"),
        ("(?u)a", "flags"),
        ("(a{100}){100}", "2000 elements"),
        (groups.as_str(), "32 groups"),
        (long.as_str(), "1024 bytes"),
        ("", "needs a regex"),
    ] {
        let problem = refusal(&[("m.redirectregex.regex", regex), ("m.redirectregex.replacement", "/")]);
        assert!(problem.contains(reason), "{problem}");
    }
}

#[test]
fn the_work_for_a_url_is_limited() {
    let url = "A".repeat(10_000);
    assert_eq!(redirect(".*[^A-Z]|[A-Z]", "b").location(&url, 1 << 20), Err(TooExpensive));
    assert_eq!(redirect(".+", &"$0".repeat(10)).location(&url, 1 << 20), Err(TooExpensive));
    assert_eq!(redirect(".+", "/").location(&url, 1 << 20), Ok(Some("/".to_owned())));
}

#[test]
fn users_and_options_are_read() {
    let users = format!(" ann:{APR1} ,\r\n bob: {BCRYPT},eve:{{SHA}}00hq6RNueFa8QiEjhep5cJRHWAI=,");
    let definitions = [
        ("M.basicAuth.Users", users.as_str()),
        ("M.basicAuth.headerField", "X-Forwarded-User"),
        ("M.basicAuth.removeHeader", "true"),
    ];
    let found = read_router("m@docker", &definitions);
    let options = &found.http[0].options;
    let [Middleware::Login(login)] = &options.middlewares[..] else { panic!("{found:?}") };
    assert_eq!(Vec::from_iter(login.users.keys()), ["ann", "bob", "eve"]);
    assert_eq!(login.user_header.as_deref(), Some("x-forwarded-user"));
    assert!(login.realm == "traefik" && login.removes_header && options.is_restricted(true));
    assert!(!format!("{found:?}").contains("saltsalt"));
}

#[test]
fn unusable_hashes_close_the_route_without_being_quoted() {
    for (users, reason) in [
        (format!("ann:{}", APR1.replace('$', "$$")), "has $$"),
        // Compose has replaced the variables `apr1` and `saltsalt`.
        ("ann:$6BwcdpRros16.J9J/tHRr/".to_owned(), "write each $ as $$"),
        ("ann:$2y$04.AE6qIDYSPGM2efmK".to_owned(), "write each $ as $$"),
        (format!("ann:{APR1},bob:"), "entry 2"),
        (APR1.to_owned(), "name:hash"),
        (format!("ann:{}", BCRYPT.replace("$04$", "$13$")), "limit of 12"),
        (format!("ann:$5$rounds=100001$saltsalt${}", "a".repeat(43)), "100000 rounds"),
        (",".to_owned(), "needs users"),
    ] {
        let problem = refusal(&[("m.basicauth.users", users.as_str())]);
        assert!(problem.contains(reason), "{problem}");
        assert!(["saltsalt", "6Bwcd", "AE6qI"].iter().all(|part| !problem.contains(part)), "{problem}");
    }
    let users = format!("ann:{APR1}");
    for option in [("m.basicauth.usersFile", "/users"), ("m.basicauth.headerField", "Content-Length")] {
        refusal(&[("m.basicauth.users", users.as_str()), option]);
    }
}

#[test]
fn chains_keep_the_order_and_fail_closed() {
    let users = format!("ann:{APR1}");
    let definitions = [
        ("www.redirectregex.regex", "www"),
        ("www.redirectregex.replacement", "x"),
        ("auth.basicauth.users", users.as_str()),
        ("office.ipallowlist.sourcerange", "10.0.0.0/8"),
        ("tls.redirectscheme.scheme", "https"),
        ("both.chain.middlewares", "www, auth, both"),
        ("broken.chain.middlewares", "www,elsewhere@docker"),
    ];
    let found = read_router("both,office,tls", &definitions);
    let options = &found.http[0].options;
    assert!(matches!(options.middlewares[..], [Middleware::Redirect { .. }, Middleware::Login(_)]));
    assert_eq!([options.https_position, options.allowed_position], [1, 2]);
    assert!(read_router("broken", &definitions).problems[0].contains("other services"));
    assert!(read_router("www", &definitions).http[0].options.is_restricted(true));
}

#[test]
fn ignored_middlewares_are_named() {
    let definitions =
        [("slow.ratelimit.average", "5"), ("zip.compress.encodings", "lzma"), ("unused.retry.attempts", "2")];
    let found = read_router("slow@docker,zip", &definitions);
    assert!(found.problems.is_empty() && found.http[0].options == RouteOptions::default());
    let expected = [
        "the ingress ignores the middleware zip: the encoding 'lzma' is not gzip, br or zstd",
        "the ingress ignores traefik.http.middlewares.slow.ratelimit.average",
    ];
    assert_eq!(Vec::from_iter(found.remarks), expected);
}

#[test]
fn exactly_the_labels_without_an_effect_are_named() {
    for (key, value, is_named) in [
        ("middlewares.m.headers.customRequestHeaders.Host", "x", true),
        ("middlewares.m.headers.customRequestHeaders.X-Forwarded-Proto", "https", true),
        ("middlewares.m.headers.customRequestHeaders.X-Other", "x", false),
        ("middlewares.m.headers.accessControlAllowOrigin", "*", true),
        ("middlewares.m.headers.accessControlAllowOriginList", "*", false),
        ("middlewares.m.headers.addVaryHeader", "true", false),
        ("middlewares.m.headers.sslHost", "x", true),
        ("middlewares.m.ipallowlist.sourceRange", "10.0.0.0/8", false),
        ("middlewares.m.redirectscheme.port", "8443", true),
        ("middlewares.m.redirectscheme.port", "443", false),
        ("routers.r.tls.certResolver", "x", false),
        ("services.s.loadbalancer.passHostHeader", "false", true),
        ("services.s.loadbalancer.passHostHeader", "true", false),
        ("services.s.loadbalancer.sticky.cookie", "true", false),
        ("services.s.loadbalancer.sticky.cookie.name", "x", true),
        ("services.s.loadbalancer.healthcheck.path", "/", true),
        ("services.s.loadbalancer.server.port", "80", false),
    ] {
        let labels = [
            ("routers.r.rule", "Host(`a.b`)"),
            ("routers.r.middlewares", "m"),
            ("middlewares.m.redirectscheme.scheme", "https"),
            (key, value),
        ];
        let labels = labels.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned()));
        let found = read(&labels.into(), "external");

        let expected =
            if is_named { format!("the ingress ignores traefik.http.{key}") } else { String::new() };
        assert!(found.problems.is_empty(), "{key}");
        assert_eq!(String::from_iter(found.remarks), expected);
    }
}

#[test]
fn a_mistake_in_cors_allows_nothing_and_closes_nothing() {
    for pattern in ["[a", "a)|(b", "(a{100}){100}", "a{900},b{900},c{900}"] {
        let found = read_router("m", &[("m.headers.accessControlAllowOriginListRegex", pattern)]);
        assert_eq!(found.http[0].options, RouteOptions::default());
        assert!(String::from_iter(found.remarks).contains("ignores CORS in the middleware m"), "{pattern}");
    }
}

#[test]
fn probable_mistakes_in_redirects_get_a_remark() {
    for (regex, replacement, expected) in [
        (r"^https?://www\.(.+)", "https://${1}$0$$2", ""),
        (r"(?i)^HTTP://(?P<host>[^/]+)", "//$host", ""),
        ("^(.*)/old", "$1", ""),
        ("^www|/old", "/new", ""),
        (r"^www\.(.+)", "$1", "never matches"),
        ("^/old|^/older", "/new", "never matches"),
        ("(www)", "$2", "has ${2}"),
        ("(www)", "$1x", "has ${1x}"),
        ("(www)", r"\1", "backslash"),
    ] {
        let found = read_router(
            "m",
            &[("m.redirectregex.regex", regex), ("m.redirectregex.replacement", replacement)],
        );
        let remarks = String::from_iter(found.remarks);
        assert!(found.problems.is_empty(), "{regex}");
        assert!(
            remarks.contains(expected) && remarks.is_empty() == expected.is_empty(),
            "{regex}: {remarks}"
        );
    }
}

#[test]
fn an_unknown_key_closes_routes_only_if_it_names_a_restriction() {
    let with = |key: &str, value: &str| {
        let labels = [
            ("http.routers.admin.rule", "Host(`a.b`) && PathPrefix(`/admin`)"),
            ("http.routers.web.rule", "Host(`a.b`)"),
            ("http.middlewares.office.ipallowlist.sourcerange", "10.0.0.0/8"),
            ("http.middlewares.both.chain.middlewares", "gz,office,both"),
            ("http.middlewares.gz.compress", "true"),
            (key, value),
        ];
        read(&labels.map(|(key, value)| (format!("traefik.{key}"), value.to_owned())).into(), "external")
    };
    for (key, value, closed, remarks) in [
        ("http.routers.admin.middleware", "gz, Office@docker", 1, 0),
        ("http.router.admin.middlewares", "both", 1, 0),
        ("routers.admin.middlewares", "office", 1, 0),
        ("http.router.amdin.middlewares", "office", 2, 0),
        ("http.routers.amdin.middleware", "office", 2, 0),
        ("http.services.admin.middlewares", "office", 2, 0),
        ("http.middlewares", "office", 2, 0),
        ("http.routers.admin.middleware", "gz", 0, 1),
        ("http.routers.admin.entrypoint", "web", 0, 1),
        ("http.routers.admin.service", "office", 0, 1),
        ("http.routers.admin.tls.domains[0].main", "office", 0, 1),
        ("docker.network", "office", 0, 0),
        ("backend", "office", 0, 1),
    ] {
        let found = with(key, value);
        let closed_routes = found.http.iter().filter(|route| route.options.closed_by.is_some());
        assert_eq!([closed_routes.count(), found.remarks.len()], [closed, remarks], "{key}={value}");
    }
    let problem = with("http.router.admin.middlewares", "office").problems.concat();
    assert!(problem.ends_with("write traefik.http.routers.admin.middlewares"), "{problem}");
    let listing = |list: &str| with("http.routers.admin.middlewares", list);
    assert!(listing("both").restrictions["office"] && !listing("gz").restrictions["office"]);
    assert!(listing("ofice").problems[0].ends_with("the app has both, gz, office"));
}

#[test]
fn the_higher_priority_wins_the_same_address() {
    let winner_is_noop = |priority: &str| {
        let labels = [
            ("a.rule", "Host(`a.b`)"),
            ("b.rule", "Host(`a.b`)"),
            ("b.service", "noop@internal"),
            ("b.priority", priority),
        ];
        let labels = labels.map(|(key, value)| (format!("traefik.http.routers.{key}"), value.to_owned()));
        read(&labels.into(), "external").http[0].options.is_noop
    };
    assert!(winner_is_noop("100") && !winner_is_noop("1"));
}

#[test]
fn the_encoding_follows_weights_and_options() {
    let browser = "gzip, deflate, br, zstd";
    let none = ("encodings", "");
    for (option, accepted, expected) in [
        (none, Some(browser), "zstd"),
        (none, Some("br, gzip"), "gzip"),
        (none, Some("zstd,br"), "br"),
        (none, Some("gzip;q=0.1, br; q=0.2"), "br"),
        (none, Some("gzip;q=0.5,identity"), ""),
        (none, Some("gzip;q=0,*"), ""),
        (none, Some("*"), ""),
        (none, Some(""), ""),
        (none, None, ""),
        (("encodings", "br, gzip"), Some(browser), "br"),
        (("encodings", "br"), Some("gzip"), ""),
        (("defaultencoding", "br"), Some("*"), "br"),
        (("defaultencoding", "br"), None, "br"),
    ] {
        let chosen = Compression::read_traefik(&[option]).unwrap().choose(accepted);
        assert_eq!(chosen.map_or("", Encoding::name), expected, "{option:?} {accepted:?}");
    }
    let included = Compression::read_traefik(&[("includedcontenttypes", "Text/HTML, text/css")]).unwrap();
    assert!(included.includes("text/html; charset=utf-8") && !included.includes("text/plain"));
    let excluded = Compression::read_traefik(&[("excludedcontenttypes", "text/event-stream")]).unwrap();
    assert!(excluded.includes("") && !excluded.includes("text/event-stream"));
}

#[test]
fn a_router_without_a_service_needs_no_port() {
    let labels = [("rule", "Host(`a.b`)"), ("service", "noop@internal")];
    let labels = labels.map(|(key, value)| (format!("traefik.http.routers.web.{key}"), value.to_owned()));
    let mut found = read(&labels.into(), "external");
    found.close_missing_ports(&TaskPorts::default());
    assert!(found.problems.is_empty() && found.http[0].options.is_noop, "{found:?}");
}

#[test]
fn a_router_without_a_service_leaves_https_to_the_app() {
    let is_noop = |rule: &str| {
        let labels = [
            ("http.rule", rule),
            ("http.service", "noop@internal"),
            ("https.rule", "Host(`a.b`)"),
            ("https.tls", "true"),
        ];
        let labels = labels.map(|(key, value)| (format!("traefik.http.routers.{key}"), value.to_owned()));
        let found = read(&labels.into(), "external");
        Vec::from_iter(found.by_address().values().map(|route| route.options.is_noop))
    };
    assert_eq!(is_noop("Host(`a.b`)"), [true, false]);
    // A router that blocks a path does so on both ports.
    assert_eq!(is_noop("Host(`a.b`) && PathPrefix(`/x`)").iter().filter(|is_noop| **is_noop).count(), 2);
}
