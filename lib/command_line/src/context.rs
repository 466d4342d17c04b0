//! Selects the context of a command from its flags and the environment.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use client::context::{ClusterContext, ContextStore, LOCAL, TOKEN_VARIABLE};
use coordination::HostPort;
use security::expiry::Expiry;

use crate::connection::ConnectionFlags;
use crate::flags::Flags;
use crate::invocation::{CommandError, block_on, failed, usage};
use crate::print;

/// Flags that name the servers of a cluster. A command that is given one doesn't use the current context.
const ADDRESS_FLAGS: [&str; 3] = ["master", "marathon", "chronos"];
/// Size in bytes above which a file has no valid JWT.
const MAX_TOKEN_FILE: u64 = 16 << 10;

model::flags! {
    pub struct ContextFlag {
        /// Cluster to use, from `tepui context list`; local for none. Default: that of TEPUI_TOKEN, else the current
        /// context, unless a server's address is given.
        context: Option<String>,
    }
}

/// The context that a command uses, if any. That of a CI token is fetched from its cluster.
pub fn select(flags: &Flags) -> Result<Option<ClusterContext>, CommandError> {
    let names_cluster =
        flags.typed::<ContextFlag>().context.trimmed().is_some() || bypassing_address(flags).is_some();
    let text = match std::env::var_os(TOKEN_VARIABLE) {
        Some(text) if !names_cluster => text,
        _ => return select_stored(flags),
    };
    // A pipeline without access to its secret must not fall back to another cluster.
    if text.is_empty() {
        return Err(usage(format!(
            "{TOKEN_VARIABLE} is empty; check that this job can read the secret, or unset it"
        )));
    }
    let text = text.to_string_lossy();
    let invalid = |error| failed(anyhow::Error::new(error).context(TOKEN_VARIABLE));
    block_on(async { ClusterContext::of_token(&text).await.map(Some).map_err(invalid) })
}

/// Like [`select`], but ignores a CI token.
pub fn select_stored(flags: &Flags) -> Result<Option<ClusterContext>, CommandError> {
    let ContextFlag { context } = flags.typed();
    let name = match (context.trimmed(), bypassing_address(flags)) {
        (Some(LOCAL), _) | (None, Some(_)) => return Ok(None),
        (Some(_), Some(address)) => {
            return Err(usage(format!("--context and {address} both name a cluster; give only one")));
        }
        (Some(_), None) => context.parse(str::parse)?,
        // Without a home directory there is no current context.
        (None, None) => ContextStore::open().map_or(Ok(None), |store| store.current()).map_err(failed)?,
    };
    name.map(|name| ContextStore::open()?.read(&name)).transpose().map_err(failed)
}

/// Warns if the credentials that a command uses expire soon.
pub fn warn_of_expiry(flags: &Flags) {
    let ConnectionFlags { credential, token_file, .. } = flags.typed();
    let expiry = match token_file.path() {
        Some(path) => expiry_in_file(&path),
        None if credential.is_given() => None,
        None => flags.context.as_ref().and_then(ClusterContext::expiry),
    };
    if let Some(warning) = expiry.and_then(|expiry| expiry.warning(authority::now())) {
        print::note(print::visible(&format!("warning: {warning}")));
    }
}

/// The expiry of the JWT in a file. Errors are ignored, because the command reports an unusable file when it connects.
fn expiry_in_file(path: &Path) -> Option<Expiry> {
    // A pipe can be read only once.
    let metadata = path.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > MAX_TOKEN_FILE {
        return None;
    }
    Expiry::of(plain_text::read(path).ok()?.trim(), false)
}

/// The address of a server, from a flag or a variable.
struct GivenAddress {
    /// The flag or variable.
    source: String,
    value: String,
}

/// The server addresses from flags and environment variables.
///
/// Variables count even if the command lacks their flag. Otherwise `TEPUI_MASTER` would send `tepui ps` to one cluster
/// and `tepui app list` to another.
fn given_addresses(flags: &Flags) -> Vec<GivenAddress> {
    let find = |flag: &str| {
        let variable = |prefix: &str| {
            let source = format!("{prefix}_{}", flag.to_uppercase());
            Some(GivenAddress {
                value: std::env::var(&source).ok().filter(|value| !value.is_empty())?,
                source,
            })
        };
        let variable = variable("TEPUI").or_else(|| variable("MESOS"));
        // A flag with the same value as its variable is attributed to the variable.
        match flags.values.given(flag) {
            Some(value) if variable.as_ref().is_none_or(|variable| variable.value != value) => {
                Some(GivenAddress { source: format!("--{flag}"), value: value.to_owned() })
            }
            _ => variable,
        }
    };
    ADDRESS_FLAGS.into_iter().filter_map(find).collect()
}

/// The flag or variable because of which a command doesn't use the current context, if there is one.
pub fn bypassing_address(flags: &Flags) -> Option<String> {
    let address = given_addresses(flags).into_iter().next().map(|address| address.source);
    address.or_else(|| flags.values.given("work_dir").map(|_| "--work_dir".to_owned()))
}

/// The flag or variable that names a server on another host, if there is one.
pub fn remote_address_source(flags: &Flags) -> Option<String> {
    let remote = given_addresses(flags).into_iter().find(|address| !names_this_host(&address.value));
    remote.map(|address| address.source)
}

/// Whether a list of `host:port`, or a URL with one, includes this host. Names are not resolved; an IP address is local if it
/// can be bound.
fn names_this_host(addresses: &str) -> bool {
    let mut servers =
        addresses.split(['/', '@', ',']).filter_map(|part| part.trim().parse::<HostPort>().ok());
    servers.any(|server| {
        server.host == "localhost"
            || server
                .host
                .parse()
                .is_ok_and(|ip: IpAddr| ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_are_recognized() {
        for local in ["127.0.0.2:5050", "http://localhost:8080/", "zk://me:pw@zk1:2181,[::1]:2181/tepui"] {
            assert!(names_this_host(local), "{local}");
        }
        for remote in ["m1.example:5050", "zk://localhost.example:2181/127.0.0.1", ""] {
            assert!(!names_this_host(remote), "{remote}");
        }
    }
}
