//! Tests which claims labels make, and which of them overlap.

use wire::v1;

use super::*;

fn claim(text: &str) -> Claim {
    text.parse().unwrap()
}

fn texts<'a>(claims: impl IntoIterator<Item = &'a Claim>) -> String {
    let mut texts = Vec::new();
    for stored in claims {
        assert_eq!(&claim(&stored.to_string()), stored, "a stored claim must read back");
        texts.push(stored.to_string());
    }
    texts.join(" ")
}

fn of_labels(pairs: &[(&str, &str)]) -> TaskClaims {
    let label =
        |(key, value): &(&str, &str)| v1::Label { key: (*key).to_owned(), value: Some((*value).to_owned()) };
    let labels = v1::Labels { labels: pairs.iter().map(label).collect() };
    let ports = Some(v1::Ports { ports: vec![v1::Port::default()] });
    TaskClaims::of("marathon", Some(&labels), Some(&v1::DiscoveryInfo { ports, ..Default::default() }))
}

#[test]
fn claim_names_are_normalized() {
    let shop = "host:shop.example path:shop.example/api";
    for (labels, expected) in [
        (&[("HAPROXY_0_VHOST", "Shop.Example.:80"), ("HAPROXY_0_PATH", "-i API")][..], shop),
        (&[("traefik.http.routers.x.RULE", "Host(`SHOP.example`) && Path(`/Api`)")], shop),
        (&[("traefik.frontend.rule", "PathPrefix:/api")], "host:* path:*/api"),
        (
            &[("HAPROXY_0_VHOST", "a.example"), ("HAPROXY_0_VHOST", "b.example")],
            "host:b.example path:b.example/",
        ),
        (&[("HAPROXY_3_PORT", "010000")], "port:10000"),
        (&[("DCOS_SERVICE_NAME", "/bank/ledger/")], "service:bank/ledger"),
        (&[("vip_PORT0", "tcp:///Bank/db:5432")], "vip:bankdb.marathon"),
        (&[("vip_PORT0", "tcp://[::ffff:11.0.0.9]:1")], "vip:11.0.0.9"),
    ] {
        assert_eq!(texts(&of_labels(labels).explicit), expected);
    }
    let with_service_port = of_labels(&[("traefik.enable", "true"), ("TEPUI_SERVICE_PORTS", "10001,0")]);
    assert_eq!(texts(&with_service_port.implied), "port:10001");
    let names = of_dns_names("Marathon", "container", Some("web.shop"));
    assert_eq!(texts(&names), "dns:web-shop.marathon dns:web.shop.marathon");
    for bad in ["", "shop.example", "host:", "host:a b", "path:a.example", "port:70000", "service:/", "x:y"] {
        assert!(bad.parse::<Claim>().is_err(), "{bad}");
    }
}

#[test]
fn claim_overlap_is_symmetric() {
    for (upper, lower, is_covered) in [
        ("host:*.example.com", "host:a.b.example.com", true),
        ("host:*.example.com", "host:*.b.example.com", true),
        ("host:*.example.com", "host:example.com", false),
        ("host:*.example.com", "host:a.myexample.com", false),
        ("host:example.com", "host:a.example.com", false),
        ("host:*", "host:example.com", false),
        ("path:a.example/api", "path:a.example/apiary", true),
        ("path:a.example/a", "path:a.example/ab", true),
        ("path:a.example/", "path:a.example/api", false),
        ("service:bank", "service:bank/ledger", true),
        ("service:bank", "service:banking", false),
        ("framework:kafka", "framework:web.kafka", true),
        ("framework:kafka", "framework:web-kafka", false),
    ] {
        let upper = claim(upper);
        let lower = claim(lower);
        assert_eq!(lower.covering().contains(&upper), is_covered, "{upper} {lower}");
        assert_eq!(
            upper.stem().is_some_and(|stem| stem <= lower && lower.has_stem(&stem)),
            is_covered,
            "{upper}"
        );
    }
}

#[test]
fn the_number_of_claims_is_limited() {
    let list = |prefix: &str, separator| {
        (0..1200).map(|n| format!("{prefix}{n}")).collect::<Vec<_>>().join(separator)
    };
    let claims = of_labels(&[("HAPROXY_0_VHOST", &list("h", ",")), ("HAPROXY_0_PATH", &list("/p", " "))]);
    assert!(claims.excess.is_some() && claims.explicit.len() <= MAX_PER_APP);
}
