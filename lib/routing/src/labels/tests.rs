//! Tests with labels as people write them.

use super::*;

fn read_all(labels: &[(&str, &str)]) -> Exposures {
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    read(&labels.collect(), "external")
}

/// The only exposure of labels without a problem.
fn only_exposure(labels: &[(&str, &str)]) -> Exposure {
    let Exposures { http, tcp, problems, .. } = read_all(labels);
    assert!(problems.is_empty() && tcp.is_empty(), "{problems:?} {tcp:?}");
    let [exposure]: [Exposure; 1] = http.try_into().unwrap();
    exposure
}

/// The exposures that aren't closed.
fn open(found: &Exposures) -> Vec<Exposure> {
    found.http.iter().filter(|exposure| exposure.options.closed_by.is_none()).cloned().collect()
}

fn plain(host: &str) -> Exposure {
    Exposure {
        hosts: vec![HostPattern::parse(host).unwrap()],
        paths: vec![PathPattern::any()],
        port: PortChoice::Index(0),
        entry_points: EntryPoints::All,
        weight: 0,
        options: RouteOptions::default(),
    }
}

#[test]
fn vhost_label_alone_creates_a_route() {
    let labels = [("HAPROXY_GROUP", "external"), ("HAPROXY_0_VHOST", "shop.example")];
    assert_eq!(only_exposure(&labels), plain("shop.example"));
    assert_eq!(read_all(&labels[1..]), Exposures::default());
    assert_eq!(read_all(&[("HAPROXY_GROUP", "internal"), labels[1]]), Exposures::default());
    assert_eq!(only_exposure(&[("HAPROXY_GROUP", "internal, external"), labels[1]]), plain("shop.example"));
    let port_labels = [("HAPROXY_GROUP", "internal"), ("HAPROXY_0_GROUP", "external"), labels[1]];
    assert_eq!(only_exposure(&port_labels), plain("shop.example"));
    assert_eq!(read_all(&[labels[0], labels[1], ("HAPROXY_0_ENABLED", "false")]), Exposures::default());
    let without_group = labels[1..].iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    assert_eq!(read(&without_group.collect(), "*").http.len(), 1);
}

#[test]
fn labels_of_marathon_lb_are_read() {
    let exposure = only_exposure(&[
        ("HAPROXY_GROUP", "external"),
        ("HAPROXY_1_VHOST", "Shop.example, *.shop.example"),
        ("HAPROXY_1_PATH", "-i /API /v2"),
        ("HAPROXY_1_MODE", "http"),
        ("HAPROXY_1_STICKY", "True"),
        ("HAPROXY_1_REDIRECT_TO_HTTPS", "true"),
        ("HAPROXY_1_BACKEND_WEIGHT", "-3"),
        ("HAPROXY_1_HTTP_BACKEND_PROXYPASS_PATH", "/api"),
        ("HAPROXY_1_HTTP_BACKEND_REDIR", "/start"),
        ("HAPROXY_1_AUTH", "Shop:ann:$6$salt$hash"),
        ("HAPROXY_1_BACKEND_NETWORK_ALLOWED_ACL", "10.1.40.0/24 10.1.55.43"),
        ("HAPROXY_1_BACKEND_HTTP_OPTIONS", "  option forwardfor\n"),
        ("HAPROXY_1_BACKEND_SERVER_OPTIONS", "  server {serverName} {host_ipv4}:{port} ssl verify none\n"),
    ]);
    let path = |path| PathPattern::beginning(path).unwrap().in_any_case();
    let expected = Exposure {
        hosts: vec![
            HostPattern::Exact("shop.example".to_owned()),
            HostPattern::Below("shop.example".to_owned()),
        ],
        paths: vec![path("/api"), path("/v2")],
        port: PortChoice::Index(1),
        entry_points: EntryPoints::All,
        weight: -3,
        options: RouteOptions {
            redirects_to_https: true,
            is_sticky: true,
            middlewares: vec![Middleware::Login(Arc::new(BasicAuth {
                realm: "Shop".to_owned(),
                users: [("ann".to_owned(), "$6$salt$hash".to_owned())].into(),
                asks_for_utf8: true,
                ..BasicAuth::default()
            }))],
            allowed: vec!["10.1.40.0/24".parse().unwrap(), "10.1.55.43".parse().unwrap()],
            stripped: vec!["/api".to_owned()],
            root_redirect: Some("/start".to_owned()),
            is_app_encrypted: true,
            ..RouteOptions::default()
        },
    };
    assert_eq!(exposure, expected);
}

#[test]
fn invalid_label_disables_only_its_own_port() {
    for (name, value) in [
        ("VHOST", "http://shop.example/"),
        ("PATH", "-m /x"),
        ("MODE", "udp"),
        ("AUTH", "realm:user"),
        ("AUTH", "realm:user:$1$salt$hash"),
        ("AUTH", "realm:user:$6$rounds=999999999$salt$hash"),
        ("AUTH", "realm:user:$6$rounds=99999999999$salt$hash"),
        ("AUTH", "a\"b:user:$6$salt$hash"),
        ("BACKEND_NETWORK_ALLOWED_ACL", "10.1.40.0/99"),
        ("BACKEND_WEIGHT", "heavy"),
        ("BACKEND_HEAD", "timeout server long"),
        ("HTTP_BACKEND_REDIR", "/a b"),
    ] {
        let key = format!("HAPROXY_1_{name}");
        let mut labels = vec![
            ("HAPROXY_GROUP", "external"),
            ("HAPROXY_0_VHOST", "good.example"),
            ("HAPROXY_1_VHOST", "bad.example"),
        ];
        labels.retain(|(other, _)| *other != key);
        labels.push((key.as_str(), value));
        let found = read_all(&labels);
        assert_eq!(open(&found), [plain("good.example")], "{key}={value}");
        let [problem]: [String; 1] = found.problems.try_into().unwrap();
        assert!(problem.starts_with(&key), "{problem}");
        assert!(!problem.contains("$salt"), "{problem}");
    }
}

#[test]
fn tcp_ports_are_read() {
    let group = ("HAPROXY_GROUP", "external");
    let ports = |labels: &[(&str, &str)]| {
        let found = read_all(&[labels, &[group, ("TEPUI_SERVICE_PORTS", "10001,0,10003")]].concat());
        found.tcp.iter().map(|exposure| (exposure.listen, exposure.options.is_tcp)).collect::<Vec<_>>()
    };
    assert_eq!(ports(&[]), [(10_001, true), (10_003, true)]);
    assert_eq!(
        ports(&[("HAPROXY_0_PORT", "6379"), ("HAPROXY_2_MODE", "http")]),
        [(6379, true), (10_003, false)]
    );
    assert_eq!(ports(&[("HAPROXY_0_VHOST", "a.b"), ("HAPROXY_2_GROUP", "internal")]), [(10_001, false)]);
    assert_eq!(
        ports(&[("HAPROXY_0_ENABLED", "false"), ("HAPROXY_2_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.1")]),
        []
    );
    assert_eq!(read_all(&[("TEPUI_SERVICE_PORTS", "10001")]), Exposures::default());
    assert_eq!(read_all(&[group, ("HAPROXY_0_PORT", "0")]).problems.len(), 1);
    let secret = ("HAPROXY_0_AUTH", "realm:user:$6$salt$hash");
    assert_eq!(read_all(&[group, ("HAPROXY_0_PORT", "6379"), secret]).problems.len(), 1);
}

#[test]
fn frontends_of_traefik_are_read() {
    let rule = ("traefik.frontend.rule", "Host:shop.example;PathPrefix:/x");
    let shop = Exposure { paths: vec![PathPattern::beginning("/x").unwrap()], ..plain("shop.example") };
    assert_eq!(only_exposure(&[rule]), shop);
    assert_eq!(
        only_exposure(&[rule, ("traefik.enable", "true"), ("traefik.portIndex", "1")]).port,
        PortChoice::Index(1)
    );
    assert_eq!(only_exposure(&[rule, ("traefik.port", "8080")]).port, PortChoice::Number(8080));
    assert_eq!(read_all(&[rule, ("traefik.enable", "false")]), Exposures::default());
    let segment =
        [("traefik.admin.frontend.rule", "Host:shop.example;PathPrefix:/x"), ("traefik.admin.port", "81")];
    assert_eq!(only_exposure(&segment), Exposure { port: PortChoice::Number(81), ..shop });
    assert!(
        only_exposure(&[rule, ("traefik.frontend.redirect.entryPoint", "https")]).options.redirects_to_https
    );
    for restriction in ["traefik.frontend.auth.basic", "traefik.frontend.whiteList.sourceRange"] {
        let found = read_all(&[rule, (restriction, "x")]);
        assert!(
            open(&found).is_empty() && found.http.len() == 1 && found.problems.len() == 1,
            "{restriction}"
        );
    }
}

#[test]
fn routers_of_traefik_are_read() {
    let rule = ("traefik.http.routers.web.rule", "Host(`shop.example`)");
    assert_eq!(only_exposure(&[rule]), plain("shop.example"));
    let port = ("traefik.http.services.any.loadbalancer.server.port", "8080");
    assert_eq!(only_exposure(&[rule, port]).port, PortChoice::Number(8080));
    assert_eq!(
        only_exposure(&[rule, ("traefik.http.routers.web.tls", "true")]).entry_points,
        EntryPoints::Https
    );
    let scheme = |scheme| [rule, ("traefik.http.services.any.loadbalancer.server.scheme", scheme)];
    assert!(
        only_exposure(&scheme("https")).options.is_app_encrypted
            && !only_exposure(&scheme("http")).options.is_app_encrypted
    );
    assert!(only_exposure(&scheme("h2c")).options.upstream.is_http2);
    assert_eq!(read_all(&scheme("ftp")).problems.len(), 1);
    let plain_only = ("traefik.http.routers.web.entrypoints", "web");
    assert_eq!(only_exposure(&[rule, plain_only]).entry_points, EntryPoints::Http);
    // As a chart or a manual has it: one router for each port, and a redirect in the first.
    let found = read_all(&[
        rule,
        plain_only,
        ("traefik.http.routers.web.middlewares", "tls"),
        ("traefik.http.middlewares.tls.redirectscheme.scheme", "https"),
        ("traefik.http.routers.secure.rule", "Host(`shop.example`)"),
        ("traefik.http.routers.secure.entryPoints", "websecure"),
        ("traefik.http.routers.secure.tls.certresolver", "letsencrypt"),
    ]);
    let kinds: Vec<_> =
        found.http.iter().map(|found| (found.entry_points, found.options.redirects_to_https)).collect();
    assert_eq!(kinds, [(EntryPoints::Https, false), (EntryPoints::Http, true)]);
}

#[test]
fn traefik_security_middlewares_are_never_ignored() {
    let rule = ("traefik.http.routers.web.rule", "Host(`shop.example`)");
    let uses = ("traefik.http.routers.web.middlewares", "one@marathon");
    let with = |key: &str, value: &str| {
        read_all(&[rule, uses, (format!("traefik.http.middlewares.one.{key}").as_str(), value)])
    };
    assert_eq!(with("stripprefix.prefixes", "/a,/b").http[0].options.stripped, ["/a", "/b"]);
    assert_eq!(with("ipallowlist.sourcerange", "10.0.0.0/8").http[0].options.allowed.len(), 1);
    let edit = |name: &str, value: &str| [HeaderEdit { name: name.to_owned(), value: value.to_owned() }];
    assert_eq!(with("headers.customrequestheaders.X-Y", "").http[0].options.request_headers, edit("x-y", ""));
    assert_eq!(
        with("headers.frameDeny", "true").http[0].options.response_headers,
        edit("x-frame-options", "DENY")
    );
    for key in [
        "retry.attempts",
        "ratelimit.average",
        "inflightreq.amount",
        "buffering.maxRequestBodyBytes",
        "headers.SSLHost",
    ] {
        assert_eq!(with(key, "1").http, [plain("shop.example")], "{key}");
    }
    for key in [
        "basicauth.usersfile",
        "forwardauth.address",
        "ipwhitelist.ipstrategy.depth",
        "ipallowlist.sourcerange",
        "replacepathregex.regex",
        "headers.allowedhosts",
        "plugin.any.key",
    ] {
        let found = with(key, "x");
        assert!(open(&found).is_empty() && found.http.len() == 1 && found.problems.len() == 1, "{key}");
    }
    assert_eq!(read_all(&[rule, uses]).problems.len(), 1);
}

#[test]
fn routing_labels_are_detected_by_prefix() {
    let labels =
        |key: &str| BTreeMap::from([(key.to_owned(), "x".to_owned()), ("zone".to_owned(), String::new())]);
    assert!(!has_any(&labels("HAPROX")) && !has_any(&labels("team")) && !has_any(&BTreeMap::new()));
    assert!(has_any(&labels("HAPROXY_GROUP")) && has_any(&labels("traefik.enable")));
}

#[test]
fn timeouts_and_http2_are_read() {
    let with = |label| {
        only_exposure(&[("HAPROXY_GROUP", "external"), ("HAPROXY_0_VHOST", "a.b"), label]).options.upstream
    };
    for (label, seconds) in [
        (("HAPROXY_0_BACKEND_HEAD", "backend {backend}\n  timeout connect 5s\n  timeout server 30m\n"), 1800),
        (("HAPROXY_0_BACKEND_HTTP_OPTIONS", "timeout server 90000 # slow"), 90),
        (("HAPROXY_0_BACKEND_HEAD", "timeout server 0"), 24 * 86_400),
        (("TEPUI_RESPONSE_TIMEOUT", "5mins"), 300),
        (("TEPUI_RESPONSE_TIMEOUT", "90"), 90),
    ] {
        assert_eq!(with(label).response_timeout, Some(Duration::from_secs(seconds)), "{label:?}");
    }
    assert!(
        with(("HAPROXY_0_BACKEND_SERVER_OPTIONS", "server {serverName} {host}:{port} proto h2")).is_http2
    );
    assert_eq!(with(("HAPROXY_0_BACKEND_HEAD", "# timeout server 1s")), UpstreamOptions::default());
}

const GROUP: (&str, &str) = ("HAPROXY_GROUP", "external");

#[test]
fn a_template_that_may_restrict_access_closes_its_route() {
    let with = |name: &str, text: &str| {
        let key = format!("HAPROXY_0_{name}");
        read_all(&[GROUP, ("HAPROXY_0_VHOST", "a.b"), ("HAPROXY_0_PORT", "81"), (&key, text)])
    };
    for (name, text) in [
        ("BACKEND_HTTP_OPTIONS", "  option forwardfor\n  http-request deny unless { src 10.9.0.0/16 }\n"),
        ("BACKEND_HTTP_OPTIONS", "acl ok hdr(x-key) hush\nhttp-request auth if !ok"),
        ("BACKEND_HTTP_OPTIONS", "http-request del-header X-Admin unless { src 10.0.0.1 }"),
        ("BACKEND_HTTP_OPTIONS", "http-request set-path /public%[path]"),
        ("BACKEND_HEAD", "backend {backend}\n\ttcp-request content reject"),
        ("BACKEND_SERVER_OPTIONS", "reqideny ^GET"),
        ("BACKEND_SERVER_TCP_HEALTHCHECK_OPTIONS", "check\n  tcp-request content reject"),
        ("HTTP_BACKEND_NETWORK_ALLOWED_ACL", "acl network_allowed src 10.0.0.1"),
        ("BALANCE", "roundrobin\n  block if METH_POST"),
        ("HTTP_FRONTEND_ACL", "use_backend {backend} if host_{cleanedUpHostname} {{ src 10.0.0.1 }}"),
        ("HTTP_FRONTEND_ACL_ONLY", "acl host_{cleanedUpHostname} src 10.0.0.1"),
        ("HTTPS_FRONTEND_ACL", "use_backend {backend} if {{ ssl_fc_sni {hostname} }} LOCALHOST"),
        ("FRONTEND_HEAD", "bind *:{servicePort} ssl crt a ca-file b verify required"),
    ] {
        let found = with(name, text);
        assert_eq!(found.http[0].options.closed_by, Some(format!("HAPROXY_0_{name}")), "{text}");
        assert!(found.tcp.is_empty() && !found.problems[0].contains("hush"), "{found:?}");
    }
    for (name, text) in
        [("BIND_ADDR", "10.0.0.1"), ("BIND_OPTIONS", "verify required"), ("FRONTEND_HEAD", "")]
    {
        let found = with(name, text);
        assert!(found.tcp.is_empty() && found.http == [plain("a.b")], "{name}");
    }
    for (name, text) in [
        (
            "BACKEND_HTTP_OPTIONS",
            "no option http-keep-alive # http-request deny\nacl ws hdr(upgrade) websocket",
        ),
        ("BACKEND_HTTP_OPTIONS", "http-request set-header X-Forwarded-Proto https if { ssl_fc }"),
        ("HTTPS_FRONTEND_ACL", "use_backend {backend} if {{ ssl_fc_sni {hostname} }} path_{backend}"),
        ("BACKEND_SERVER_OPTIONS", "  timeout connect 10s\n  server one a.b:6443\n"),
        ("BALANCE", "leastconn"),
        ("BACKEND_SERVER_HTTP_HEALTHCHECK_OPTIONS", "  check inter 2s fall 3{healthCheckPortOptions}\n"),
        ("BACKEND_HTTP_HEALTHCHECK_OPTIONS", "  http-send-name-header Host\n  option httpchk GET /\n"),
        ("BACKEND_HTTP_OPTIONS", "rspidel ^Server:\nhttp-request replace-header Host (.*) app"),
        ("FRONTEND_HEAD", "frontend {backend}\n  timeout server 1s"),
        ("HTTP_BACKEND_NETWORK_ALLOWED_ACL", "acl network_allowed src {network_allowed}"),
    ] {
        let found = with(name, text);
        assert!(found.tcp.len() == 1 && found.http == [plain("a.b")], "{text}: {found:?}");
    }
    let edits =
        "http-request del-header X-Admin\nhttp-request set-header X-Peer %[src]\nredirect scheme https";
    let options = &with("BACKEND_HTTP_OPTIONS", edits).http[0].options;
    assert!(
        options.redirects_to_https
            && options.request_headers.iter().filter(|edit| edit.value.is_empty()).count() == 2
    );
    let scheme = with("BACKEND_HTTP_OPTIONS", "http-request set-header X-Scheme https if { ssl_fc }");
    assert_eq!(open(&scheme)[0].options.request_headers[0].value, "");
    assert_eq!(with("HTTP_FRONTEND_ACL", "").http[0].entry_points, EntryPoints::Https);
}

#[test]
fn load_limits_and_public_entry_points_keep_their_route() {
    for label in [
        ("traefik.backend.maxconn.amount", "10"),
        ("traefik.frontend.rateLimit.rateSet.a.average", "10"),
        ("traefik.frontend.entryPoints", "web,web_secure"),
        ("traefik.frontend.entryPoints", "web,other"),
        ("traefik.frontend.entryPoints", "https-external"),
    ] {
        assert_eq!(only_exposure(&[("traefik.frontend.rule", "Host:a.b"), label]), plain("a.b"), "{label:?}");
    }
}

#[test]
fn unrestricted_router_cannot_shadow_a_restricted_one() {
    let with = |fields: &[(&str, &str)]| {
        let keys: Vec<String> =
            fields.iter().map(|(key, _)| format!("traefik.http.routers.z.{key}")).collect();
        let mut labels: Vec<_> =
            keys.iter().zip(fields).map(|(key, (_, value))| (key.as_str(), *value)).collect();
        labels.extend([
            ("traefik.http.routers.web.rule", "Host(`a.b`) && PathPrefix(`/app`)"),
            ("traefik.http.middlewares.office.ipallowlist.sourcerange", "10.0.0.0/8"),
            ("traefik.http.middlewares.vpn.ipallowlist.sourcerange", "10.1.0.0/16"),
        ]);
        read_all(&labels)
    };
    let office = ("middlewares", "office");
    for fields in [
        &[("rule", "Host(`a.b`) && PathRegexp(`admin`)"), office][..],
        &[("rule", "Host(`a.b`)"), ("priority", "100"), office],
        &[("rule", "PathPrefix(`/app/administration/users`)"), office],
        &[("rule", "Host(`a.b`) && PathPrefix(`/app`)"), office],
    ] {
        let found = with(fields);
        assert!(open(&found).first().is_none_or(|first| first.options.allowed.len() == 1), "{found:?}");
        assert!(open(&found).len() < 2 || found.problems.is_empty(), "{found:?}");
    }
    assert_eq!(open(&with(&[("rule", "Host(`a.b`)"), office])).len(), 2);
    let internal = with(&[("rule", "Host(`c.d`)"), ("entrypoints", "internal")]);
    assert!(internal.http.len() == 1 && internal.problems.len() == 1);
    assert_eq!(open(&with(&[("rule", "HostRegexp(`.+`)")])).len(), 1);
    for field in [("tls.options", "mtls@file"), ("middlewares", "office@file"), ("middlewares", "office,vpn")]
    {
        let found = with(&[("rule", "Host(`c.d`)"), field]);
        assert_eq!(found.http[0].options.closed_by.as_deref(), Some("traefik.http.routers.z"), "{field:?}");
        assert_eq!(open(&found).len(), 1);
    }
}

#[test]
fn an_app_beyond_a_limit_has_no_routes() {
    let list = |count: usize, form: &str, between: &str| {
        (0..count).map(|at| form.replace('N', &at.to_string())).collect::<Vec<_>>().join(between)
    };
    let product = |hosts, paths| {
        read_all(&[
            GROUP,
            ("HAPROXY_0_VHOST", &list(hosts, "hN", ",")),
            ("HAPROXY_0_PATH", &list(paths, "/N", " ")),
        ])
    };
    assert_eq!(product(100, 10).routes(), MAX_ROUTES);
    let rule = "traefik.http.routers.web.rule";
    for found in [
        product(1200, 1200),
        product(10_000, 10_000),
        read_all(&[GROUP, ("TEPUI_SERVICE_PORTS", &list(1001, "N", ","))]),
        read_all(&[(
            rule,
            &format!("({}) && Path({})", list(100, "Host(`hN`)", "||"), list(11, "`/N`", ",")),
        )]),
        read_all(&[
            (rule, &list(100, "Host(`hN`)", "||")),
            ("traefik.http.routers.web.middlewares", &list(1000, "a", ",")),
            ("traefik.http.middlewares.a.stripprefix.prefixes", &list(5000, "/N", ",")),
        ]),
    ] {
        assert!(found.excess.is_some() && found.routes() == 0 && found.problems.len() == 1, "{found:?}");
    }
}

#[test]
fn a_redirect_to_https_restricts_only_plain_requests() {
    let options = RouteOptions { redirects_to_https: true, ..RouteOptions::default() };
    assert!(options.is_restricted(false) && !options.is_restricted(true));
}
