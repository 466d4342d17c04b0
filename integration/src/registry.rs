//! Runs Debian's docker-registry with its own address and its blobs in a directory, so that tests can stop it, restart it
//! and damage its files.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::images::Image;
use crate::process::{Daemon, check_output, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// Name of the user who may log in to a registry with a password.
pub const USER: &str = "docker";
const PASSWORD: &str = "test-registry-password";
/// Bcrypt at its lowest cost, since the registry checks it for each request.
const PASSWORD_HASH: &str = "$2y$04$abcdefghijklmnopqrstuuqHPUDBavRgDQV9hDoEdm56VbMHn5zIK";

#[derive(Debug)]
pub struct Registry {
    daemon: Option<Daemon>,
    env: TestEnv,
    address: SocketAddr,
    /// The password that pushes need.
    password: Option<String>,
}

/// Encodes a login as in Docker's `config.json`.
pub fn basic(user: &str, password: &str) -> String {
    STANDARD.encode(format!("{user}:{password}"))
}

/// An image that was pushed to a registry.
#[derive(Clone, Debug)]
pub struct Pushed {
    /// Its name: `127.1.2.3:5000/name:latest`.
    pub name: String,
    /// Its name with its digest: `127.1.2.3:5000/name@sha256:…`.
    pub by_digest: String,
    /// Digests of its layers, lowest first.
    pub layers: Vec<String>,
    /// Digest of its configuration.
    pub config: String,
}

impl Registry {
    /// Starts an empty registry.
    #[track_caller]
    pub fn start() -> Registry {
        Registry::new().start_public()
    }

    /// Starts one at an address that other hosts reach.
    #[track_caller]
    pub fn start_at(address: SocketAddr) -> Registry {
        Registry { address, ..Registry::new() }.start_public()
    }

    /// Starts an empty registry that accepts only [`USER`], and returns it with the password.
    #[track_caller]
    pub fn with_password() -> (Registry, String) {
        (Registry::new().start_private(), PASSWORD.to_owned())
    }

    /// Starts such a registry at an address that other hosts reach.
    #[track_caller]
    pub fn with_password_at(address: SocketAddr) -> Registry {
        Registry { address, ..Registry::new() }.start_private()
    }

    fn new() -> Registry {
        let env = TestEnv::new();
        Registry { daemon: None, address: env.socket(0), env, password: None }
    }

    #[track_caller]
    fn start_public(mut self) -> Registry {
        self.configure("");
        self.resume();
        self
    }

    #[track_caller]
    fn start_private(mut self) -> Registry {
        let path = self.env.dir().join("htpasswd");
        self.configure(&format!("auth:\n  htpasswd:\n    realm: test\n    path: {}\n", path.display()));
        self.password = Some(self.admit_only(USER).to_owned());
        self.resume();
        self
    }

    /// Refuses all users but this one from now on, and returns its password.
    pub fn admit_only(&self, user: &str) -> &'static str {
        // The registry reads the file again when it has changed.
        let path = self.env.dir().join("htpasswd");
        fs::write(&path, format!("{user}:{PASSWORD_HASH}\n")).or_fail(path.display());
        PASSWORD
    }

    fn configure(&self, more: &str) {
        let text = format!(
            "version: 0.1\nlog:\n  accesslog:\n    disabled: false\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: {}\n{more}",
            self.storage().display(),
            self.address(),
        );
        fs::write(self.env.dir().join("registry.yml"), text).or_fail("writing registry.yml");
    }

    /// The registry's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn storage(&self) -> PathBuf {
        self.env.dir().join("storage")
    }

    fn log(&self) -> PathBuf {
        self.env.dir().join("log")
    }

    /// Stops the registry. Its images stay.
    pub fn stop(&mut self) {
        self.daemon = None;
    }

    /// Starts it again.
    #[track_caller]
    pub fn resume(&mut self) {
        let mut command = pdeathsig_command("docker-registry");
        command.arg("serve").arg(self.env.dir().join("registry.yml"));
        self.daemon = Some(Daemon::start("docker-registry", &mut command, &self.log()));
        eventually("the registry listens", || TcpStream::connect(self.address()).ok());
    }

    /// Pushes an image with skopeo.
    #[track_caller]
    pub fn push(&self, name: &str, image: &Image) -> Pushed {
        let layout = self.env.dir().join(format!("layout-{}", name.replace('/', "-")));
        image.write(&layout);
        self.push_layout(name, &layout)
    }

    /// Pushes the image of an OCI layout with skopeo.
    #[track_caller]
    pub fn push_layout(&self, name: &str, layout: &Path) -> Pushed {
        let to = format!("{}/{name}:latest", self.address());
        let mut command = pdeathsig_command("skopeo");
        command.args(["copy", "--quiet", "--preserve-digests", "--dest-tls-verify=false"]);
        command.args(self.password.iter().map(|password| format!("--dest-creds={USER}:{password}")));
        check_output(command.arg(format!("oci:{}:latest", layout.display())).arg(format!("docker://{to}")));
        let read = |path: &Path| -> Value {
            serde_json::from_slice(&fs::read(path).or_fail(path.display())).or_fail(path.display())
        };
        let digest_of = |value: &Value| value["digest"].as_str().or_fail("a digest").to_owned();
        let index = read(&layout.join("index.json"));
        let digest = digest_of(&index["manifests"][0]);
        let manifest = read(&layout.join("blobs").join(digest.replace(':', "/")));
        let layers = manifest["layers"].as_array().or_fail("layers").iter().map(digest_of).collect();
        let by_digest = format!("{}/{name}@{digest}", self.address());
        Pushed { name: to, by_digest, layers, config: digest_of(&manifest["config"]) }
    }

    /// The file of a blob, for tests that damage it.
    pub fn blob(&self, digest: &str) -> PathBuf {
        let hex = digest.trim_start_matches("sha256:");
        let blobs = self.storage().join("docker/registry/v2/blobs/sha256");
        blobs.join(&hex[..2]).join(hex).join("data")
    }

    /// Number of GET requests since the start whose path ends with this text.
    pub fn gets(&self, path_end: &str) -> usize {
        self.requests().iter().filter(|line| line.starts_with("GET ") && line.ends_with(path_end)).count()
    }

    /// All requests since the start, as `GET /v2/…`.
    pub fn requests(&self) -> Vec<String> {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        // Only lines of the access log are in Apache's format. Other lines repeat the same requests.
        let requests = log.lines().filter_map(|line| line.split_once("] \"")?.1.split_once(" HTTP/"));
        requests.map(|(request, _)| request.to_owned()).collect()
    }
}
