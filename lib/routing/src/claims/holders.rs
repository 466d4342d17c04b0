//! The ownership rule inside a team: a host name is only for clients that may edit a workload or stack that holds it.
//!
//! Marathon applies it to the client that submits a definition, and the master to the framework that launches a task.
//! One holder is enough, so a name that is shared stays shared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Claim, Kind};

/// The host names and paths of one team, with their holders. The response to `GET /claims?holders=PATH`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NameHolders {
    holders: BTreeMap<Claim, BTreeSet<NameHolder>>,
}

/// A workload that uses a name, or a stack that owns it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameHolder {
    pub path: String,
    pub is_stack: bool,
}

/// Error: a client asks for a name of a workload or stack that it may not edit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct OwnedName {
    requested: Claim,
    /// The requested name, or one that overlaps it.
    held: Claim,
    owner: NameHolder,
}

impl fmt::Display for OwnedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |name: &Claim| name.to_string().escape_debug().to_string();
        let name = escaped(&self.held);
        let owner = self.owner.path.escape_debug();
        let noun = if self.owner.is_stack { "stack" } else { "workload" };
        if self.requested != self.held {
            write!(f, "{} overlaps a name in use: ", escaped(&self.requested))?;
        }
        write!(
            f,
            "{name} belongs to the {noun} {owner}, so using it needs the role edit at {owner}; choose another name, \
             or have someone with that role deploy this once"
        )?;
        if self.owner.is_stack {
            write!(
                f,
                ". If that stack is down for good, its editors can run: tepui claim release '{name}' {owner}"
            )?;
        }
        Ok(())
    }
}

impl Claim {
    /// Whether a workload or stack can own this kind of name.
    pub fn is_ownable(&self) -> bool {
        matches!(self.kind, Kind::Host | Kind::Path)
    }

    /// For a path claim, the claim of `/` on the same host. `None` for other kinds.
    fn root_path(&self) -> Option<Claim> {
        if self.kind != Kind::Path {
            return None;
        }
        let (host, _) = self.name.split_once('/')?;
        Some(Claim { kind: Kind::Path, name: format!("{host}/") })
    }

    /// For a path claim, the same path on each wildcard that covers its host, in the order in which the gateway tries them.
    fn on_wildcards(&self) -> Vec<Claim> {
        let (Kind::Path, Some((host, path))) = (self.kind, self.name.split_once('/')) else {
            return Vec::new();
        };
        let wildcards = Claim { kind: Kind::Host, name: host.to_owned() }.covering().into_iter();
        wildcards
            .map(|wildcard| Claim { kind: Kind::Path, name: format!("{}/{path}", wildcard.name) })
            .collect()
    }

    /// For a wildcard, its domain and those above it as host names, the longest first.
    fn domains(&self) -> Vec<Claim> {
        if self.kind != Kind::Host || !self.name.starts_with('*') {
            return Vec::new();
        }
        let domains = self.name.match_indices('.').map(|(at, _)| self.name[at + 1..].to_owned());
        domains.map(|name| Claim { kind: Kind::Host, name }).collect()
    }
}

impl NameHolders {
    pub fn add(&mut self, name: Claim, path: String, is_stack: bool) {
        self.holders.entry(name).or_default().insert(NameHolder { path, is_stack });
    }

    /// Each name with its holders.
    pub fn all(&self) -> impl Iterator<Item = (&Claim, &BTreeSet<NameHolder>)> {
        self.holders.iter()
    }

    /// The name itself, and those that cover it or that it covers.
    pub fn overlapping(&self, name: &Claim) -> Vec<(&Claim, &BTreeSet<NameHolder>)> {
        let covering = name.covering();
        let name_and_covering = [name].into_iter().chain(&covering);
        let mut entries: Vec<_> =
            name_and_covering.filter_map(|other| self.holders.get_key_value(other)).collect();
        entries.extend(self.covered(name));
        entries
    }

    /// The held names that `name` covers, with their holders. They sort directly after its stem.
    fn covered(&self, name: &Claim) -> Vec<(&Claim, &BTreeSet<NameHolder>)> {
        let Some(stem) = name.stem() else { return Vec::new() };
        self.holders.range(&stem..).take_while(|(other, _)| other.has_stem(&stem)).collect()
    }

    /// The most specific held name that gets the requests for `name` now, on the same host if it is a path.
    fn nearest(&self, name: &Claim) -> Option<(&Claim, &BTreeSet<NameHolder>)> {
        let covering = name.covering().into_iter().chain(name.root_path()).chain([name.clone()]);
        let held = covering.filter_map(|claim| self.holders.get_key_value(&claim));
        held.max_by_key(|(claim, _)| (*claim == name, claim.name.len()))
    }

    /// The held names whose owners must agree to a new name, which is one of the `requested`.
    fn affected(&self, name: &Claim, requested: &BTreeSet<Claim>) -> Vec<(&Claim, &BTreeSet<NameHolder>)> {
        // The catch-all host gets the requests for every path that another host name doesn't serve.
        if name.kind == Kind::Host && name.name == "*" {
            return self.holders.iter().filter(|(held, _)| held.kind == Kind::Host).collect();
        }

        // A new name takes requests from the most specific name that covers it, and can get requests for the names it covers.
        let mut affected = Vec::new();
        for candidate in [name.clone()].into_iter().chain(name.on_wildcards()) {
            let nearest = self.nearest(&candidate);
            affected.extend(nearest);
            affected.extend(self.covered(&candidate));
            if nearest.is_some() {
                break;
            }
        }

        // A wildcard takes all free names below a domain, so the nearest domain in use decides, unless a wildcard for it does.
        for domain in name.domains() {
            let wildcard = Claim { kind: Kind::Host, name: format!("*.{}", domain.name) };
            // A requested domain has a check of its own.
            if self.holders.contains_key(&wildcard) || requested.contains(&domain) {
                break;
            }
            if let Some(held) = self.holders.get_key_value(&domain) {
                affected.push(held);
                break;
            }
        }
        affected
    }

    /// Fails if a requested or an overlapping name is in use, and the client may edit none of its holders. `may_edit`
    /// tells whether the client may edit a path.
    pub fn check(
        &self,
        requested: &BTreeSet<Claim>,
        may_edit: &dyn Fn(&str) -> bool,
    ) -> Result<(), OwnedName> {
        requested.iter().try_for_each(|name| self.check_name(name, requested, may_edit))
    }

    fn check_name(
        &self,
        name: &Claim,
        requested: &BTreeSet<Claim>,
        may_edit: &dyn Fn(&str) -> bool,
    ) -> Result<(), OwnedName> {
        let is_in_reach =
            |holders: &BTreeSet<NameHolder>| holders.iter().any(|holder| may_edit(&holder.path));
        if self.holders.get(name).is_some_and(is_in_reach) {
            return Ok(());
        }
        for (held, holders) in self.affected(name, requested) {
            // The message names the stack rather than one of its apps.
            if let Some(owner) = holders.iter().find(|holder| holder.is_stack).or(holders.first())
                && !is_in_reach(holders)
            {
                return Err(OwnedName { requested: name.clone(), held: held.clone(), owner: owner.clone() });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(names: &str) -> BTreeSet<Claim> {
        names.split(' ').map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn wildcards_and_paths_are_no_way_around_an_owner() {
        let mut holders = NameHolders::default();
        for (name, path, is_stack) in [
            ("host:www.shop.example", "/shop/prod", true),
            ("host:*.api.example", "/shop/prod", true),
            ("host:both.example", "/shop/prod", true),
            ("path:both.example/pay", "/shop/prod", true),
            ("host:both.example", "/shop/test", true),
            ("path:both.example/", "/shop/prod", true),
            ("path:both.example/test", "/shop/test", true),
        ] {
            holders.add(name.parse().unwrap(), path.to_owned(), is_stack);
        }
        let holders: NameHolders = serde_json::from_value(serde_json::json!(holders)).unwrap();
        let check = |name: &str| holders.check(&claims(name), &|path| path == "/shop/test");
        for name in [
            "host:WWW.shop.example",
            "host:*.shop.example",
            "host:a.api.example",
            "path:both.example/pay/x",
            "path:both.example/index.html",
        ] {
            assert!(
                check(name).unwrap_err().to_string().contains("belongs to the stack /shop/prod"),
                "{name}"
            );
        }
        for name in [
            "host:test.shop.example",
            "host:both.example",
            "path:both.example/test",
            "path:both.example/test/more",
        ] {
            assert_eq!(check(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn workloads_outside_of_stacks_own_their_names_and_the_wildcards_below_them() {
        let mut holders = NameHolders::default();
        for (name, path) in [
            ("host:shop.example", "/shop/prod/web"),
            ("path:shop.example/", "/shop/prod/web"),
            ("host:*.api.example", "/shop/prod/web"),
            ("path:*.api.example/", "/shop/prod/web"),
            ("host:v2.api.example", "/shop/test/web"),
            ("path:v2.api.example/beta", "/shop/test/web"),
            ("host:test.shop.example", "/shop/test/web"),
        ] {
            holders.add(name.parse().unwrap(), path.to_owned(), false);
        }
        let check = |name: &str| holders.check(&claims(name), &|path| path == "/shop/test/web");
        for name in [
            "host:Shop.Example.",
            "host:shop.example:443",
            "path:shop.example/login",
            "host:*.shop.example",
            "host:*.eu.shop.example",
            "host:*.shop.example host:shop.example",
            "host:*.shop.example host:example",
            "host:*",
            "host:v3.api.example",
            // The wildcard serves the other paths of this host.
            "path:v2.api.example/login",
        ] {
            let why = check(name).unwrap_err().to_string();
            assert!(why.contains("belongs to the workload /shop/prod/web,"), "{name}: {why}");
            assert_eq!(holders.check(&claims(name), &|_| true), Ok(()), "{name}");
        }
        for name in [
            "host:preview.shop.example",
            "host:*.test.shop.example",
            "host:*.preview.shop.example host:preview.shop.example",
            "host:*.other.example",
            "path:v2.api.example/beta/more",
            "path:test.shop.example/login",
        ] {
            assert_eq!(check(name), Ok(()), "{name}");
        }
    }
}
