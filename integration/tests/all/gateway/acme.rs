//! Certificates from an ACME server: Debian's pebble, on a test host of its own.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use integration::certificates::Authority;
use integration::process::{Daemon, check_output};
use integration::test_env::TestEnv;
use integration::{Cluster, Gateway, Host, Marathon, Network, OrFail, eventually, needs};
use serde_json::json;

use super::{https_get, start_apps};

/// HMAC key of the external account, in base64url.
const EXTERNAL_KEY: &str = "a2V5LW9mLXRoZS1leHRlcm5hbC1hY2NvdW50LWluLXRlc3Rz";

/// An ACME server, and a name server that resolves every name to the gateway's host.
pub struct Pebble {
    servers: [Daemon; 2],
    /// Authority of the server's own certificate.
    authority: Authority,
    host: Host,
}

impl Pebble {
    /// Starts the server. It checks host names at the usual ports of the gateway's host.
    #[track_caller]
    pub fn start(host: Host, gateway: &Host, dir: &Path) -> Pebble {
        let authority = Authority::new(dir, "authority");
        let certificate = authority.issue("pebble", &format!("IP:{}", host.ip));
        let settings = json!({"pebble": {
            "listenAddress": host.socket(14_000).to_string(),
            "managementListenAddress": host.socket(15_000).to_string(),
            "certificate": certificate.cert, "privateKey": certificate.key, "httpPort": 80, "tlsPort": 443,
            "externalAccountBindingRequired": true, "externalAccountMACKeys": {"shop": EXTERNAL_KEY},
            "domainBlocklist": ["blocked.example"],
        }});
        let file = dir.join("pebble.json");
        fs::write(&file, settings.to_string()).or_fail(file.display());
        let (names, resolver) = (host.socket(53).to_string(), gateway.ip.to_string());
        let mut names_command = host.command("pebble-challtestsrv");
        names_command.args(["-dns01", &names, "-defaultIPv4", &resolver, "-defaultIPv6", ""]);
        names_command.args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
        let mut command = host.command("pebble");
        command.arg("-config").arg(&file).args(["-dnsserver", &names]).env("PEBBLE_VA_NOSLEEP", "1");
        command.env("PEBBLE_AUTHZREUSE", "0");
        let servers = [
            Daemon::start("pebble-challtestsrv", &mut names_command, &dir.join("names.log")),
            Daemon::start("pebble", &mut command, &dir.join("pebble.log")),
        ];
        let mut pebble = Pebble { servers, authority, host };
        eventually("pebble answers", || {
            pebble.servers.iter_mut().for_each(|server| assert!(server.runs(), "{}", server.log()));
            pebble.root().ok()
        });
        pebble
    }

    /// The flags with which a gateway orders here.
    pub fn flags(&self, dir: &Path) -> Vec<String> {
        let key = dir.join("external-key");
        if !key.exists() {
            fs::write(&key, EXTERNAL_KEY).or_fail(key.display());
        }
        vec![
            format!("--acme_directory=https://{}/dir", self.host.socket(14_000)),
            format!("--acme_ca_file={}", self.authority.file().display()),
            "--acme_email=ops@shop.example".to_owned(),
            "--acme_eab_key_id=shop".to_owned(),
            format!("--acme_eab_key_file={}", key.display()),
        ]
    }

    pub fn save_root(&self, dir: &Path) -> PathBuf {
        let root = dir.join("root.pem");
        fs::write(&root, self.root().or_fail("pebble's authority")).or_fail(root.display());
        root
    }

    pub fn count_issued(&self) -> usize {
        self.servers[1].log().matches("Issued certificate serial").count()
    }

    /// Writes a hook that publishes records at the name server, except for `broken.example`. It logs its calls to `hook.log`.
    fn write_hook(&self, dir: &Path) -> PathBuf {
        let hook = dir.join("hook");
        let log = dir.join("hook.log");
        let management = self.host.socket(8055);
        let script = format!(
            r#"#!/bin/sh
echo "$1 $2" >>{log}
case "$1 $2" in
*broken.example.) printf 'no such zone\nsecond line\nlast line\n' >&2; exit 1 ;;
present*) path=set-txt ;;
*) path=clear-txt ;;
esac
exec curl -sSf -d "{{\"host\": \"$2\", \"value\": \"$3\"}}" "http://{management}/$path"
"#,
            log = log.display()
        );
        fs::write(&hook, script).or_fail(hook.display());
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o700)).or_fail(hook.display());
        hook
    }

    /// The authority that signs the certificates, which is made anew at each start.
    fn root(&self) -> Result<String, String> {
        let at = self.host.socket(15_000);
        https_get(self.authority.file(), &self.host.ip.to_string(), at, "/roots/0")
    }
}

#[test]
#[ignore = "needs root"]
fn certificates_come_from_an_acme_server() {
    needs!("curl", "faketime", "ip", "nft", "nsenter", "openssl", "pebble", "python3", "unshare");
    let network = Network::with_hosts(2);
    let here = network.host(0);
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let dir = cluster.path("acme");
    let pebble = Pebble::start(network.host(1), &here, &dir);
    let root = pebble.save_root(&dir);
    // The ACME server reaches only the first one.
    let ports = [(80, 443), (81, 444)];
    let gateways = ports.map(|(http, https)| {
        let mut flags = pebble.flags(&dir);
        flags.push(format!("--acme_dir={}", dir.join(format!("gateway-{http}")).display()));
        let env = TestEnv::new();
        Gateway::start_at(
            [env.socket(0), here.socket(http), here.socket(https)],
            env,
            &cluster,
            &marathon,
            &flags,
        )
    });
    let labels = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.example"});
    start_apps(&marathon, &[("shop", labels)]);
    for (_, port) in ports {
        let seen = eventually("a certificate for the app's host name", || {
            https_get(&root, "shop.example", here.socket(port), "/").ok()
        });
        assert!(seen.contains(r#""task": "shop""#), "{seen}");
    }
    drop(gateways);

    // The ACME server doesn't reach this gateway, so only the hook can validate names.
    let mut flags = pebble.flags(&dir);
    flags.push(format!("--acme_dir={}", dir.join("gateway-80").display()));
    flags.push("--acme_dns_domains=Wild.example.,broken.example".to_owned());
    flags.push(format!("--acme_dns_hook={}", pebble.write_hook(&dir).display()));
    let start_gateway = || {
        let env = TestEnv::new();
        Gateway::start_at(
            [env.socket(0), here.socket(82), here.socket(445)],
            env,
            &cluster,
            &marathon,
            &flags,
        )
    };
    let await_certificate = |name: &str| {
        eventually(format!("a certificate for {name}"), || https_get(&root, name, here.socket(445), "/").ok())
    };
    let hosts = "broken.example,*.wild.example,wild.example,www.wild.example";
    start_apps(&marathon, &[("wild", json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": hosts}))]);
    let issued = pebble.count_issued();
    let gateway = start_gateway();
    for name in ["any.wild.example", "wild.example", "www.wild.example"] {
        await_certificate(name);
    }
    assert_eq!(pebble.count_issued(), issued + 2, "the wildcard covers www.wild.example");
    let failure = eventually("the problem of the failing hook", || {
        gateway.log().lines().find(|line| line.contains("certificate_order_failed")).map(str::to_owned)
    });
    assert!(failure.contains("broken.example") && failure.contains("no such zone"), "{failure}");
    assert!(!failure.contains("second line") && failure.contains("last line"), "{failure}");
    assert!(gateway.log().contains("second line"), "the log lacks the hook's output");
    let calls_for = |domain: &str| -> Vec<String> {
        let log = fs::read_to_string(dir.join("hook.log")).or_fail("the hook's log");
        let suffix = format!(" _acme-challenge.{domain}.");
        log.lines().filter_map(|line| line.strip_suffix(&suffix)).map(str::to_owned).collect()
    };
    assert_eq!(calls_for("broken.example"), ["present", "cleanup"]);
    eventually("the wildcard and its domain have taken turns with their record", || {
        (calls_for("wild.example") == ["present", "cleanup", "present", "cleanup"]).then_some(())
    });
    drop(gateway);

    let files = dir.join(format!("gateway-80/{}_14000_dir/certificates", pebble.host.ip));
    replace_with_aged(&files.join("wildcard@wild.example.pem"), "*.wild.example");
    let _gateway = start_gateway();
    await_certificate("any.wild.example");
    assert_eq!(pebble.count_issued(), issued + 3, "only the wildcard is renewed");
}

/// Replaces a gateway's certificate by an untrusted one that has two of its twelve days left.
fn replace_with_aged(file: &Path, name: &str) {
    assert!(file.exists(), "{}", file.display());
    let mut command = Command::new("faketime");
    command.args(["-10 days", "openssl", "req", "-x509", "-newkey", "ec", "-nodes", "-days", "12"]);
    command.args(["-pkeyopt", "ec_paramgen_curve:P-256", "-subj", "/CN=aged", "-keyout", "-", "-addext"]);
    let pem = check_output(command.arg(format!("subjectAltName=DNS:{name}")));
    fs::write(file, pem).or_fail(file.display());
    fs::File::open(file)
        .and_then(|opened| opened.set_modified(SystemTime::UNIX_EPOCH))
        .or_fail(file.display());
}
