//! A project's own Caddy on ports 80 and 443, beside an app that the ingress routes.

use std::fs;

use integration::images::{Layer, Packing, busybox};
use integration::third_party::caddy;
use integration::{OrFail, needs};

use super::Comparison;
use crate::gateway::acme::Pebble;

const PROJECT: &str = "services:
  proxy:
    image: REGISTRY/caddy
    command: [/caddy, run, --config, /Caddyfile]
    environment: {HOME: /tmp}
    volumes: ['./Caddyfile:/Caddyfile:ro', './pebble.pem:/pebble.pem:ro']
    ports: ['80:80', '443:443']
";
/// Each name can pass only one kind of challenge.
const CADDYFILE: &str = r#"{
    admin off
    ocsp_stapling off
}
(site) {
    tls {
        issuer acme DIRECTORY {
            trusted_roots /pebble.pem
            eab KEY_ID MAC_KEY
            {args[0]}
        }
    }
    respond "caddy"
}
http.example {
    import site disable_tlsalpn_challenge
}
alpn.example {
    import site disable_http_challenge
}
"#;

/// Writes the project into the user's directory.
#[track_caller]
fn write_project(cluster: &Comparison, pebble: &Pebble) {
    let user = &cluster.site.user;
    let flags = pebble.flags(&user.path("acme"));
    let flag = |name: &str| flags.iter().find_map(|flag| flag.strip_prefix(name)).or_fail(name);
    let read = |name: &str| fs::read_to_string(flag(name)).or_fail(name);
    let caddyfile = CADDYFILE
        .replace("DIRECTORY", flag("--acme_directory="))
        .replace("KEY_ID", flag("--acme_eab_key_id="))
        .replace("MAC_KEY", &read("--acme_eab_key_file="));
    let project = PROJECT.replace("REGISTRY", &cluster.registry);
    for (name, content) in
        [("compose.yaml", project), ("Caddyfile", caddyfile), ("pebble.pem", read("--acme_ca_file="))]
    {
        fs::write(user.path(name), content).or_fail(name);
    }
}

#[test]
#[ignore = "needs root, Caddy"]
fn caddy_gets_its_own_certificates_through_the_ports_of_the_ingress() {
    needs!("openssl", "pebble");
    let program = fs::read(caddy()).or_fail("caddy");
    let layer = Layer::new().packed(Packing::Plain).owned("caddy", 0o755, 0, program);
    // Caddy needs the dynamic loader, which comes with any program.
    let image = busybox().layer(layer.host_programs("/bin/true"));
    let cluster = Comparison::start(1, &[("caddy", image)]);
    let Comparison { site, registry, hosts } = &cluster;
    let user = &site.user;
    let dir = user.path("acme");
    let pebble = Pebble::start(site.network.host(7), &site.network.host(1), &dir);
    let root = pebble.save_root(&dir);
    write_project(&cluster, &pebble);
    user.run(&format!("skopeo copy -q --dest-tls-verify=false oci:images/caddy docker://{registry}/caddy"));
    user.run(
        "tepui app create --id=shop --cpus=0.1 --mem=32 --expose=shop.example \
         --command='echo routed >index.html; exec busybox httpd -f -p $PORT'",
    );

    let output = user.try_run("tepui compose -p site up -d").expect(0);
    assert!(output.stdout.contains("/site/proxy: ports 80 and 443 reach it"), "{}", output.stdout);
    let ip = hosts[0].network.ip;
    let get = |name: &str, authority: &str| {
        format!("curl -sSf --cacert {authority} --resolve {name}:443:{ip} https://{name}/")
    };
    for name in ["http.example", "alpn.example"] {
        site.wait_for(&get(name, &root.display().to_string()), |output| output.stdout == "caddy");
    }
    let routed = get("shop.example", "~/.config/tepui/contexts/default/ca.pem");
    site.wait_for(&routed, |output| output.stdout == "routed\n");
    assert_eq!(user.run(&format!("curl -sSf -H 'Host: shop.example' http://{ip}/")), "routed");
    assert_eq!(user.run("tepui diff -p site"), "");

    let refused = user.try_run("tepui apply -p second --dry_run").expect(0);
    assert!(refused.stderr.contains("/site/proxy has the claim host:*"), "{}", refused.stderr);
}
