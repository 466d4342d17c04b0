//! Rewrites and checks the items of `ports`.

use core::net::IpAddr;
use std::ops::RangeInclusive;

use crate::check::{Checker, expected};
use crate::node::NODE_SIZE;
use crate::{Node, Problem, Value};

/// What one port in the long syntax counts against the size limit.
const PORT_SIZE: usize = 6 * NODE_SIZE;

/// Parses `PORT` or `FIRST-LAST`.
fn parse_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

/// Expands each `[[ADDRESS:]HOST:]CONTAINER[/PROTOCOL]` of a list to one mapping per container port.
pub(crate) fn expand(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let Value::List(items) = &mut node.value else { return Ok(()) };
    for item in std::mem::take(items) {
        if checker.is_unknown(&item) {
            items.push(item);
            continue;
        }
        match item.scalar().map(|text| expand_item(checker, &item, text.trim())) {
            None => items.push(item),
            Some(Ok(ports)) => items.extend(ports),
            Some(Err(problem)) => checker.error(&problem.at, &problem.message),
        }
    }
    Ok(())
}

fn expand_item(checker: &mut Checker<'_>, item: &Node, text: &str) -> Result<Vec<Node>, Problem> {
    let invalid = || expected("[[ADDRESS:]HOST:]CONTAINER[/PROTOCOL] with ports up to 65535", item);
    let (text, protocol) = text.split_once('/').unwrap_or((text, ""));
    // Split from the right, since an IPv6 address has colons too.
    let mut parts = text.rsplitn(3, ':');
    let targets = parts.next().and_then(parse_range).ok_or_else(invalid)?;
    let host_ports = parts.next().filter(|host_ports| !host_ports.is_empty());
    let published = host_ports.map(|host_ports| parse_range(host_ports).ok_or_else(invalid)).transpose()?;
    let address = parts.next().unwrap_or_default().trim_matches(['[', ']']);

    if targets.len() > 1 && published.as_ref().is_some_and(|range| range.len() != targets.len()) {
        return Err(expected("port ranges of equal length", item));
    }
    if !checker.report.spend(&item.at, targets.len() * (PORT_SIZE + address.len() + protocol.len())) {
        return Ok(Vec::new());
    }

    let port = |target: u16| {
        let mut port = Node::new(&item.at, Value::Null);
        port.set("target", Value::Int(target.into()));
        port.set("protocol", protocol.into());
        port.set("host_ip", address.into());
        // Two ranges are paired port by port. A single container port keeps the host part as written, even a range.
        match &published {
            Some(range) if targets.len() > 1 => {
                port.set("published", Value::Int((target - targets.start() + range.start()).into()));
            }
            _ => port.set("published", host_ports.unwrap_or_default().into()),
        }
        port
    };
    Ok(targets.clone().map(port).collect())
}

/// Checks a port in the long syntax and adds the defaults.
pub(crate) fn complete(checker: &mut Checker<'_>, port: &mut Node) -> Result<(), Problem> {
    port.make_map().retain(|_, value| !value.is_null());
    if let Some(target) = port.get("target").filter(|target| !matches!(target.as_i64(), Some(1..=65535))) {
        return Err(expected("a port from 1 to 65535", target));
    }

    let invalid_entry = |key: &str, is_valid: fn(&str) -> bool| {
        port.get(key).filter(|node| !node.as_str().is_some_and(is_valid))
    };
    if let Some(published) = invalid_entry("published", |text| parse_range(text).is_some()) {
        return Err(expected("a port or a range of ports up to 65535", published));
    }
    if let Some(address) = invalid_entry("host_ip", |text| text.parse::<IpAddr>().is_ok()) {
        return Err(expected("an IP address", address));
    }

    port.or_insert("mode", "ingress".into());
    let protocol = port.or_insert("protocol", "tcp".into());
    protocol.value = match protocol.as_str().unwrap_or_default().to_ascii_lowercase().as_str() {
        known @ ("tcp" | "udp" | "sctp") => known.into(),
        "http" | "https" => {
            checker.warn(&protocol.at, "the protocols http and https of mesos-compose are read as tcp");
            "tcp".into()
        }
        _ => return Err(expected("tcp, udp or sctp", protocol)),
    };
    Ok(())
}
