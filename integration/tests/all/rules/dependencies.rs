//! Which crates may depend on which.

use super::*;

/// The crates of this workspace, and which others each may depend on.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("testkit", &[]),
    ("atomic_file", &[]),
    ("background", &[]),
    ("backoff", &[]),
    ("locking", &[]),
    ("plain_text", &[]),
    ("x509", &[]),
    ("wire", &[]),
    ("images", &[]),
    ("runtime", &["file_copy"]),
    ("coordination", &[]),
    ("compose", &["api", "model"]),
    ("model", &["wire"]),
    ("api", &["wire", "model"]),
    ("routing", &["wire", "model"]),
    ("serving", &["wire", "model", "security"]),
    ("security", &["wire", "model"]),
    ("libmesos", &["wire", "serving", "security"]),
    ("sdk", &["wire", "model", "coordination", "security", "api", "http_client"]),
    ("scheduling", &["api", "wire", "model", "coordination", "sdk", "serving", "security"]),
    (
        "marathon",
        &["api", "wire", "model", "routing", "coordination", "sdk", "scheduling", "serving", "security"],
    ),
    ("chronos", &["api", "wire", "model", "coordination", "sdk", "scheduling", "serving", "security"]),
    ("sso", &["wire", "model", "coordination", "serving", "security", "client"]),
    (
        "web_console",
        &[
            "client",
            "api",
            "wire",
            "model",
            "coordination",
            "sdk",
            "serving",
            "security",
            "sso",
            "authority",
            "stack",
        ],
    ),
    ("discovery", &["wire", "model", "routing", "coordination", "security", "http_client"]),
    ("dns", &["wire", "model", "routing", "coordination", "sdk", "serving", "security", "discovery"]),
    (
        "gateway",
        &[
            "wire",
            "model",
            "routing",
            "coordination",
            "sdk",
            "serving",
            "security",
            "discovery",
            "web_console",
            "sso",
            "authority",
        ],
    ),
    ("ensemble", &["model", "coordination", "serving", "security"]),
    ("master", &["wire", "model", "routing", "coordination", "serving", "security", "libmesos", "api"]),
    ("network", &["wire", "model", "coordination", "serving", "security", "runtime"]),
    (
        "agent",
        &[
            "wire",
            "model",
            "coordination",
            "serving",
            "security",
            "libmesos",
            "images",
            "runtime",
            "network",
            "api",
        ],
    ),
    ("cluster", &["wire", "model", "coordination", "sdk", "serving", "security", "authority"]),
    ("image_registry", &["wire", "model", "coordination", "http_client", "serving", "security", "images"]),
    ("authority", &["wire", "model", "coordination", "security", "http_client"]),
    ("file_copy", &[]),
    ("http_client", &["wire", "model", "coordination", "security"]),
    ("client", &["wire", "model", "coordination", "security", "api", "http_client", "authority"]),
    (
        "stack",
        &[
            "wire",
            "model",
            "coordination",
            "security",
            "api",
            "routing",
            "compose",
            "http_client",
            "authority",
            "client",
        ],
    ),
    ("command_line", &["wire", "model", "coordination", "security", "http_client", "authority", "client"]),
    (
        "commands",
        &[
            "wire",
            "model",
            "coordination",
            "security",
            "api",
            "routing",
            "compose",
            "file_copy",
            "stack",
            "sdk",
            "authority",
            "client",
            "command_line",
        ],
    ),
    ("tepui", &["model", "authority", "client", "command_line", "commands", "network", "server"]),
    (
        "server",
        &[
            "wire",
            "model",
            "routing",
            "api",
            "compose",
            "coordination",
            "serving",
            "security",
            "images",
            "runtime",
            "network",
            "agent",
            "master",
            "sdk",
            "scheduling",
            "marathon",
            "chronos",
            "web_console",
            "discovery",
            "dns",
            "gateway",
            "ensemble",
            "sso",
            "authority",
            "cluster",
            "image_registry",
            "client",
            "command_line",
            "commands",
        ],
    ),
    (
        "simulation",
        &[
            "wire",
            "model",
            "coordination",
            "security",
            "agent",
            "master",
            "marathon",
            "chronos",
            "sdk",
            "scheduling",
            "discovery",
        ],
    ),
    ("integration", &["wire", "model", "testkit"]),
    (
        "fuzz",
        &[
            "wire",
            "model",
            "compose",
            "coordination",
            "serving",
            "security",
            "libmesos",
            "images",
            "runtime",
            "agent",
            "master",
            "marathon",
            "chronos",
            "discovery",
            "dns",
            "gateway",
        ],
    ),
    ("bench", &["wire", "model", "coordination", "sdk", "scheduling", "runtime", "master", "integration"]),
];

#[test]
fn crates_depend_only_on_allowed_crates() {
    let allowed: BTreeMap<&str, BTreeSet<&str>> =
        ALLOWED_DEPENDENCIES.iter().map(|(name, uses)| (*name, uses.iter().copied().collect())).collect();
    let mut violations = Vec::new();
    for package in packages() {
        let name = text(&package, "name");
        let Some(is_allowed) = allowed.get(name) else {
            violations.push(format!("{name} has no row in the table of arrows"));
            continue;
        };
        let dependency = all(&package, "dependencies").filter(|dependency| dependency["kind"] != "dev");
        for dependency in dependency.map(|dependency| text(dependency, "name")) {
            // Every crate may write files, spawn tasks, retry, lock, and read text and certificates with these.
            let is_restricted = allowed.contains_key(dependency)
                && !["atomic_file", "background", "backoff", "locking", "plain_text", "x509"]
                    .contains(&dependency);
            if is_restricted && !is_allowed.contains(dependency) {
                violations.push(format!("{name} uses {dependency}"));
            }
        }
    }
    fail_if_any("arrows that point the wrong way", &violations);
}

/// The crates that a package links without its default features, directly or not.
fn linked_crates(package: &str) -> BTreeSet<String> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args([
        "tree",
        "--locked",
        "--edges=normal",
        "--prefix=none",
        "--no-default-features",
        "-p",
        package,
    ]);
    let output =
        command.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION").current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    tree.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn the_client_links_no_server_and_no_linux_only_crate() {
    let linked = linked_crates("tepui");
    assert!(linked.contains("commands") && linked.contains("client"), "{linked:?}");
    let servers = ["server", "master", "agent", "marathon", "chronos", "scheduling", "cluster", "serving"];
    let linux_only = ["runtime", "network", "images", "libcontainer", "procfs-core", "caps", "syscalls"];
    let found: Vec<_> = servers.into_iter().chain(linux_only).filter(|name| linked.contains(*name)).collect();
    assert!(found.is_empty(), "the client-only build links {found:?}");
}

#[test]
fn libraries_depend_only_on_libraries() {
    let (libraries, others): (Vec<_>, Vec<_>) =
        packages().into_iter().partition(|package| directory(package, "manifest_path").starts_with("lib/"));
    assert!(!libraries.is_empty());
    let mut violations = Vec::new();
    for library in &libraries {
        for dependency in all(library, "dependencies").filter(|dependency| dependency["kind"] != "dev") {
            if others.iter().any(|other| other["name"] == dependency["name"]) {
                violations.push(format!("{} uses {}", library["name"], dependency["name"]));
            }
        }
    }
    fail_if_any("crates in lib/ that depend on crates outside it", &violations);
}

#[test]
fn the_keepers_crate_has_no_async_runtime() {
    let packages = packages();
    let runtime = packages.iter().find(|package| package["name"] == "runtime").unwrap();
    let names: Vec<&str> = all(runtime, "dependencies").map(|dependency| text(dependency, "name")).collect();
    for banned in ["tokio", "hyper", "tonic", "axum", "reqwest"] {
        assert!(!names.contains(&banned), "runtime uses {banned}: a keeper must stay small");
    }
}
