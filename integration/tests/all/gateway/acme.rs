//! Certificates from an ACME server: Debian's pebble, on a test host of its own.

use std::fs;
use std::path::{Path, PathBuf};

use integration::certificates::Authority;
use integration::process::Daemon;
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

    /// The authority that signs the certificates, which is made anew at each start.
    fn root(&self) -> Result<String, String> {
        let at = self.host.socket(15_000);
        https_get(self.authority.file(), &self.host.ip.to_string(), at, "/roots/0")
    }
}

#[test]
#[ignore = "needs root"]
fn certificates_come_from_an_acme_server() {
    needs!("curl", "ip", "nft", "nsenter", "openssl", "pebble", "python3", "unshare");
    let network = Network::with_hosts(2);
    let here = network.host(0);
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let dir = cluster.path("acme");
    let pebble = Pebble::start(network.host(1), &here, &dir);
    let root = pebble.save_root(&dir);
    // The ACME server reaches only the first one.
    let ports = [(80, 443), (81, 444)];
    let _gateways = ports.map(|(http, https)| {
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
}
