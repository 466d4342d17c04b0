//! The ownership rule inside a team: a stack's host names are only for clients that may edit the stack's path.
//!
//! Marathon applies it to the client that submits a definition, and the master to the framework that launches a task.
//! A name stays shared with the clients that may edit another of its holders.

use std::collections::{BTreeMap, BTreeSet};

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

/// Error: a client asks for a name of a stack that it may not edit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} belongs to the stack {stack}, so using it needs the role edit at {stack}; choose another name, or have \
     someone with that role deploy this once. If that stack is down for good, its editors can run: tepui claim release '{name}' {stack}",
    name = .name.to_string().escape_debug()
)]
pub struct OwnedName {
    name: Claim,
    stack: String,
}

impl Claim {
    /// Whether a stack can own this kind of name.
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
}

impl NameHolders {
    pub fn add(&mut self, name: Claim, path: String, is_stack: bool) {
        self.holders.entry(name).or_default().insert(NameHolder { path, is_stack });
    }

    /// Each name with each stack that owns it.
    pub fn owned(&self) -> impl Iterator<Item = (&Claim, &str)> {
        self.holders.iter().flat_map(|(name, holders)| {
            holders.iter().filter(|holder| holder.is_stack).map(move |stack| (name, stack.path.as_str()))
        })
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

    /// Fails if `name` or an overlapping name belongs to a stack, and the client may edit none of its holders. `may_edit` tells
    /// whether the client may edit a path.
    pub fn check(&self, name: &Claim, may_edit: &dyn Fn(&str) -> bool) -> Result<(), OwnedName> {
        let is_in_reach =
            |holders: &BTreeSet<NameHolder>| holders.iter().any(|holder| may_edit(&holder.path));
        if self.holders.get(name).is_some_and(is_in_reach) {
            return Ok(());
        }
        // A new name takes requests from the most specific name that covers it, and can get requests for the names it covers.
        let covering = name.covering().into_iter().chain(name.root_path()).chain([name.clone()]);
        let covering = covering.filter_map(|claim| self.holders.get_key_value(&claim));
        let nearest = covering.max_by_key(|(claim, _)| (*claim == name, claim.name.len()));
        for (claim, holders) in nearest.into_iter().chain(self.covered(name)) {
            if let Some(stack) = holders.iter().find(|holder| holder.is_stack)
                && !is_in_reach(holders)
            {
                return Err(OwnedName { name: claim.clone(), stack: stack.path.clone() });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("host:plain.example", "/shop/plain", false),
        ] {
            holders.add(name.parse().unwrap(), path.to_owned(), is_stack);
        }
        let holders: NameHolders = serde_json::from_value(serde_json::json!(holders)).unwrap();
        let check = |name: &str| holders.check(&name.parse().unwrap(), &|path| path == "/shop/test");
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
            "host:plain.example",
            "host:both.example",
            "path:both.example/test",
            "path:both.example/test/more",
        ] {
            assert_eq!(check(name), Ok(()), "{name}");
        }
    }
}
