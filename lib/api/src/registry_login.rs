//! The names of the secrets with registry credentials, which apply to all workloads in their directory and below.
//!
//! Each registry has its own secret, because clients can't read a secret to add to it.

/// The start of such a secret's name. Its value is a Docker `config.json`.
pub const PREFIX: &str = "registry-login.";
/// Maximum size of the value, in bytes.
pub const MAX_BYTES: usize = 32 << 10;

/// The name of the secret for a registry's `host` or `host:port`.
pub fn secret_name(registry: &str) -> String {
    let registry = registry.to_ascii_lowercase();
    let registry = match registry.as_str() {
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        other => other,
    };
    format!("{PREFIX}{}", registry.replace([':', '[', ']'], "_"))
}

/// The registry that an image's name starts with, if any. Docker: it has a dot or a port, or is `localhost`.
pub fn registry_of(image: &str) -> Option<&str> {
    let (first, _) = image.trim().trim_start_matches("docker://").split_once('/')?;
    (first.contains(['.', ':']) || first.eq_ignore_ascii_case("localhost")).then_some(first)
}
